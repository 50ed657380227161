//! Command statistics: the calls and the execution time of each command on this node.
//!
//! Each thread has its own counters and is their only writer, so counting needs no lock and no
//! read-modify-write instruction. For the same reason `CONFIG RESETSTAT` does not clear them, but
//! records a baseline that readers subtract.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::commands;
use crate::commands::prelude::CommandSpec;

/// What is counted for each command.
#[derive(Clone, Copy)]
pub(crate) enum Counter {
    Calls,
    Nanoseconds,
    /// Requests that were refused before they ran.
    Rejected,
    /// Calls that returned an error.
    Failed,
}

const COUNTERS: usize = 4;

/// One thread's counters, in the order of the command table.
type ThreadCounters = Arc<[[AtomicU64; COUNTERS]]>;

#[derive(Default)]
pub(crate) struct CommandStats {
    threads: Mutex<Vec<(ThreadId, ThreadCounters)>>,
    /// The totals at the last reset. Lock order: before `threads`.
    baseline: Mutex<Vec<[u64; COUNTERS]>>,
}

impl CommandStats {
    /// Creates a meter, which must stay on the calling thread.
    pub(crate) fn meter(&self) -> CommandMeter {
        let id = thread::current().id();
        let mut threads = self.threads.lock();
        let known = threads.iter().position(|(owner, _)| *owner == id);
        let index = known.unwrap_or_else(|| {
            threads.push((
                id,
                commands::all().iter().map(|_| Default::default()).collect(),
            ));
            threads.len() - 1
        });
        CommandMeter {
            counters: Arc::clone(&threads[index].1),
            ended_at: None,
            next_start: None,
        }
    }

    pub(crate) fn reset(&self) {
        let mut baseline = self.baseline.lock();
        *baseline = self.totals();
    }

    /// The fields of `INFO commandstats`, for the commands that were used since the last reset.
    pub(crate) fn info_fields(&self) -> Vec<(String, String)> {
        let baseline = self.baseline.lock();
        let mut totals = self.totals();
        let pairs = (totals.iter_mut().flatten()).zip(baseline.iter().flatten());
        pairs.for_each(|(total, before)| *total -= before);
        let used = commands::all()
            .iter()
            .zip(totals)
            .filter(|(_, counts)| *counts != [0; COUNTERS]);
        used.map(|(command, [calls, nanoseconds, rejected, failed])| {
            let micros = nanoseconds / 1000;
            let per_call = nanoseconds as f64 / 1000.0 / calls.max(1) as f64;
            let value = format!(
                "calls={calls},usec={micros},usec_per_call={per_call:.2},\
                 rejected_calls={rejected},failed_calls={failed}"
            );
            (format!("cmdstat_{}", command.name), value)
        })
        .collect()
    }

    fn totals(&self) -> Vec<[u64; COUNTERS]> {
        let mut totals = vec![[0; COUNTERS]; commands::all().len()];
        for (_, counters) in self.threads.lock().iter() {
            for (total, counter) in totals.iter_mut().flatten().zip(counters.iter().flatten()) {
                *total += counter.load(Ordering::Relaxed);
            }
        }
        totals
    }
}

/// Times and counts the commands of one session.
pub(crate) struct CommandMeter {
    counters: ThreadCounters,
    ended_at: Option<Instant>,
    next_start: Option<Instant>,
}

impl CommandMeter {
    /// Declares that the next command directly follows the last one, which saves a clock read.
    #[inline]
    pub(crate) fn continue_batch(&mut self) {
        self.next_start = self.ended_at;
    }

    #[inline]
    pub(crate) fn start(&mut self) -> Instant {
        self.next_start.take().unwrap_or_else(Instant::now)
    }

    /// Counts a call, and returns how long it took.
    #[inline]
    pub(crate) fn stop(&mut self, command: &CommandSpec, started_at: Instant) -> Duration {
        let elapsed = *self.ended_at.insert(Instant::now()) - started_at;
        self.add(command, Counter::Calls, 1);
        self.add(command, Counter::Nanoseconds, elapsed.as_nanos() as u64);
        elapsed
    }

    #[inline]
    pub(crate) fn add(&self, command: &CommandSpec, counter: Counter, amount: u64) {
        let counter = &self.counters[command.index][counter as usize];
        counter.store(counter.load(Ordering::Relaxed) + amount, Ordering::Relaxed);
    }
}

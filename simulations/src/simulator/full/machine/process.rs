//! A simulated process: a tokio runtime whose clock is paused, and which runs only when the world
//! lets it.
//!
//! A paused process is simply not run, so all its tasks stop. Its clock jumps when it runs again,
//! and its timers fire late.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;
use tokio::time::Instant;

use super::blocking::BlockingJobs;
use super::clock::MachineClock;
use crate::simulator::full::context;

pub(crate) struct Process {
    /// `None` only while the process is dropped.
    runtime: Option<Runtime>,
    jobs: Arc<BlockingJobs>,
    tasks: LocalSet,
    machine: usize,
    clock: Arc<MachineClock>,
    start: Start,
}

/// When a process started, by its runtime's clock and in the world's time.
#[derive(Clone, Copy)]
struct Start {
    instant: Instant,
    world_time: Duration,
}

impl Start {
    /// The world's time according to the current runtime.
    fn now(self) -> Duration {
        self.world_time + self.instant.elapsed()
    }

    fn instant_of(self, world_time: Duration) -> Instant {
        self.instant + world_time.saturating_sub(self.world_time)
    }
}

/// Why a process cannot continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Abort {
    Panic,
    HungJob,
}

impl Process {
    /// Creates a process that begins with `main` when it first runs.
    pub(crate) fn new(
        machine: usize,
        clock: &Arc<MachineClock>,
        seed: u64,
        now: Duration,
        hang_timeout: Duration,
        main: impl Future<Output = ()> + 'static,
    ) -> Self {
        // A runtime starts at the time of `std`, so both kinds of `Instant` agree.
        let _virtual_time = clock.enter(now);
        let (mut builder, mut tasks) = (Builder::new_current_thread(), LocalSet::new());
        make_deterministic(&mut builder, &mut tasks, seed);
        let jobs = BlockingJobs::install(&mut builder, !seed, hang_timeout);
        let follower = Arc::clone(clock);
        let start = Arc::new(OnceLock::<Start>::new());
        let started = Arc::clone(&start);
        // A paused clock advances only while the runtime is parked.
        builder.on_thread_unpark(move || follower.show(started.get().map_or(now, |it| it.now())));
        let runtime = builder.enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
        // The runtime's own clock is exact even if that of `std` is real, and has advanced meanwhile.
        let start = *start.get_or_init(|| {
            let _runtime = runtime.enter();
            Start {
                instant: Instant::now(),
                world_time: now,
            }
        });
        tasks.spawn_local(main);
        Self {
            runtime: Some(runtime),
            jobs,
            tasks,
            machine,
            clock: Arc::clone(clock),
            start,
        }
    }

    /// Runs the process through a span of virtual time.
    pub(crate) fn run(&self, from: Duration, until: Duration) -> Result<(), Abort> {
        let _virtual_time = self.clock.enter(from);
        context::set_machine(Some(self.machine));
        let step = async {
            let paused_for = from.saturating_sub(self.start.now());
            if !paused_for.is_zero() {
                tokio::time::advance(paused_for).await;
            }
            let end = tokio::time::sleep_until(self.start.instant_of(until));
            self.tasks.run_until(end).await;
        };
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            if let Some(runtime) = &self.runtime {
                runtime.block_on(step);
            }
            self.jobs.run();
        }));
        context::set_machine(None);
        outcome.map_err(|_| {
            if self.jobs.is_hung() {
                Abort::HungJob
            } else {
                Abort::Panic
            }
        })
    }

    /// Drops all tasks. Their destructors see virtual time.
    pub(super) fn kill(self, now: Duration) {
        let _virtual_time = self.clock.enter(now);
        drop(self);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A job that a failed tick has left in the queue could hang too.
        let may_hang = self.jobs.is_unfinished();
        self.jobs.release();
        if let Some(runtime) = self.runtime.take_if(|_| may_hang) {
            runtime.shutdown_background();
        }
    }
}

/// Seeds the choices of `select!`, and makes sure that the panic of a task is not ignored.
#[cfg(tokio_unstable)]
fn make_deterministic(builder: &mut Builder, tasks: &mut LocalSet, seed: u64) {
    use tokio::runtime::{RngSeed, UnhandledPanic};

    builder.rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()));
    builder.unhandled_panic(UnhandledPanic::ShutdownRuntime);
    tasks.unhandled_panic(UnhandledPanic::ShutdownRuntime);
}

#[cfg(not(tokio_unstable))]
fn make_deterministic(_: &mut Builder, _: &mut LocalSet, _: u64) {}

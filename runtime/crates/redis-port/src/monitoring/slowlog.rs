//! The slow log: the most recent commands that took long to execute on this node.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use headcount_cluster::WallMs;
use parking_lot::Mutex;

use crate::commands::prelude::CommandSpec;
use crate::connection::clients::Client;
use crate::execution::context::Args;
use crate::protocol::error::RespResult;
use crate::protocol::replies::{ReplyWriter, ToResp};

/// The highest `slowlog-max-len`. An entry takes at most about 7 KiB.
pub(crate) const MAX_ENTRIES: usize = 10_000;

// The defaults and the limits of an entry are those of Redis.
const DEFAULT_THRESHOLD_MICROS: i64 = 10_000;
const DEFAULT_MAX_LEN: usize = 128;
const MAX_ARGS: usize = 32;
const MAX_ARG_BYTES: usize = 128;

pub(crate) struct SlowLog {
    /// `slowlog-log-slower-than`. A negative value turns the log off.
    threshold_micros: AtomicI64,
    /// `slowlog-max-len`.
    max_len: AtomicUsize,
    entries: Mutex<Entries>,
}

#[derive(Default)]
struct Entries {
    newest_first: VecDeque<Entry>,
    next_id: usize,
}

struct Entry {
    id: usize,
    at: WallMs,
    elapsed: Duration,
    line: Vec<Vec<u8>>,
    client_addr: String,
    client_name: String,
}

impl Default for SlowLog {
    fn default() -> Self {
        Self {
            threshold_micros: DEFAULT_THRESHOLD_MICROS.into(),
            max_len: DEFAULT_MAX_LEN.into(),
            entries: Mutex::default(),
        }
    }
}

impl SlowLog {
    #[inline]
    pub(crate) fn is_slow(&self, elapsed: Duration) -> bool {
        // A negative threshold becomes larger than any duration.
        elapsed.as_micros() as u64 >= self.threshold_micros().cast_unsigned()
    }

    #[cold]
    pub(crate) fn record(
        &self,
        command: &CommandSpec,
        args: Args<'_>,
        client: &Client,
        elapsed: Duration,
        at: WallMs,
    ) {
        // The commands of a transaction have their own entries.
        if command.is_exec() {
            return;
        }
        let line = summarize(command, args);
        let client = client.label();
        let mut entries = self.entries.lock();
        let id = entries.next_id;
        entries.next_id += 1;
        entries.newest_first.push_front(Entry {
            id,
            at,
            elapsed,
            line,
            client_addr: client.addr(),
            client_name: client.name,
        });
        entries.newest_first.truncate(self.max_len());
    }

    /// Replies with the newest `count` entries.
    pub(crate) fn write_newest(&self, count: usize, out: &mut ReplyWriter) -> RespResult {
        let entries = self.entries.lock();
        let newest = entries.newest_first.iter().take(count);
        out.array(newest.len()).put_all(newest)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.lock().newest_first.len()
    }

    pub(crate) fn clear(&self) {
        self.entries.lock().newest_first.clear();
    }

    #[inline]
    pub(crate) fn threshold_micros(&self) -> i64 {
        self.threshold_micros.load(Ordering::Relaxed)
    }

    pub(crate) fn set_threshold_micros(&self, micros: i64) {
        self.threshold_micros.store(micros, Ordering::Relaxed);
    }

    pub(crate) fn max_len(&self) -> usize {
        self.max_len.load(Ordering::Relaxed)
    }

    pub(crate) fn set_max_len(&self, max_len: usize) {
        self.max_len.store(max_len, Ordering::Relaxed);
        self.entries.lock().newest_first.truncate(max_len);
    }
}

/// The command line of an entry: shortened, and without anything that may be a password. That
/// includes the arguments of subcommands that the node refuses, such as `CONFIG SET requirepass`.
fn summarize(command: &CommandSpec, args: Args<'_>) -> Vec<Vec<u8>> {
    let omitted = if args.len() < MAX_ARGS {
        0
    } else {
        args.len() - (MAX_ARGS - 2)
    };
    let mut line = vec![command.name.as_bytes().to_vec()];
    for (index, arg) in args[..args.len() - omitted].iter().enumerate() {
        line.push(match arg.split_at_checked(MAX_ARG_BYTES) {
            _ if index >= command.public_args => b"(redacted)".to_vec(),
            Some((start, rest @ [_, ..])) => {
                [start, format!("... ({} more bytes)", rest.len()).as_bytes()].concat()
            }
            _ => arg.to_vec(),
        });
    }
    if omitted > 0 {
        line.push(format!("... ({omitted} more arguments)").into_bytes());
    }
    line
}

impl ToResp for &Entry {
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        let seconds = self.at.0 / 1000;
        out.array(6)
            .put_all([self.id, seconds as usize, self.elapsed.as_micros() as usize])?;
        out.array(self.line.len())
            .put_all(self.line.iter().map(Vec::as_slice))?;
        out.put_all([&*self.client_addr, &*self.client_name])
    }
}

//! The background writer of the data file. Commands wait for it only if they request a sync.
//!
//! Four times a second, it appends the *journal* (the changes that have not been saved yet) to the
//! file. When the file has grown enough, the writer rewrites the data into a second file, and
//! continues to append to the first in the meantime. After a write to a file fails, the writer
//! never appends to that file again, because the operating system may have discarded the failed
//! write. Instead it starts a rewrite, and retries until one succeeds.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::sleep;
use headcount_presence::actor::JournalSource;
use headcount_presence::api::handle::Shared;
use headcount_presence::protocol::{Checkpoint, Journal};
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, timeout_at};
use tracing::{error, info, warn};

use super::format;
use super::free_space::{NodeFile, SharedBudget};
use super::storage::{DiskStorage, FileKind, StorageOp};
use super::sync_times::with_ticks;

/// The interval between appends. The rest of the one-second durability window is left for the disk.
pub(super) const APPEND_INTERVAL: Duration = Duration::from_millis(250);

/// The interval between rewrite attempts.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The time between two measurements of the free space.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// A write that takes longer than this is logged.
const SLOW_WRITE: Duration = Duration::from_secs(2);

/// The size at which a block is closed.
pub(super) const BLOCK_BYTES: usize = 4 << 20;

/// The file is rewritten at this multiple of its checkpoint. Two bytes are then appended for each
/// that is rewritten, apart from the appends during a rewrite, which go to both files.
const MAX_GROWTH: u64 = 3;

/// With more operations than this after its checkpoint, or on a small volume, the file is rewritten
/// once it has grown by half. Each operation adds a microsecond or two to the next start.
const MAX_REPLAYED_OPS: u64 = 100_000;

/// Growth below this size does not justify a rewrite.
const SLACK_BYTES: u64 = 16 << 10;

/// On a full volume, the file is rewritten once it has grown, or the data has shrunk, by its size
/// divided by this.
const FULL_SLACK_DIVISOR: u64 = 32;

/// The minimum time between two warnings of a full volume.
const FULL_WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// The maximum number of callers that share one sync.
const MAX_WAITERS: usize = 16_384;

const FULL_QUEUE_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A valid data file, as loaded or created at startup.
pub(crate) struct DataFile {
    pub(super) storage: Box<dyn DiskStorage>,
    pub(super) header: Vec<u8>,
    pub(super) length: u64,
    pub(super) checkpoint_bytes: u64,
    pub(crate) budget: SharedBudget,
}

type Waiter = oneshot::Sender<Result<(), String>>;

/// A handle for requesting syncs from any thread.
#[derive(Clone)]
pub(crate) struct DiskHandle {
    requests: mpsc::Sender<Waiter>,
    /// Set when the node has left with all data in its file.
    pub(crate) is_finalized: Arc<AtomicBool>,
    pub(crate) path: PathBuf,
    #[cfg_attr(not(feature = "resp"), allow(dead_code))]
    pub(crate) budget: SharedBudget,
    pub(crate) status: Arc<Mutex<DiskStatus>>,
}

impl DiskHandle {
    /// Waits until everything that the node currently has is on its disk.
    pub(crate) async fn sync(&self) -> Result<(), String> {
        if self.is_finalized.load(Ordering::Acquire) {
            return Ok(());
        }
        let (mut waiter, saved) = oneshot::channel();
        // `send` would reserve places for callers that are no longer polled.
        while let Err(TrySendError::Full(unsent)) = self.requests.try_send(waiter) {
            waiter = unsent;
            sleep(FULL_QUEUE_RETRY_INTERVAL).await;
        }
        saved.await.unwrap_or_else(|_| {
            Err("the node stopped before its data file was up to date".to_owned())
        })
    }
}

pub(crate) struct DiskWriter {
    node: NodeId,
    shared: Arc<Shared>,
    source: JournalSource,
    file: DataFile,
    requests: mpsc::Receiver<Waiter>,
    waiters: Vec<Waiter>,
    due_at: Instant,
    /// The failure that left the file incomplete, if any.
    failure: Option<String>,
    /// When to retry after a failed rewrite.
    retry_at: Option<Instant>,
    /// The data's memory usage at the last checkpoint.
    memory_bytes: u64,
    /// The operations that this process has appended since then.
    appended_ops: u64,
    /// When a full volume may be logged again.
    warn_at: Instant,
    measure_at: Instant,
    status: Arc<Mutex<DiskStatus>>,
}

impl DiskWriter {
    /// Runs the writer on this thread until the returned set is dropped.
    pub(crate) fn spawn(
        node: NodeId,
        shared: Arc<Shared>,
        source: JournalSource,
        file: DataFile,
    ) -> (DiskHandle, JoinSet<()>) {
        let (sender, receiver) = mpsc::channel(MAX_WAITERS);
        let status = Arc::default();
        let path = file.storage.path();
        let budget = Arc::clone(&file.budget);
        budget.lock().set_length(NodeFile::Data, file.length);
        let memory_bytes = shared.read(|state, _| state.data_bytes() as u64);
        let writer = Self {
            status: Arc::clone(&status),
            node,
            shared,
            source,
            requests: receiver,
            waiters: Vec::new(),
            due_at: Instant::now(),
            failure: None,
            retry_at: None,
            memory_bytes: memory_bytes.max(file.checkpoint_bytes),
            appended_ops: 0,
            warn_at: Instant::now(),
            measure_at: Instant::now(),
            file,
        };
        let mut task = JoinSet::new();
        task.spawn_local(writer.run());
        (
            DiskHandle {
                requests: sender,
                is_finalized: Arc::default(),
                path,
                budget,
                status,
            },
            task,
        )
    }

    async fn run(mut self) {
        while timeout_at(
            self.due_at,
            self.requests.recv_many(&mut self.waiters, MAX_WAITERS),
        )
        .await
            != Ok(0)
        {
            let was_healthy = self.failure.is_none();
            self.write_once().await;
            // The append failed, but a rewrite may still succeed for the waiting callers. That holds even
            // if one has just failed, because appends no longer take its space.
            if was_healthy && self.failure.is_some() {
                self.retry_at = None;
                self.write_once().await;
            }
            self.reply_to_waiters();
        }
    }

    async fn write_once(&mut self) {
        self.update_budget().await;
        let (journal, checkpoint) = self.source.take(self.needs_rewrite());
        self.append(journal, drop).await;
        if let Some(checkpoint) = checkpoint {
            self.rewrite(checkpoint).await;
        }
    }

    async fn update_budget(&mut self) {
        let budget = &self.file.budget;
        if self.measure_at <= Instant::now() {
            let used_bytes = budget.lock().used_bytes();
            let free_bytes = self.file.storage.free_bytes().await;
            budget.lock().set_measured(used_bytes, free_bytes);
            self.status.lock().free_bytes = free_bytes;
            self.measure_at = Instant::now() + MEASURE_INTERVAL;
        }
        self.source.report_space(budget);
        if budget.lock().is_full() && self.warn_at <= Instant::now() {
            self.warn_at = Instant::now() + FULL_WARNING_INTERVAL;
            warn!(node = %self.node, "the volume of {} has room only for deletions and compaction. Writes that add \
                data fail with OOM unless most voters have room; delete keys, or enlarge the \
                volume", self.file.storage.path().display());
        }
    }

    fn needs_rewrite(&self) -> bool {
        let DataFile {
            length,
            checkpoint_bytes,
            ..
        } = self.file;
        let (memory_bytes, is_leaving) = self
            .shared
            .read(|state, _| (state.data_bytes() as u64, state.is_closed()));
        if is_leaving {
            return self.failure.is_some();
        }
        let budget = self.file.budget.lock();
        let max_length = if budget.is_full() {
            checkpoint_bytes + checkpoint_bytes / FULL_SLACK_DIVISOR
        } else if self.appended_ops > MAX_REPLAYED_OPS || budget.is_scarce() {
            checkpoint_bytes + checkpoint_bytes / 2
        } else {
            checkpoint_bytes * MAX_GROWTH
        };
        let min_memory_bytes = if budget.is_full() {
            self.memory_bytes - self.memory_bytes / FULL_SLACK_DIVISOR
        } else {
            self.memory_bytes / 2
        };
        let has_grown = length > max_length + SLACK_BYTES;
        let has_shrunk = memory_bytes + SLACK_BYTES < min_memory_bytes;
        (self.failure.is_some() || has_grown || has_shrunk)
            && self.retry_at.is_none_or(|at| at <= Instant::now())
    }

    /// Appends a journal to the current file, and passes each block to `on_block`.
    async fn append(&mut self, journal: Journal, mut on_block: impl FnMut(Vec<u8>)) {
        self.due_at = Instant::now() + APPEND_INTERVAL;
        self.appended_ops += journal.ops();
        if journal.has_gap() {
            self.fail(&too_slow_error());
        }
        let fits = (self.file.budget.lock()).check_snapshot(journal.snapshot_bytes() as u64);
        if let Err(error) = fits {
            self.fail(&error);
        }
        let (mut records, before) = (journal.into_pages(), self.file.length);
        while let Some(block) = collect_block(&mut records).await {
            if self.failure.is_none() {
                match self
                    .write(FileKind::Current, self.file.length, &block)
                    .await
                {
                    Ok(length) => self.file.length = length,
                    Err(error) => self.fail(&error),
                }
            }
            on_block(block);
        }
        // If there was nothing to write, check that the file still exists before confirming a sync.
        if self.failure.is_none()
            && self.file.length == before
            && !self.waiters.is_empty()
            && let Err(error) = self
                .execute(vec![StorageOp::Append(
                    FileKind::Current,
                    before,
                    Vec::new(),
                )])
                .await
        {
            self.fail(&error);
        }
        if self.failure.is_none() {
            self.reply_to_waiters();
        }
    }

    fn reply_to_waiters(&mut self) {
        if self.failure.is_none() {
            self.source
                .report_saved(self.file.length, &self.file.budget);
        }
        let mut status = self.status.lock();
        status.has_write_failed = self.failure.is_some();
        status.has_rewrite_failed = self.retry_at.is_some();
        for waiter in self.waiters.drain(..) {
            drop(waiter.send(self.failure.clone().map_or(Ok(()), Err)));
        }
    }

    /// Rewrites the file, or records the failure.
    async fn rewrite(&mut self, checkpoint: Checkpoint) {
        let path = self.file.storage.path();
        if let Err(error) = self.write_next(checkpoint).await {
            drop(self.file.storage.execute(vec![StorageOp::Discard]).await);
            self.file.budget.lock().discard_next(NodeFile::Data);
            if self
                .retry_at
                .replace(Instant::now() + RETRY_INTERVAL)
                .is_none()
                && self.failure.is_none()
            {
                warn!(node = %self.node, "{} keeps growing, because this node cannot write a compacted file next to \
                    it: {error}. Free up space for four times the size of the data", path.display());
            }
        } else if self.failure.take().is_some() | self.retry_at.take().is_some() {
            info!(node = %self.node, "{} was rewritten and is up to date", path.display());
        }
    }

    async fn write_next(&mut self, mut checkpoint: Checkpoint) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let memory_bytes = shared.read(|state, _| state.data_bytes() as u64);
        let (header, earlier_ops) = (self.file.header.clone(), self.appended_ops);
        let (mut length, mut backlog) = (header.len() as u64, Vec::new());
        self.execute(vec![
            StorageOp::Discard,
            StorageOp::Append(FileKind::Next, 0, header),
        ])
        .await?;
        let mut records = std::iter::from_fn(|| {
            shared.yield_to_loops();
            shared.read(|state, _| checkpoint.next_records(state))
        });
        while let Some(block) = collect_block(&mut records).await {
            length = self.write(FileKind::Next, length, &block).await?;
            self.append_during_rewrite(&mut backlog).await?;
        }
        let checkpoint_bytes = length;
        let mut backlog = backlog.into_iter();
        while let Some(block) = collect_block(&mut backlog).await {
            length = self.write(FileKind::Next, length, &block).await?;
        }
        // The empty block marks the file as complete.
        length = self.write(FileKind::Next, length, &[]).await?;
        self.execute(vec![StorageOp::Replace, StorageOp::SyncDir])
            .await
            .inspect_err(|error| self.fail(error))?;
        (
            self.file.length,
            self.file.checkpoint_bytes,
            self.memory_bytes,
        ) = (length, checkpoint_bytes, memory_bytes);
        self.appended_ops -= earlier_ops;
        self.file.budget.lock().set_length(NodeFile::Data, length);
        self.measure_at = Instant::now();
        Ok(())
    }

    /// Appends to the current file during a rewrite, and collects the same blocks for the next
    /// file.
    async fn append_during_rewrite(&mut self, backlog: &mut Vec<Vec<u8>>) -> io::Result<()> {
        self.update_budget().await;
        self.waiters
            .extend(std::iter::from_fn(|| self.requests.try_recv().ok()).take(MAX_WAITERS));
        let (journal, _) = self.source.take(false);
        let has_gap = journal.has_gap();
        self.append(journal, |block| backlog.push(block)).await;
        if has_gap {
            Err(too_slow_error())
        } else {
            Ok(())
        }
    }

    /// Writes and syncs a block. Returns the new length of the file.
    async fn write(&self, file: FileKind, at: u64, content: &[u8]) -> io::Result<u64> {
        let block = format::encode_block(at, content);
        let length = at + block.len() as u64;
        (self.file.budget.lock()).claim(NodeFile::Data, file, length)?;
        self.execute(vec![
            StorageOp::Append(file, at, block),
            StorageOp::Sync(file),
        ])
        .await
        .map(|()| length)
    }

    async fn execute(&self, ops: Vec<StorageOp>) -> io::Result<()> {
        let mut has_warned = false;
        let warn_once = |waited| {
            if waited >= SLOW_WRITE && !std::mem::replace(&mut has_warned, true) {
                warn!(node = %self.node, "the disk of {} is slow: one write has taken over {SLOW_WRITE:?}. The node keeps serving, \
                    but its data file is behind", self.file.storage.path().display());
            }
        };
        with_ticks(self.file.storage.execute(ops), warn_once).await
    }

    fn fail(&mut self, error: &io::Error) {
        let message = format!(
            "{} cannot be written: {error}",
            self.file.storage.path().display()
        );
        if self.failure.is_none() {
            error!(node = %self.node, "{message}. The node keeps serving from memory, and tries to write a new file \
                every {RETRY_INTERVAL:?}. Do not stop all nodes until that succeeds; if the disk is full, delete data or free \
                up space");
        }
        self.failure = Some(message);
        self.file.budget.lock().await_rewrite();
    }
}

/// Collects the content of the next block, yielding to the node's other tasks between pages.
pub(super) async fn collect_block(records: &mut impl Iterator<Item = Vec<u8>>) -> Option<Vec<u8>> {
    let mut block = records.find(|record| !record.is_empty())?;
    while block.len() < BLOCK_BYTES
        && let Some(record) = records.next()
    {
        block.extend(record);
        yield_now().await;
    }
    Some(block)
}

fn too_slow_error() -> io::Error {
    io::Error::other("the disk cannot keep up with the writes")
}

/// What the writer publishes about its disk, for `INFO` and the metrics.
#[derive(Debug, Clone, Copy, Default)]
#[cfg_attr(
    not(all(feature = "resp", any(feature = "http", feature = "metrics"))),
    allow(dead_code)
)]
pub(crate) struct DiskStatus {
    /// The file lacks writes until a rewrite succeeds.
    pub(crate) has_write_failed: bool,
    /// The last attempt at a shorter file has failed.
    pub(crate) has_rewrite_failed: bool,
    /// Free space on the volume, measured about once a second.
    pub(crate) free_bytes: Option<u64>,
}

//! The background writer of the data file. Commands wait for it only if they request a sync.
//!
//! It appends the journal four times a second. When the file has grown by half, it rewrites the data into a second file
//! while it continues to append to the first. After a failure it never appends to that file again, because the
//! operating system may have discarded the failed write. Instead it retries the rewrite until it succeeds.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_presence::core::{Checkpoint, Journal};
use headcount_presence::handle::Shared;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{error, info, warn};

use super::format;
use super::free_space::Space;
use super::storage::{Folder, Step, Which};

/// The interval between appends. The rest of the one-second durability window is left for the disk.
const INTERVAL: Duration = Duration::from_millis(250);

/// The interval between rewrite attempts.
const RETRY: Duration = Duration::from_secs(5);

/// The time between two measurements of the free space.
const MEASURE: Duration = Duration::from_secs(1);

/// A write that takes longer than this is logged.
const SLOW: Duration = Duration::from_secs(2);

/// The size at which a block is closed.
const BLOCK_BYTES: usize = 4 << 20;

/// Growth below this size does not justify a rewrite.
const SLACK_BYTES: u64 = 16 << 10;

/// The maximum number of callers that share one sync.
const MOST_WAITING: usize = 16_384;

/// A valid data file, as loaded or created at startup.
pub(crate) struct DataFile {
    pub(super) folder: Box<dyn Folder>,
    pub(super) beginning: Vec<u8>,
    pub(super) length: u64,
    pub(super) checkpoint_bytes: u64,
}

type Waiter = oneshot::Sender<Result<(), String>>;

/// A handle for requesting syncs from any thread.
#[derive(Clone)]
pub(crate) struct Saver {
    ask: mpsc::Sender<Waiter>,
    /// Set when the node has left with all data in its file.
    pub(crate) has_left_whole: Arc<AtomicBool>,
    #[cfg_attr(not(any(feature = "http", feature = "metrics", feature = "resp")), allow(dead_code))]
    pub(crate) status: Arc<Mutex<DiskStatus>>,
}

impl Saver {
    /// Waits until everything that the node currently has is on its disk.
    pub(crate) async fn save(&self) -> Result<(), String> {
        if self.has_left_whole.load(Ordering::Acquire) {
            return Ok(());
        }
        let (waiter, saved) = oneshot::channel();
        drop(self.ask.send(waiter).await);
        saved.await.unwrap_or_else(|_| Err("the node stopped before its data file was up to date".to_owned()))
    }
}

pub(crate) struct Writer {
    node: NodeId,
    shared: Arc<Shared>,
    file: DataFile,
    asked: mpsc::Receiver<Waiter>,
    waiting: Vec<Waiter>,
    due_at: Instant,
    /// The failure that left the file incomplete, if any.
    failure: Option<String>,
    /// When to retry after a failed rewrite.
    retry_at: Option<Instant>,
    /// The data's memory usage at the last checkpoint.
    memory_bytes: u64,
    space: Space,
    measure_at: Instant,
    status: Arc<Mutex<DiskStatus>>,
}

impl Writer {
    /// Runs the writer on this thread until the returned set is dropped.
    pub(crate) fn spawn(node: NodeId, shared: Arc<Shared>, file: DataFile) -> (Saver, JoinSet<()>) {
        let (ask, asked) = mpsc::channel(MOST_WAITING);
        let status = Arc::default();
        let writer = Self {
            status: Arc::clone(&status),
            node,
            shared,
            asked,
            waiting: Vec::new(),
            due_at: Instant::now(),
            failure: None,
            retry_at: None,
            memory_bytes: file.checkpoint_bytes,
            space: Space::default(),
            measure_at: Instant::now(),
            file,
        };
        let mut task = JoinSet::new();
        task.spawn_local(writer.run());
        (Saver { ask, has_left_whole: Arc::default(), status }, task)
    }

    async fn run(mut self) {
        while timeout_at(self.due_at, self.asked.recv_many(&mut self.waiting, MOST_WAITING)).await != Ok(0) {
            let was_sound = self.failure.is_none();
            self.write_once().await;
            // The append failed, but a rewrite may still succeed for the waiting callers.
            if was_sound && self.failure.is_some() {
                self.write_once().await;
            }
            self.answer();
        }
    }

    async fn write_once(&mut self) {
        if self.measure_at <= Instant::now() {
            self.measure().await;
        }
        let wants_new = self.wants_new_file();
        let (journal, checkpoint) =
            self.shared.write(|state, _| (state.take_journal(), wants_new.then(|| Checkpoint::begin(state))));
        self.append(journal, drop).await;
        if let Some(checkpoint) = checkpoint.flatten() {
            self.renew(checkpoint).await;
        }
    }

    async fn measure(&mut self) {
        let free_bytes = self.file.folder.free_bytes().await;
        self.space.update(self.file.length, free_bytes);
        self.status.lock().free_bytes = free_bytes;
        self.measure_at = Instant::now() + MEASURE;
    }

    fn wants_new_file(&self) -> bool {
        let DataFile { length, checkpoint_bytes, .. } = self.file;
        let (memory_bytes, is_leaving) = self.shared.read(|state, _| (state.data_bytes() as u64, state.is_closed()));
        if is_leaving {
            return self.failure.is_some();
        }
        let has_grown = length > checkpoint_bytes + checkpoint_bytes / 2 + SLACK_BYTES;
        let has_shrunk = memory_bytes + SLACK_BYTES < self.memory_bytes / 2;
        (self.failure.is_some() || has_grown || has_shrunk) && self.retry_at.is_none_or(|at| at <= Instant::now())
    }

    /// Appends a journal to the current file, and passes each block to `pass_on`.
    async fn append(&mut self, journal: Journal, mut pass_on: impl FnMut(Vec<u8>)) {
        self.due_at = Instant::now() + INTERVAL;
        if journal.has_gap() {
            self.fail(&too_slow());
        }
        let (mut pages, before) = (journal.into_pages(), self.file.length);
        while let Some(block) = gather(&mut pages).await {
            if self.failure.is_none() {
                match self.write(Which::Current, self.file.length, &block).await {
                    Ok(length) => self.file.length = length,
                    Err(error) => self.fail(&error),
                }
            }
            pass_on(block);
        }
        // If there was nothing to write, check that the file still exists before confirming a sync.
        if self.failure.is_none()
            && self.file.length == before
            && !self.waiting.is_empty()
            && let Err(error) = self.carry_out(vec![Step::Append(Which::Current, before, Vec::new())]).await
        {
            self.fail(&error);
        }
        if self.failure.is_none() {
            self.answer();
        }
    }

    fn answer(&mut self) {
        if self.failure.is_none() {
            self.shared.write(|state, _| state.handle_saved(self.file.length));
        }
        let mut status = self.status.lock();
        status.has_write_failed = self.failure.is_some();
        status.has_rewrite_failed = self.retry_at.is_some();
        for waiter in self.waiting.drain(..) {
            drop(waiter.send(self.failure.clone().map_or(Ok(()), Err)));
        }
    }

    /// Rewrites the file, or records the failure.
    async fn renew(&mut self, checkpoint: Checkpoint) {
        let path = self.file.folder.path();
        if let Err(error) = self.write_next(checkpoint).await {
            drop(self.file.folder.carry_out(vec![Step::Discard]).await);
            if self.retry_at.replace(Instant::now() + RETRY).is_none() && self.failure.is_none() {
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
        let beginning = self.file.beginning.clone();
        let (mut length, mut meanwhile) = (beginning.len() as u64, Vec::new());
        self.carry_out(vec![Step::Discard, Step::Append(Which::Next, 0, beginning)]).await?;
        let mut pages = std::iter::from_fn(|| shared.read(|state, _| checkpoint.next_page(state)));
        while let Some(block) = gather(&mut pages).await {
            length = self.write(Which::Next, length, &block).await?;
            self.keep_up(&mut meanwhile).await?;
        }
        let checkpoint_bytes = length;
        let mut meanwhile = meanwhile.into_iter();
        while let Some(block) = gather(&mut meanwhile).await {
            length = self.write(Which::Next, length, &block).await?;
        }
        // The empty block marks the file as complete.
        length = self.write(Which::Next, length, &[]).await?;
        self.carry_out(vec![Step::Replace, Step::SyncNames]).await.inspect_err(|error| self.fail(error))?;
        (self.file.length, self.file.checkpoint_bytes, self.memory_bytes) = (length, checkpoint_bytes, memory_bytes);
        self.space = Space::default();
        self.measure_at = Instant::now();
        Ok(())
    }

    /// Appends to the current file during a rewrite, and collects the same blocks for the next file.
    async fn keep_up(&mut self, meanwhile: &mut Vec<Vec<u8>>) -> io::Result<()> {
        self.waiting.extend(std::iter::from_fn(|| self.asked.try_recv().ok()).take(MOST_WAITING));
        let journal = self.shared.write(|state, _| state.take_journal());
        let has_gap = journal.has_gap();
        self.append(journal, |block| meanwhile.push(block)).await;
        if has_gap { Err(too_slow()) } else { Ok(()) }
    }

    /// Writes and syncs a block. Returns the new length of the file.
    async fn write(&self, file: Which, at: u64, content: &[u8]) -> io::Result<u64> {
        let block = format::block(at, content);
        let length = at + block.len() as u64;
        if file == Which::Current && !self.space.admits(length) {
            return Err(io::Error::other(
                "the volume is nearly full, and the remaining space is reserved for compaction",
            ));
        }
        self.carry_out(vec![Step::Append(file, at, block), Step::Sync(file)]).await.map(|()| length)
    }

    async fn carry_out(&self, steps: Vec<Step>) -> io::Result<()> {
        let mut done = pin!(self.file.folder.carry_out(steps));
        if let Ok(done) = timeout(SLOW, &mut done).await {
            return done;
        }
        warn!(node = %self.node, "the disk of {} is slow: one write has taken over {SLOW:?}. The node keeps serving, \
            but its data file is behind", self.file.folder.path().display());
        done.await
    }

    fn fail(&mut self, error: &io::Error) {
        let words = format!("{} cannot be written: {error}", self.file.folder.path().display());
        if self.failure.is_none() {
            error!(node = %self.node, "{words}. The node keeps serving from memory, and tries to write a new file \
                every {RETRY:?}. Do not stop all nodes until that succeeds; if the disk is full, delete data or free \
                up space");
        }
        self.failure = Some(words);
    }
}

/// Collects the content of the next block, yielding to the node's other tasks between pages.
async fn gather(pages: &mut impl Iterator<Item = Vec<u8>>) -> Option<Vec<u8>> {
    let mut block = pages.find(|page| !page.is_empty())?;
    while block.len() < BLOCK_BYTES
        && let Some(page) = pages.next()
    {
        block.extend(page);
        yield_now().await;
    }
    Some(block)
}

fn too_slow() -> io::Error {
    io::Error::other("the disk cannot keep up with the writes")
}

/// What the writer publishes about its disk, for `INFO` and the metrics.
#[derive(Debug, Clone, Copy, Default)]
#[cfg_attr(not(all(feature = "resp", any(feature = "http", feature = "metrics"))), allow(dead_code))]
pub(crate) struct DiskStatus {
    /// The file lacks writes until a rewrite succeeds.
    pub(crate) has_write_failed: bool,
    /// The last attempt at a shorter file has failed.
    pub(crate) has_rewrite_failed: bool,
    /// Free space on the volume, measured about once a second.
    pub(crate) free_bytes: Option<u64>,
}

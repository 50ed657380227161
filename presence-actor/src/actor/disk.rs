//! The disk writers' access to the state, which [`Driver::restore`](super::Driver::restore) issues once.
//!
//! These calls are not messages, because a leaving node saves for the last time after its actor may
//! have stopped.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::NodeId;
use parking_lot::Mutex;

use crate::api::handle::Shared;
use crate::protocol::{Checkpoint, Journal, LogWrite, SkipReason, State, UnusedFile};
use crate::telemetry::health::DiskSpace;

/// What a node with a disk has to write.
#[derive(Debug)]
pub struct DiskSources {
    /// For the data file.
    pub journal: JournalSource,
    /// For the Raft log.
    pub log: LogSource,
    /// Whether the stored log was ignored, because it does not fit the data.
    pub is_log_ignored: bool,
}

/// The source of the data file's records.
#[derive(Debug)]
pub struct JournalSource(pub(super) Arc<Shared>);

impl JournalSource {
    /// Takes the unsaved changes. For a rewrite, also begins a checkpoint at their end if it can.
    pub fn take(&self, rewrites: bool) -> (Journal, Option<Checkpoint>) {
        self.0.write(|state, _| {
            let journal = state.take_journal();
            let checkpoint = rewrites.then(|| Checkpoint::begin(state));
            (journal, checkpoint.flatten())
        })
    }

    /// Reports that the file has all changes that were taken.
    pub fn report_saved(&self, file_bytes: u64, budget: &Mutex<impl DiskBudget>) {
        self.0.write(|state, _| {
            state.handle_saved(file_bytes);
            exchange_space(state, budget);
        });
    }

    /// Reports the space that is left.
    pub fn report_space(&self, budget: &Mutex<impl DiskBudget>) {
        self.0.write_topics(|state| exchange_space(state, budget));
    }
}

/// The source of the Raft log's records.
#[derive(Debug)]
pub struct LogSource(pub(super) Arc<Shared>);

impl LogSource {
    /// Takes the next write, whose outcome must be reported.
    pub fn take(&self) -> Option<LogWrite> {
        self.0.write_topics(State::take_log_write)
    }

    /// Reports that a write is on disk.
    pub fn report_saved(&self, write: &LogWrite, budget: &Mutex<impl DiskBudget>) {
        self.0.write(|state, _| {
            exchange_space(state, budget);
            state.handle_log_saved(write);
        });
        // The commit may have applied writes that callers wait for.
        self.0.wake();
    }

    /// Reports that a write has failed.
    pub fn report_failed(&self, write: &LogWrite) {
        self.0.write_topics(|state| state.handle_log_failed(write));
    }
}

/// The right to merge unused files into a starting node's state.
#[derive(Debug)]
pub struct FileSink(pub(super) Arc<Shared>);

impl FileSink {
    /// The node's state, for reading.
    pub fn shared(&self) -> &Shared {
        &self.0
    }

    /// Merges a file. Returns whether it had anything new.
    ///
    /// # Errors
    /// [`SkipReason`], in which case the data is unchanged.
    pub async fn merge(&self, name: NodeId, mut file: UnusedFile) -> Result<bool, SkipReason> {
        self.wait_until(|state| !state.is_loading()).await;
        let is_new = self.0.write(|state, _| state.begin_file_merge(&mut file))?;
        self.0.wake();
        self.wait_until(|state| !state.is_loading()).await;
        (self.0).write(|state, now| state.end_file_merge(name, file, now));
        self.0.wake();
        Ok(is_new)
    }

    /// See [`State::handle_log_retired`].
    pub fn report_log_retired(&self, voter: NodeId) {
        self.0.write(|state, _| state.handle_log_retired(voter));
    }

    /// See [`State::end_file_search`].
    pub fn end_search(&self, failure: Option<String>) {
        (self.0).write(|state, now| state.end_file_search(failure, now));
        self.0.wake();
    }

    /// Waits until the condition holds, however long that takes.
    pub async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        /// Only bounds a single wait.
        const TIMEOUT: Duration = Duration::from_hours(1);
        while !self.0.wait_until(TIMEOUT, &condition).await {}
    }
}

/// The accounting of a voter's disk space. Lock order: the state, then the budget.
pub trait DiskBudget {
    /// Takes from the state what the limits depend on, and returns the space that is left.
    fn update(&mut self, state: &State) -> DiskSpace;

    /// Notes, until the next update, that the cluster refuses growing writes.
    fn set_draining(&mut self);
}

fn exchange_space(state: &mut State, budget: &Mutex<impl DiskBudget>) {
    let mut budget = budget.lock();
    state.handle_disk_space(budget.update(state));
    if state.is_out_of_disk_space() {
        budget.set_draining();
    }
}

//! Transactions: writes that other replicas and the data file apply either all or not at all.
//!
//! A transaction can also be *staged*, so that it can be rolled back. Its writes change the store,
//! the log and the journal as usual, but nothing else reads those while the state lock is held.
//! A rollback restores the store from the [undo log](crate::replica::store::undo) and truncates the others.

use headcount_cluster::WallMs;

use crate::format::encoding::op::TransactionMarker;
use crate::format::journal::{Journal, JournalMark};
use crate::format::wire::WireVector;
use crate::replica::Replica;
use crate::replica::store::undo::UndoMark;

/// The progress of the local transaction. It exists only while the state lock is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::replica) enum TransactionStage {
    None,
    /// Nothing was written yet, so a transaction that only reads costs no operation.
    Open,
    Writing,
}

/// What a rollback restores besides the keyspace.
#[derive(Debug)]
pub(crate) struct Savepoint {
    undo: UndoMark,
    pub(in crate::replica) last_seq: u64,
    local_ops: u64,
    round_bytes: usize,
    early_erasures: usize,
    removed_expired: usize,
    unfenced: WireVector,
    journal: Option<JournalMark>,
}

impl Replica {
    /// Begins a transaction. Call [`commit_transaction`](Self::commit_transaction) before the state
    /// lock is released.
    #[inline]
    pub fn begin_transaction(&mut self) {
        let has_copies = !self.others.is_empty() || self.journal.is_some() || self.is_in_round();
        if has_copies && self.transaction == TransactionStage::None {
            self.transaction = TransactionStage::Open;
        }
    }

    /// Ends the transaction, if there is one.
    #[inline]
    pub fn commit_transaction(&mut self) {
        let stage = std::mem::replace(&mut self.transaction, TransactionStage::None);
        if stage == TransactionStage::Writing {
            self.append_marker(TransactionMarker::Commit);
        }
    }

    /// Begins a transaction that can be rolled back. An open one is committed first.
    pub(crate) fn begin_staging(&mut self, now: WallMs) -> Savepoint {
        let savepoint = self.savepoint(now);
        self.staged_bytes = 0;
        self.ignores_memory_limit = self.check_memory().is_ok();
        self.begin_transaction();
        savepoint
    }

    /// Starts to record all changes. A transaction within a round has its own savepoint.
    pub(super) fn savepoint(&mut self, now: WallMs) -> Savepoint {
        self.commit_transaction();
        if !self.is_staging() {
            // Watchers must learn of these even after a rollback.
            self.notify_expired(now);
            self.keyspace.watches.hold_changes();
        }
        Savepoint {
            undo: self.keyspace.open_undo_log(self.me, self.last_seq() + 1),
            last_seq: self.last_seq(),
            local_ops: self.local_ops,
            round_bytes: self.round_bytes(),
            early_erasures: self.early_erasures.len(),
            removed_expired: self.removed_expired.len(),
            unfenced: self.unfenced.clone(),
            journal: self.journal.as_ref().map(Journal::mark),
        }
    }

    pub(crate) fn commit_staged(&mut self, savepoint: &Savepoint) {
        self.commit_transaction();
        self.ignores_memory_limit = false;
        self.keyspace.keep_changes(savepoint.undo);
        if !self.is_staging() {
            self.changes_missed += self.keyspace.watches.release_changes() as u64;
        }
    }

    pub(crate) fn roll_back(&mut self, savepoint: Savepoint, now: WallMs) {
        self.transaction = TransactionStage::None;
        self.ignores_memory_limit = false;
        // A panic may have interrupted a command.
        self.keyspace.watches.unmute(1);
        self.notify_watchers(None, now);
        self.keyspace.roll_back(savepoint.undo, &self.origins);
        self.notify_watchers(None, now);
        if !self.is_staging() {
            self.changes_missed += self.keyspace.watches.discard_changes() as u64;
        }
        self.origins.rewind(self.me, savepoint.last_seq);
        if let Some(ops) = &mut self.round_ops {
            ops.truncate(savepoint.round_bytes);
        }
        if let Some((journal, mark)) = self.journal.as_mut().zip(savepoint.journal) {
            journal.truncate(mark);
        }
        self.local_ops = savepoint.local_ops;
        self.early_erasures.truncate(savepoint.early_erasures);
        self.removed_expired.truncate(savepoint.removed_expired);
        self.unfenced = savepoint.unfenced;
        self.atomic_write = None;
    }

    /// Whether the current writes can still be rolled back.
    #[inline]
    pub fn is_staging(&self) -> bool {
        self.keyspace.undo.is_open()
    }

    /// Whether a staged transaction is open. A round alone is none.
    #[inline]
    pub fn is_in_staged_transaction(&self) -> bool {
        self.keyspace.undo.depth() > usize::from(self.is_in_round())
    }

    /// The approximate size of the operations and messages of the staged transaction.
    pub fn staged_bytes(&self) -> usize {
        self.staged_bytes
    }

    /// Sets whether writes may exceed `max_memory_bytes`, and returns the previous setting. A staged
    /// transaction may do so if it began below the limit, and its end resets the setting.
    pub fn ignore_memory_limit(&mut self, ignores: bool) -> bool {
        std::mem::replace(&mut self.ignores_memory_limit, ignores)
    }

    /// Changes `max_memory_bytes`.
    pub fn set_memory_limit(&mut self, bytes: usize) {
        self.limits.max_memory_bytes = bytes;
    }

    /// Runs a write that moves or replaces data, and so is allowed at the memory limit.
    pub fn beyond_memory_limit<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        let ignored = self.ignore_memory_limit(true);
        let result = write(self);
        self.ignore_memory_limit(ignored);
        result
    }

    /// Marks the start of an open transaction, because a write follows.
    #[inline]
    pub(super) fn start_writing(&mut self) {
        if self.transaction == TransactionStage::Open {
            self.transaction = TransactionStage::Writing;
            self.append_marker(TransactionMarker::Begin);
        }
    }

    fn append_marker(&mut self, marker: TransactionMarker) {
        self.append_op(None, |bytes| bytes.extend_from_slice(marker.encoded()));
    }
}

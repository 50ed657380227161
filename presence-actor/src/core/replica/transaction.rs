//! Transactions: writes that other replicas and the data file apply either all or not at all.

use super::Replica;
use crate::transaction_marker::TransactionMarker;

/// The progress of the local transaction. It exists only while the state lock is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransactionStage {
    None,
    /// Nothing was written yet, so a transaction that only reads costs no operation.
    Open,
    Writing,
}

impl Replica {
    /// Begins a transaction. Call [`commit_transaction`](Self::commit_transaction) before the state
    /// lock is released.
    #[inline]
    pub fn begin_transaction(&mut self) {
        let has_copies = !self.others.is_empty() || self.journal.is_some();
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

    /// Marks the start of an open transaction, because a write follows.
    #[inline]
    pub(super) fn start_writing(&mut self) {
        if self.transaction == TransactionStage::Open {
            self.transaction = TransactionStage::Writing;
            self.append_marker(TransactionMarker::Begin);
        }
    }

    fn append_marker(&mut self, marker: TransactionMarker) {
        self.append_op(|bytes| bytes.extend_from_slice(marker.encoded()));
    }
}

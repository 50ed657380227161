//! Causal buffer: received operations that wait for their dependencies.
//!
//! Per-origin FIFO order is not enough. If node A adds an entry and node B removes it, the removal
//! can arrive here before the addition. Applied immediately, it would remove nothing, and the entry
//! would then stay permanently. So the removal waits, and B's later operations wait behind it. The
//! buffer is bounded: operations that do not fit are dropped, and anti-entropy fetches them again
//! because the origin's applied sequence number has not advanced.
//!
//! The operations of a [transaction](crate::format::encoding::op::TransactionMarker) also wait here,
//! until its last one has arrived.

use std::collections::VecDeque;

use headcount_cluster::primitives::knobs::Knob;

use crate::format::encoding::op::TransactionMarker::{Begin, Commit};
use crate::types::limits::{MAX_OP_BUFFER_BYTES, MAX_TRANSACTION_BUFFER_BYTES};

/// The buffered operations of one origin.
#[derive(Debug, Default)]
pub(crate) struct OpBuffer {
    /// Sequence number of the first waiting operation.
    first: u64,
    waiting: VecDeque<Box<[u8]>>,
    bytes: usize,
    /// The number of waiting commit markers.
    commits: usize,
    /// The gossip round since which something waits.
    pub(crate) waiting_since: Option<u64>,
}

impl OpBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn mean_op_bytes(&self) -> Option<u64> {
        (self.bytes as u64).checked_div(self.waiting.len() as u64)
    }

    /// Sequence number of the last waiting operation; `None` when nothing waits.
    pub(crate) fn last(&self) -> Option<u64> {
        (!self.is_empty()).then(|| self.first + self.waiting.len() as u64 - 1)
    }

    pub(crate) fn has_room_for(&self, op: &[u8]) -> bool {
        let limit = if self.starts_transaction() {
            MAX_TRANSACTION_BUFFER_BYTES
        } else {
            Knob::OpBufferBytes.cap(MAX_OP_BUFFER_BYTES)
        };
        self.is_empty() || self.bytes + op.len() <= limit
    }

    /// Keeps operation `seq`, which follows the last one.
    pub(crate) fn push(&mut self, seq: u64, op: &[u8]) {
        if self.is_empty() {
            self.first = seq;
        }
        self.bytes += op.len();
        self.commits += usize::from(Commit.matches(op));
        self.waiting.push_back(op.into());
    }

    /// Whether the waiting operations are the start of a transaction whose end is missing.
    pub(crate) fn awaits_commit(&self) -> bool {
        self.commits == 0 && self.starts_transaction()
    }

    fn starts_transaction(&self) -> bool {
        self.waiting.front().is_some_and(|op| Begin.matches(op))
    }

    /// The operations that must be applied together next: one, a whole transaction, or none.
    pub(crate) fn next_unit(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let len = match self.waiting.front() {
            Some(first) if !Begin.matches(first) => 1,
            Some(_) if self.commits > 0 => {
                let commit = self.waiting.iter().position(|op| Commit.matches(op));
                commit.map_or(0, |commit| commit + 1)
            }
            Some(_) | None => 0,
        };
        self.waiting.range(..len).map(|op| &**op)
    }

    /// Takes the first operation, with its sequence number.
    pub(crate) fn pop(&mut self) -> Option<(u64, Box<[u8]>)> {
        let op = self.waiting.pop_front()?;
        self.bytes -= op.len();
        self.commits -= usize::from(Commit.matches(&op));
        self.first += 1;
        Some((self.first - 1, op))
    }

    /// Drops operations up to `seq`, which were received by another route.
    pub(crate) fn drop_through(&mut self, seq: u64) {
        while !self.is_empty() && self.first <= seq {
            self.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_buffer_has_room_beyond_the_limit() {
        let mut buffer = OpBuffer::default();
        assert!(buffer.has_room_for(&vec![0; MAX_OP_BUFFER_BYTES + 1]));
        buffer.push(1, &vec![0; MAX_OP_BUFFER_BYTES]);
        assert!(!buffer.has_room_for(&[0]));
        assert_eq!(buffer.last(), Some(1));
        buffer.drop_through(1);
        assert!(buffer.is_empty());
        assert!(buffer.has_room_for(&[0]));
    }
}

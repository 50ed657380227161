//! Fences: operations that change nothing, and that every node applies only after the operations
//! that they name.
//!
//! The operations that a leader writes for a caller are replicated in the stream of its term,
//! not the caller's. So the caller's later writes and messages could reach a third node before
//! those operations do. The caller therefore records the operations, and writes a fence that names
//! them before its next write or message. A node that only sends atomic commands writes one fence
//! with each announcement of its ended calls.

use headcount_cluster::primitives::codec;

use crate::format::atomic::Dot;
use crate::format::encoding;
use crate::format::wire::WireVector;
use crate::replica::Replica;
use crate::replica::store::authors::OriginStatus;

impl Replica {
    /// Records an operation that a leader wrote for this node. Everything this node does later
    /// is ordered after it.
    pub(crate) fn depend_on(&mut self, dot: Dot) {
        if dot.origin != self.writer() {
            advance_vector(&mut self.unfenced, dot);
        }
    }

    /// Orders the rest of this node's stream after what leaders have written for it. Every
    /// write calls this before it takes a sequence number.
    #[inline]
    pub(crate) fn fence(&mut self) {
        self.start_writing();
        if !self.unfenced.is_empty() {
            let dots = std::mem::take(&mut self.unfenced);
            self.write_fence(dots);
        }
    }

    /// Orders this node's next write after all that it has applied from origins that are not Gone.
    pub(crate) fn fence_on_applied(&mut self) {
        for (ix, state) in self.origins.written() {
            if ix != self.me && self.origins.status(ix) != OriginStatus::Gone {
                let (origin, seq) = (state.origin, state.applied);
                advance_vector(&mut self.unfenced, Dot { origin, seq });
            }
        }
    }

    /// Orders the rest of this node's stream behind operations that it has applied.
    pub(crate) fn write_fence(&mut self, dots: WireVector) {
        if !dots.is_empty() {
            let last_change_seq = self.last_change_seq;
            self.append_op(None, |bytes| {
                codec::append(&encoding::op::fence(dots), bytes);
            });
            self.last_change_seq = last_change_seq;
        }
    }
}

/// Makes a vector cover an operation.
pub(crate) fn advance_vector(vector: &mut WireVector, dot: Dot) {
    match vector.iter_mut().find(|(origin, _)| *origin == dot.origin) {
        Some((_, seq)) => *seq = dot.seq.max(*seq),
        None => vector.push((dot.origin, dot.seq)),
    }
}

//! The replica's part of a [round](crate::protocol::consensus): it captures the operations that
//! commands write under the origin of a Raft term, and then undoes them.

use bytes::Bytes;
use headcount_cluster::{Origin, WallMs};

use super::fence::advance_vector;
use super::transaction::Savepoint;
use crate::format::atomic::Dot;
use crate::format::consensus::RoundEnd;
use crate::format::dot::OriginIx;
use crate::format::op::ObservedEntries;
use crate::format::wire::{self, WireVector};
use crate::replica::Replica;

/// The size of the operations at which a round takes no further command.
const ROUND_BYTES: usize = 1 << 20;

/// What the end of a round restores.
#[derive(Debug)]
pub(crate) struct RoundSavepoint {
    savepoint: Savepoint,
    me: OriginIx,
    unfenced: WireVector,
}

impl Replica {
    pub(crate) fn begin_round(&mut self, origin: Origin, now: WallMs) -> RoundSavepoint {
        self.commit_transaction();
        let writer = self.intern(origin);
        self.round_ops = Some(Vec::new());
        RoundSavepoint {
            me: std::mem::replace(&mut self.me, writer),
            unfenced: std::mem::take(&mut self.unfenced),
            savepoint: self.savepoint(now),
        }
    }

    /// Undoes a round. Returns its operations, if it has written any.
    pub(crate) fn end_round(
        &mut self,
        round: RoundSavepoint,
        now: WallMs,
    ) -> Option<(Bytes, RoundEnd)> {
        self.commit_transaction();
        let ops = self.round_ops.take().unwrap_or_default();
        let end = RoundEnd {
            first: round.savepoint.last_seq + 1,
            last: self.last_seq(),
            dependencies: self.dependencies_of(&ops),
        };
        let local_ops = self.local_ops;
        self.roll_back(round.savepoint, now);
        (self.me, self.unfenced, self.local_ops) = (round.me, round.unfenced, local_ops);
        (!ops.is_empty()).then(|| (ops.into(), end))
    }

    #[inline]
    pub(crate) fn is_in_round(&self) -> bool {
        self.round_ops.is_some()
    }

    /// The size of the operations of the round that is being executed.
    pub(crate) fn round_bytes(&self) -> usize {
        self.round_ops.as_ref().map_or(0, Vec::len)
    }

    /// Whether the round that is being executed should take no further command.
    pub fn is_round_full(&self) -> bool {
        self.round_bytes() >= ROUND_BYTES
    }

    #[cfg(test)]
    pub(crate) fn corrupt_round(&mut self) {
        self.round_ops.as_mut().unwrap().fill(u8::MAX);
    }

    /// What a node must have applied before these operations. Every node has the operations of a
    /// forgotten origin.
    fn dependencies_of(&self, mut ops: &[u8]) -> WireVector {
        let (writer, mut dependencies) = (self.writer(), WireVector::new());
        while !ops.is_empty()
            && let Ok(op) = wire::decode_op(&mut ops)
        {
            let observed = op.action.observed().into_iter();
            for (origin, seq) in observed.flat_map(ObservedEntries::dependencies) {
                if origin != writer && self.origins.find(origin).is_some() {
                    advance_vector(&mut dependencies, Dot { origin, seq });
                }
            }
        }
        dependencies
    }
}

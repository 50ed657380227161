//! Version vectors: which operations this replica has received and applied.

use std::collections::BTreeMap;

use headcount_cluster::Origin;
use headcount_cluster::primitives::codec::CodecError;

use crate::format::dot::OriginIx;
use crate::format::op::Action;
use crate::format::wire::{self, WireVector};
use crate::replica::Replica;
use crate::replica::origin::OriginState;
use crate::types::error::Result;

impl Replica {
    pub(crate) fn wire_vector(&self) -> WireVector {
        self.origins.vector().dots.into_iter().collect()
    }

    /// Whether this node has applied all that a vector covers.
    pub fn has_applied(&self, vector: &[(Origin, u64)]) -> bool {
        vector
            .iter()
            .all(|(origin, seq)| self.origins.applied(*origin) >= *seq)
    }

    /// The sequence number of an origin's last received operation, whether applied or pending.
    pub(crate) fn last_received(&self, origin: Origin) -> u64 {
        let Some(ix) = self.origins.find(origin) else {
            return self.origins.applied(origin); // it may be forgotten
        };
        let state = self.origins.get(ix);
        state.buffer.last().unwrap_or(0).max(state.applied)
    }

    /// How many of an origin's buffered operations can be applied together next.
    pub(crate) fn count_applicable(&self, ix: OriginIx) -> Result<usize, CodecError> {
        let unit = self.origins.get(ix).buffer.next_unit();
        let count = unit.len();
        for mut raw in unit {
            if !self.has_dependencies_applied(&wire::decode_op(&mut raw)?) {
                return Ok(0);
            }
        }
        Ok(count)
    }

    /// The approximate number of entries that applying an operation changes.
    pub(crate) fn cost_of(&self, author: OriginIx, action: &Action<'_>) -> usize {
        if let Action::EndSession { session } = action {
            self.keyspace.ledger.location_count(author, *session).max(1)
        } else {
            action.weight()
        }
    }

    /// Whether a peer lacks history of a Gone origin that only a snapshot can supply. It gets no
    /// operations until then, or it could keep entries that the origin had removed after all record
    /// of the removal is lost.
    pub(crate) fn is_missing_gone_history(&self, known: &BTreeMap<Origin, u64>) -> bool {
        let lacks = |state: &OriginState| {
            let next = known.get(&state.origin).copied().unwrap_or(0) + 1;
            !state.log.covers(next, state.applied)
        };
        let forgotten = |(origin, seq): (&Origin, &u64)| {
            self.origins
                .forgotten
                .get(*origin)
                .is_some_and(|it| it > *seq)
        };
        self.origins.gone().any(|(_, state)| lacks(state)) || known.iter().any(forgotten)
    }
}

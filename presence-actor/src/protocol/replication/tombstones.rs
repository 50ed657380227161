//! Garbage collection of [counter tombstones](crate::replica::store::containers::counter_tombstones).
//!
//! A *contribution* is the amount that one origin has added to a counter. The tombstones of a
//! peer's contributions are dropped once that peer has applied the operations that erased them, and
//! this node has applied all increments that the peer made before then. Other nodes may be absent.
//! A Gone origin cannot acknowledge anything, and any absent node may hold its last increments, so
//! its tombstones are kept until all nodes have caught up.

use std::collections::{BTreeMap, BTreeSet};

use crdts::VClock;
use headcount_cluster::Origin;
use headcount_cluster::primitives::knobs::Knob;

use crate::format::dot::OriginIx;
use crate::format::wire::KnownVersions;
use crate::protocol::peers::Peer;
use crate::protocol::{State, StateEvent};
use crate::types::limits::TOMBSTONE_MEMORY_DIVISOR;

impl State {
    /// Handles a peer's version vector. [`Peer::vector`] is not suitable here: `Applied` frames
    /// advance one element of it, and may overtake the peer's earlier increments.
    pub(super) fn confirm_tombstones(&mut self, from: Origin, known: &KnownVersions) {
        let Some(ix) = self
            .origins
            .find(from)
            .filter(|ix| self.keyspace.tombstones.references(*ix))
        else {
            return;
        };
        let known: BTreeMap<Origin, u64> = known.iter().collect();
        let applied = |origin: &Origin| known.get(origin).copied().unwrap_or(0);
        let covers = |barrier: &VClock<Origin>| {
            barrier
                .dots
                .iter()
                .all(|(origin, seq)| applied(origin) >= *seq)
        };
        self.replica
            .keyspace
            .tombstones
            .confirm(ix, applied(&from), covers);
    }

    /// Drops the tombstones that are no longer needed, and those beyond the cap.
    pub(super) fn collect_tombstones(&mut self) {
        // A snapshot that is being loaded may contain later increments of a contribution that was
        // erased here.
        if !self.snapshot_loader.is_active() {
            self.drop_obsolete_tombstones();
        }
        let max_bytes =
            Knob::TombstoneBytes.cap(self.limits.max_memory_bytes / TOMBSTONE_MEMORY_DIVISOR);
        let count = self.replica.keyspace.tombstones.evict(max_bytes);
        if count > 0 {
            self.events
                .push_back(StateEvent::TombstonesEvicted { count });
        }
    }

    fn drop_obsolete_tombstones(&mut self) {
        let awaits_any = self.peers.has_unknown_authors(&self.replica) || self.disk.awaits_files;
        let has_timeouts = self.may_absent_node_return();
        let origins = &self.replica.origins;
        // A node that has timed out can hold unknown increments only of a recent origin.
        let held: BTreeSet<OriginIx> = origins
            .iter()
            .filter(|(_, it)| has_timeouts && self.is_recent_origin(it.origin))
            .map(|(ix, _)| ix)
            .collect();
        let peers = &self.peers;
        self.replica.keyspace.tombstones.collect_garbage(
            || origins.vector(),
            |ix, barrier| {
                let origin = origins.name(ix);
                let applied = origins.applied(origin);
                if peers.contains_key(&origin) {
                    return barrier
                        .confirmed_at
                        .is_some_and(|written| applied >= written);
                }
                let has_later_increments =
                    |peer: &Peer| peer.vector.get(&origin).is_some_and(|seq| *seq > applied);
                !awaits_any
                    && !held.contains(&ix)
                    && peers
                        .values()
                        .all(|peer| peer.covers(&barrier.vector) && !has_later_increments(peer))
            },
        );
    }
}

//! Garbage collection of origins, so that restarts do not make version vectors grow.
//!
//! A node *retires* a Gone origin when it holds nothing from it but shared entries: no pending or
//! logged operation, and no removal that it still has to repeat. Nodes report which origins in their
//! vectors they have retired. A node *forgets* an origin when every peer that may return has retired
//! it at the same sequence number. All of them have then applied all its operations, and none has an
//! entry that could reappear. That stays true, so the order of the reports does not matter.
//!
//! Log records from before an origin was forgotten must not be kept. Otherwise a joining node that
//! catches up from logs could receive an entry but never the removal that the forgotten origin
//! wrote. So a batch of origins is forgotten only after everything that the logs held at the start
//! of the batch is pruned. A node that lacks any of that history then needs a snapshot.
//!
//! The entries of a forgotten origin are in no version vector. Once there can be such entries, here
//! or in a data file, each batch starts with an empty operation, the *witness*: a node whose vector
//! lacks it needs a snapshot.

use crdts::VClock;
use headcount_cluster::{Origin, WallMs};

use crate::format::atomic::Dot;
use crate::format::dot::OriginIx;
use crate::format::encoding;
use crate::format::journal::JournalRecord;
use crate::format::wire::{KnownVersions, WireVector};
use crate::protocol::State;
use crate::protocol::peers::Peer;
use crate::replica::origin::OriginState;
use crate::replica::store::authors::OriginStatus;
use crate::telemetry::uptime::Uptime;
use crate::types::limits::{MAX_FORGOTTEN_ORIGINS, MAX_FORGOTTEN_WITH_PERSISTENCE};

/// The state of origin garbage collection.
#[derive(Debug, Default)]
pub(crate) struct OriginGc {
    /// When most nodes were last absent.
    pub(super) outnumbered_at: Uptime,
    batch: Option<GcBatch>,
}

/// Origins that were all retired when the batch started.
#[derive(Debug)]
struct GcBatch {
    origins: Vec<Origin>,
    /// The version vector when the batch started.
    vector: VClock<Origin>,
    /// The peers' vectors when they had all agreed. A removal that these cover may have observed
    /// only some of the origins' entries, so it must be applied here before the entries are folded.
    barrier: Option<WireVector>,
}

impl State {
    /// Forgets the origins that all nodes have retired.
    pub(crate) fn forget_origins(&mut self, now: WallMs) {
        // A node that is not ready has not contacted all others, and a snapshot may bring entries
        // of any origin.
        if !self.readiness.is_ready() || self.snapshot_loader.is_active() {
            return;
        }
        let peers = &self.peers;
        let cap = if self.has_persistence() {
            MAX_FORGOTTEN_WITH_PERSISTENCE
        } else {
            MAX_FORGOTTEN_ORIGINS
        };
        self.replica.origins.shrink_forgotten(cap, |origin| {
            peers.values().any(|peer| peer.vector.contains_key(&origin))
        });
        self.release_dormant();
        self.track_recent_origins();
        // Of two groups of persistent nodes that run separately, at most one may forget origins.
        if self.closed || !self.absent_persistent_nodes().is_empty() && self.leader().is_none() {
            return;
        }
        // Such a node may lack a removal, and takes no part in the agreement.
        if self.peers.has_unknown_authors(&self.replica) {
            return;
        }
        match self.origin_gc.batch.take() {
            None => self.begin_gc_batch(now),
            Some(batch) if self.has_logs_covered_by(&batch.vector) => {
                self.origin_gc.batch = Some(batch);
            }
            Some(batch) => self.finish_gc_batch(batch),
        }
    }

    fn begin_gc_batch(&mut self, now: WallMs) {
        let retired = |ix: &OriginIx| self.can_forget(*ix);
        let name = |ix: OriginIx| self.origins.name(ix);
        let origins: Vec<Origin> = self
            .origins
            .indices()
            .into_iter()
            .filter(retired)
            .map(name)
            .collect();
        if origins.is_empty() {
            return;
        }
        let has_entries = |origin: &Origin| {
            let ix = self.origins.find(*origin);
            ix.is_some_and(|ix| self.keyspace.references(ix))
        };
        if self.has_persistence() || self.origins.has_dormant() || origins.iter().any(has_entries) {
            self.write_witness(now);
        }
        for ix in self.origins.indices() {
            self.replica.origins.get_mut(ix).log.close_segment();
        }
        self.origin_gc.batch = Some(GcBatch {
            origins,
            vector: self.origins.vector(),
            barrier: None,
        });
    }

    fn write_witness(&mut self, now: WallMs) {
        let witness = encoding::op::witness(self.atomic.calls.announced_through);
        self.replica.commit(now, witness);
    }

    /// Uses up the sequence number 1, because no counter can be folded into an increment with it.
    pub(crate) fn prepare_for_folding(&mut self) {
        if self.last_seq() == 0 && self.origins.has_dormant() && !self.is_tool() {
            self.write_witness(self.uptime.last_round_at());
        }
    }

    /// Whether any log still holds operations that `vector` covers.
    fn has_logs_covered_by(&self, vector: &VClock<Origin>) -> bool {
        self.origins.iter().any(|(_, state)| {
            state
                .log
                .first()
                .is_some_and(|first| first <= vector.get(&state.origin))
        })
    }

    fn finish_gc_batch(&mut self, mut batch: GcBatch) {
        batch
            .origins
            .retain(|origin| self.is_retired_by_all(*origin));
        if !batch.origins.is_empty() {
            let of_peers = || {
                self.peers
                    .values()
                    .flat_map(|peer| peer.vector.clone())
                    .collect()
            };
            let barrier = batch.barrier.get_or_insert_with(of_peers);
            // An operation that was lost with the last node that had it will never arrive.
            let will_arrive = |&(origin, seq): &(Origin, u64)| {
                self.origins.applied(origin) < seq && self.peers.count_with(Dot { origin, seq }) > 0
            };
            if barrier.iter().any(will_arrive) {
                self.origin_gc.batch = Some(batch);
                return;
            }
        }
        batch
            .origins
            .into_iter()
            .for_each(|origin| self.forget_origin(origin));
        self.release_dormant();
    }

    fn is_retired_by_all(&self, origin: Origin) -> bool {
        let seq = self.origins.applied(origin);
        self.origins
            .find(origin)
            .is_some_and(|ix| self.can_forget(ix))
            && self
                .peers
                .values()
                .all(|peer| peer.has_retired(origin, seq))
    }

    /// Forgets origins that a snapshot or the data file lists as forgotten, if only shared entries
    /// of them remain here.
    pub(crate) fn apply_forgotten(&mut self, forgotten: &[(Origin, u64)]) {
        let before = self.origins.len();
        for (origin, seq) in forgotten {
            let Some(ix) = self
                .origins
                .find(*origin)
                .filter(|ix| self.is_origin_idle(*ix))
            else {
                continue;
            };
            if self.origins.get(ix).applied == *seq && !self.peers.contains_key(origin) {
                self.replica.origins.set_status(ix, OriginStatus::Gone);
                self.replica.origins.get_mut(ix).log.clear();
                self.replica.pending_purge.retain(|pending| *pending != ix);
                self.forget_origin(*origin);
            }
        }
        if self.origins.len() < before {
            // One of them may hold the witness.
            self.replica.origins.clear_logs_except(self.replica.me);
            self.replica.keyspace.deadlines.recheck_overdue();
            self.release_dormant();
        }
    }

    fn forget_origin(&mut self, origin: Origin) {
        let Some(ix) = self.origins.find(origin) else {
            return;
        };
        for peer in self.peers.values_mut() {
            peer.link.repairs.retain(|repair| repair.origin != ix);
        }
        self.pulls.forget_origin(origin);
        self.pubsub.forget_origin(origin);
        self.replica.keyspace.tombstones.forget_origin(origin);
        self.replica.origins.forget(ix);
        self.replica.record(&JournalRecord::Forgotten(origin));
    }

    pub(crate) fn release_dormant(&mut self) {
        let keyspace = &self.replica.keyspace;
        self.replica.origins.release(|ix| keyspace.references(ix));
    }

    /// Whether an origin is retired, and no absent persistent node can have missed its end.
    fn can_forget(&self, ix: OriginIx) -> bool {
        self.is_retired(ix)
            && (!self.is_recent_origin(self.origins.name(ix))
                || self.absent_persistent_nodes().is_empty())
    }

    /// Whether an origin is Gone and not held, and only its shared entries remain. A held origin is
    /// not reported as retired either, so that peers unaware of the hold do not forget it.
    fn is_retired(&self, ix: OriginIx) -> bool {
        self.origins.status(ix) == OriginStatus::Gone
            && self.origins.get(ix).log.first().is_none()
            && !self.pending_purge.contains(&ix)
            && self.is_origin_idle(ix)
            && !self.is_origin_held(ix)
    }

    fn is_origin_held(&self, ix: OriginIx) -> bool {
        let OriginState {
            origin, applied, ..
        } = *self.origins.get(ix);
        let is_awaited = |peer: &Peer| !peer.up && !peer.has_retired(origin, applied);
        self.peers.values().any(is_awaited)
            || self.may_absent_node_return() && self.is_recent_origin(origin)
    }

    /// Whether an origin has no ephemeral entries and no pending operations here.
    fn is_origin_idle(&self, ix: OriginIx) -> bool {
        ix != self.me
            && self.origins.get(ix).buffer.is_empty()
            && self.keyspace.ledger.any_owner(ix).is_none()
            && !self.origins.is_in_client_grace(ix)
            && !self.incoming.is_blocked(ix)
            && self
                .early_erasures
                .iter()
                .all(|erasure| erasure.author != ix)
    }

    /// The vector that this node reports to a peer. Forgotten origins are included only if the peer
    /// mentions them, because it is then waiting to learn that this node has retired them.
    pub(crate) fn vector_report_for(&self, peer: Origin) -> KnownVersions {
        let mut known = KnownVersions::default();
        for (ix, state) in self.origins.written() {
            let element = (state.origin, state.applied);
            if self.is_retired(ix) {
                known.retired.push(element);
            } else {
                known.vector.push(element);
            }
        }
        known
            .forgotten
            .extend(self.peers.forgotten_of(&self.replica, peer));
        known
    }
}

//! Garbage collection of origins, so that restarts do not make version vectors grow.
//!
//! A node *retires* a Gone origin when it holds nothing from it: no entry, no pending or logged
//! operation, no removal that it still has to repeat, and no counter tombstone. Nodes report which
//! origins in their vectors they have retired. A node *forgets* an origin when every peer that may
//! return has retired it at the same sequence number. All of them have then applied all its
//! operations, and none has an entry that could reappear. Retirement is permanent, so the order of
//! the reports does not matter.
//!
//! Log records from before an origin was forgotten must not be kept. Otherwise a joining node that
//! catches up from logs could receive an entry but never the removal that the forgotten origin
//! wrote. So a batch of origins is forgotten only after everything that the logs held at the start
//! of the batch is pruned. A node that lacks any of that history then needs a snapshot.
//!
//! With persistence, an origin is retired even if some of its entries remain, and a node may return
//! with a data file of any age. Each batch then starts with an empty operation, the *witness*: a
//! node whose vector lacks it needs a snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::VClock;
use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{GoneReason, NodeId, Origin, WallMs};

use crate::format::atomic::Dot;
use crate::format::dot::OriginIx;
use crate::format::encoding;
use crate::format::journal::JournalRecord;
use crate::format::wire::{KnownVersions, WireVector};
use crate::protocol::State;
use crate::replica::store::authors::OriginStatus;
use crate::telemetry::uptime::Uptime;
use crate::types::limits::{
    MAX_FORGOTTEN_ORIGINS, MAX_FORGOTTEN_WITH_PERSISTENCE, TOMBSTONE_RETENTION,
};

/// The state of origin garbage collection.
#[derive(Debug, Default)]
pub(crate) struct OriginGc {
    /// Nodes that timed out, and until when they may return.
    holds: BTreeMap<Origin, Uptime>,
    /// The names of those that were members here.
    names: BTreeMap<Origin, NodeId>,
    /// Holds that `FORGET` has released, and until when a peer that has missed that may report them.
    released: BTreeMap<Origin, Uptime>,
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
    /// Pauses garbage collection for `time`, at most [`TOMBSTONE_RETENTION`], because a node that
    /// timed out may return with its data under a new origin.
    pub(crate) fn hold_gc(&mut self, origin: Origin, time: Duration) {
        if self.origin_gc.released.contains_key(&origin) {
            return;
        }
        let name = self.peers.get(&origin).map(|it| it.member.node.clone());
        self.origin_gc.names.extend(name.map(|name| (origin, name)));
        let until = self
            .uptime
            .uptime()
            .plus(time.min(Knob::TombstoneRetentionSeconds.cap_seconds(TOMBSTONE_RETENTION)));
        let held = self.origin_gc.holds.entry(origin).or_insert(until);
        *held = until.max(*held);
        self.origin_gc.batch = None;
    }

    /// Ends the holds that are selected by origin and node name, and notifies the peers, which may not
    /// know the names. Returns whether there were any.
    pub(crate) fn release_gc_holds(
        &mut self,
        is_selected: impl Fn(Origin, Option<&NodeId>) -> bool,
    ) -> bool {
        let gc = &mut self.origin_gc;
        let is_released = |it: &Origin, _: &mut Uptime| is_selected(*it, gc.names.get(it));
        let released: BTreeMap<Origin, Uptime> = gc.holds.extract_if(.., is_released).collect();
        let origins: Vec<Origin> = released.keys().copied().collect();
        gc.released.extend(released);
        if !origins.is_empty() {
            self.broadcast_gone(&origins, GoneReason::Forgotten);
            // Those that were only suspended.
            self.handle_gone(&origins, GoneReason::Forgotten, self.uptime.last_round_at());
        }
        !origins.is_empty()
    }

    /// A suspended member has returned, and takes part in garbage collection again.
    pub(crate) fn end_gc_hold(&mut self, origin: Origin) {
        self.origin_gc.holds.remove(&origin);
    }

    /// Whether this origin timed out and its node may still return.
    pub(crate) fn is_gc_held_for(&self, origin: Origin) -> bool {
        self.origin_gc.holds.contains_key(&origin)
    }

    /// Whether origins are kept for a node that timed out and may return.
    pub fn is_gc_held(&self) -> bool {
        !self.origin_gc.holds.is_empty()
    }

    /// Whether a node that this one has never contacted may return: the author of a known
    /// operation, or a node that was absent when this one joined.
    pub fn has_unknown_nodes(&self) -> bool {
        self.peers.timed_out_count() > 0 || self.peers.has_unknown_authors(&self.replica)
    }

    /// Every Gone origin that is not forgotten, with the milliseconds during which its node may
    /// still return under another origin, or zero if it may not. A joining node waits equally long,
    /// because all the nodes that it joins may be gone before then.
    pub(crate) fn gone_and_held(&self) -> Vec<(Origin, u64)> {
        let never_contacted = self
            .origin_gc
            .holds
            .keys()
            .filter(|origin| self.origins.find(**origin).is_none())
            .copied();
        let gone = self
            .origins
            .gone()
            .map(|(origin, _)| origin)
            .chain(never_contacted);
        gone.map(|origin| (origin, self.gc_hold_ms(origin)))
            .collect()
    }

    /// For how many milliseconds a node that timed out may still return; zero for all others.
    pub(crate) fn gc_hold_ms(&self, origin: Origin) -> u64 {
        let age = self.uptime.uptime();
        let remaining = |until: &Uptime| {
            u64::try_from(until.since(age).as_millis())
                .unwrap_or(u64::MAX)
                .max(1)
        };
        self.origin_gc.holds.get(&origin).map_or(0, remaining)
    }

    /// Removes expired holds.
    pub(crate) fn expire_gc_holds(&mut self) {
        let age = self.uptime.uptime();
        let gc = &mut self.origin_gc;
        gc.holds.retain(|_, until| *until > age);
        gc.released.retain(|_, until| *until > age);
        gc.names.retain(|origin, _| gc.holds.contains_key(origin));
    }

    /// Forgets origins of which no node holds anything.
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
        if self.is_gc_held() || self.closed || !self.absent_persistent_nodes().is_empty() {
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
        let retired = |ix: &OriginIx| self.is_retired(*ix);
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
        if self.has_persistence() {
            let witness = encoding::op::witness(self.atomic.calls.announced_through);
            self.replica.commit(now, witness);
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
        if self.has_persistence() && !batch.origins.is_empty() {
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
            .is_some_and(|ix| self.is_retired(ix))
            && self
                .peers
                .values()
                .all(|peer| peer.has_retired(origin, seq))
    }

    /// Forgets origins that a snapshot or the data file lists as forgotten, if only shared entries
    /// of them remain here.
    pub(crate) fn apply_forgotten(&mut self, forgotten: &[(Origin, u64)]) {
        if !self.has_persistence() {
            return;
        }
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

    /// Whether an origin is Gone and nothing from it is held, apart from entries that may remain.
    fn is_retired(&self, ix: OriginIx) -> bool {
        self.origins.status(ix) == OriginStatus::Gone
            && self.origins.get(ix).log.first().is_none()
            && (!self.keyspace.references(ix) || self.has_persistence())
            && !self.pending_purge.contains(&ix)
            && self.is_origin_idle(ix)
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
            // Report nothing as retired during a hold, so that peers unaware of the hold do not
            // forget either.
            if !self.is_gc_held() && self.is_retired(ix) {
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

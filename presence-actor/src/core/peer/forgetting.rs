//! Garbage collection of origins, so that restarts do not make version vectors grow.
//!
//! A node *retires* a Gone origin when it holds nothing from it: no entry, no pending or logged operation, no erasure
//! to repeat and no counter tombstone. Nodes report which elements of their vectors are retired. A node *forgets* an
//! origin when every peer that may return has retired it at the same sequence number. All of them have then applied all
//! its operations, and none has an entry that could reappear. Retirement is permanent, so the order of the reports does
//! not matter.
//!
//! Logs must not outlive a forgotten origin. A joining node that catches up from logs could receive an entry but never
//! the removal that the forgotten origin wrote. So a batch of origins is forgotten only after everything that the logs
//! held at the start of the batch is pruned. A node that lacks any of that history then needs a snapshot.
//!
//! With persistence, an origin is retired even if some of its entries remain, and files of any age can return. Each
//! batch then starts with an empty operation, the *witness*: a node whose vector lacks it needs a snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::VClock;
use headcount_cluster::knobs::Knob;
use headcount_cluster::{Origin, WallMs};

use crate::answers::Dot;
use crate::core::State;
use crate::dot::OriginIx;
use crate::journal::Record;
use crate::life::Age;
use crate::limits::{MAX_FORGOTTEN_ORIGINS, MAX_FORGOTTEN_WITH_DISKS, SPENT_HOLD};
use crate::op::Action;
use crate::origin::OriginState;
use crate::store::authors::Standing;
use crate::wire::{Known, WireVector};

/// The state of origin garbage collection.
#[derive(Debug, Default)]
pub(crate) struct Forgetting {
    /// Nodes that timed out, and until when they may return.
    silent: BTreeMap<Origin, Age>,
    batch: Option<Batch>,
}

/// Origins that were all retired when the batch started.
#[derive(Debug)]
struct Batch {
    origins: Vec<Origin>,
    /// The version vector when the batch started.
    vector: VClock<Origin>,
    /// The peers' vectors when they had all agreed. A removal that these cover may have observed only some of the
    /// origins' entries, so it must be applied here before the entries are folded.
    barrier: Option<WireVector>,
}

impl State {
    /// Pauses garbage collection for `time`, at most [`SPENT_HOLD`], because a node that timed out may return with its
    /// data under a new origin.
    pub(crate) fn hold(&mut self, silent: Origin, time: Duration) {
        let until = self.life.age().plus(time.min(Knob::AbsenceSeconds.cap_seconds(SPENT_HOLD)));
        let held = self.forgetting.silent.entry(silent).or_insert(until);
        *held = until.max(*held);
        self.forgetting.batch = None;
    }

    /// Whether this origin timed out and its node may still return.
    pub(crate) fn is_held_for(&self, origin: Origin) -> bool {
        self.forgetting.silent.contains_key(&origin)
    }

    /// Whether origins are kept for a node that timed out and may return.
    pub fn is_held(&self) -> bool {
        !self.forgetting.silent.is_empty()
    }

    /// Whether a node that this one has never contacted may return: the author of a known operation, or a node that was
    /// absent when this one joined.
    pub fn has_yet_to_meet(&self) -> bool {
        let is_stranger = |(ix, state): (OriginIx, &OriginState)| {
            ix != self.me && self.origins.standing(ix) != Standing::Gone && !self.peers.contains_key(&state.origin)
        };
        !self.homed.missing.is_empty() || self.origins.iter().any(is_stranger)
    }

    /// Every Gone origin that is not forgotten, with the milliseconds during which its node may still return under
    /// another origin, or zero if it may not. A joining node waits equally long, because all the nodes that it joins
    /// may be gone before then.
    pub(crate) fn gone_and_held(&self) -> Vec<(Origin, u64)> {
        let never_met = self.forgetting.silent.keys().filter(|origin| self.origins.find(**origin).is_none()).copied();
        let gone = self.origins.gone().map(|(origin, _)| origin).chain(never_met);
        gone.map(|origin| (origin, self.held_ms(origin))).collect()
    }

    /// For how many milliseconds a node that timed out may still return; zero for all others.
    pub(crate) fn held_ms(&self, origin: Origin) -> u64 {
        let age = self.life.age();
        let left = |until: &Age| u64::try_from(until.since(age).as_millis()).unwrap_or(u64::MAX).max(1);
        self.forgetting.silent.get(&origin).map_or(0, left)
    }

    /// Removes expired holds.
    pub(crate) fn end_hold(&mut self) {
        let age = self.life.age();
        self.forgetting.silent.retain(|_, until| *until > age);
    }

    /// Forgets origins of which no node holds anything.
    pub(crate) fn forget_origins(&mut self, now: WallMs) {
        // A node that is not ready has not contacted all others, and a snapshot may bring entries of any origin.
        if !self.readiness.is_ready() || self.loading.is_under_way() {
            return;
        }
        let peers = &self.peers;
        let cap = if self.is_lasting() { MAX_FORGOTTEN_WITH_DISKS } else { MAX_FORGOTTEN_ORIGINS };
        self.replica
            .origins
            .shrink_forgotten(cap, |origin| peers.values().any(|peer| peer.vector.contains_key(&origin)));
        self.release_dormant();
        if self.is_held() || self.closed || !self.absent_keepers().is_empty() {
            return;
        }
        match self.forgetting.batch.take() {
            None => self.begin_to_forget(now),
            Some(batch) if self.keeps_history_of(&batch.vector) => self.forgetting.batch = Some(batch),
            Some(batch) => self.forget_what_is_agreed(batch),
        }
    }

    fn begin_to_forget(&mut self, now: WallMs) {
        let retired = |ix: &OriginIx| self.is_retired(*ix);
        let name = |ix: OriginIx| self.origins.name(ix);
        let origins: Vec<Origin> = self.origins.indices().into_iter().filter(retired).map(name).collect();
        if origins.is_empty() {
            return;
        }
        if self.is_lasting() {
            self.replica.commit(now, Action::Settled { through: self.homed.calls.told });
        }
        for ix in self.origins.indices() {
            self.replica.origins.get_mut(ix).log.seal();
        }
        self.forgetting.batch = Some(Batch { origins, vector: self.origins.vector(), barrier: None });
    }

    /// Whether any log still holds operations that `vector` covers.
    fn keeps_history_of(&self, vector: &VClock<Origin>) -> bool {
        self.origins.iter().any(|(_, state)| state.log.first().is_some_and(|first| first <= vector.get(&state.origin)))
    }

    fn forget_what_is_agreed(&mut self, mut batch: Batch) {
        batch.origins.retain(|origin| self.is_retired_by_all(*origin));
        if self.is_lasting() && !batch.origins.is_empty() {
            let of_peers = || self.peers.values().flat_map(|peer| peer.vector.clone()).collect();
            let barrier = batch.barrier.get_or_insert_with(of_peers);
            // An operation that was lost with the last node that had it will never arrive.
            let comes = |&(origin, seq): &(Origin, u64)| {
                self.origins.applied(origin) < seq && self.peers_that_have(Dot { origin, seq }) > 0
            };
            if barrier.iter().any(comes) {
                self.forgetting.batch = Some(batch);
                return;
            }
        }
        batch.origins.into_iter().for_each(|origin| self.forget(origin));
        self.release_dormant();
    }

    fn is_retired_by_all(&self, origin: Origin) -> bool {
        let seq = self.origins.applied(origin);
        self.origins.find(origin).is_some_and(|ix| self.is_retired(ix))
            && self.peers.values().all(|peer| peer.has_retired(origin, seq))
    }

    /// Forgets origins that a snapshot or the data file lists as forgotten, if only shared entries of them remain here.
    pub(crate) fn forget_as_told(&mut self, forgotten: &[(Origin, u64)]) {
        if !self.is_lasting() {
            return;
        }
        let before = self.origins.len();
        for (origin, seq) in forgotten {
            let Some(ix) = self.origins.find(*origin).filter(|ix| self.is_idle(*ix)) else { continue };
            if self.origins.get(ix).applied == *seq && !self.peers.contains_key(origin) {
                self.replica.origins.set_standing(ix, Standing::Gone);
                self.replica.origins.get_mut(ix).log.clear();
                self.replica.doomed.retain(|doomed| *doomed != ix);
                self.forget(*origin);
            }
        }
        if self.origins.len() < before {
            // One of them may hold the witness.
            self.replica.origins.clear_logs_but(self.replica.me);
            self.replica.keyspace.deadlines.recheck_overdue();
            self.release_dormant();
        }
    }

    fn forget(&mut self, origin: Origin) {
        let Some(ix) = self.origins.find(origin) else { return };
        for peer in self.peers.values_mut() {
            peer.link.repairs.retain(|repair| repair.origin != ix);
        }
        self.pulls.forget_origin(origin);
        self.early.forget(origin);
        self.replica.keyspace.spent.forget_origin(origin);
        self.replica.origins.forget(ix);
        self.replica.record(&Record::Forgot(origin));
    }

    pub(crate) fn release_dormant(&mut self) {
        let keyspace = &self.replica.keyspace;
        self.replica.origins.release(|ix| keyspace.names(ix));
    }

    /// Whether an origin is Gone and nothing from it is held, apart from entries that may remain.
    fn is_retired(&self, ix: OriginIx) -> bool {
        self.origins.standing(ix) == Standing::Gone
            && self.origins.get(ix).log.first().is_none()
            && (!self.keyspace.names(ix) || self.is_lasting())
            && !self.doomed.contains(&ix)
            && self.is_idle(ix)
    }

    /// Whether an origin has no ephemeral entries and no pending operations here.
    fn is_idle(&self, ix: OriginIx) -> bool {
        ix != self.me
            && self.origins.get(ix).inbox.is_empty()
            && self.keyspace.ledger.any_owner(ix).is_none()
            && !self.arriving.is_blocked(ix)
            && self.early_erasures.iter().all(|erasure| erasure.author != ix)
    }

    /// The vector that this node reports to a peer. Forgotten origins are included only if the peer mentions them,
    /// because it is then waiting to learn that this node has retired them.
    pub(crate) fn known_to(&self, peer: Origin) -> Known {
        let mut known = Known::default();
        for (ix, state) in self.origins.written() {
            let entry = (state.origin, state.applied);
            // Report nothing as retired during a hold, so that peers unaware of the hold do not forget either.
            if !self.is_held() && self.is_retired(ix) {
                known.retired.push(entry);
            } else {
                known.vector.push(entry);
            }
        }
        known.forgotten.extend(self.forgotten_of(peer));
        known
    }

    /// This node's full vector, in the form that a peer needs to serve a pull.
    pub(crate) fn vector_for(&self, peer: Origin) -> WireVector {
        self.wire_vector().into_iter().chain(self.forgotten_of(peer)).collect()
    }

    /// Origins that a peer still mentions and this node has forgotten.
    pub(crate) fn forgotten_of(&self, peer: Origin) -> impl Iterator<Item = (Origin, u64)> {
        let spoken_of = self.peers.get(&peer).into_iter().flat_map(|peer| peer.vector.keys());
        spoken_of.filter_map(|origin| Some((*origin, self.origins.forgotten.get(*origin)?)))
    }
}

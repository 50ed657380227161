//! Garbage collection of origins: when one that is Gone is forgotten, so that restarts do not make vectors grow.
//!
//! A node *retires* an origin that is Gone when it holds nothing of it: no row, no waiting or logged operation, no
//! erasure to repeat, no spent contribution. Nodes tell each other which entries of their vectors are retired. A node
//! forgets an origin when every peer that may come back has retired it at the same sequence number: then all of them
//! know all of it, and none has a row that could come back. A retired origin stays retired, so the order of these
//! reports does not matter.
//!
//! The trap: a log that outlives the origin. A joiner that is served from logs would get a row, and never the removal
//! that the forgotten origin had written. So a batch of origins is forgotten only after all that the logs held when the
//! batch began is pruned. A node that lacks any of that history needs a snapshot, which is right.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::VClock;
use headcount_cluster::Origin;

use crate::core::State;
use crate::dot::OriginIx;
use crate::life::Age;
use crate::limits::SPENT_HOLD;
use crate::origin::OriginState;
use crate::store::authors::Standing;
use crate::wire::{Known, WireVector};

/// What is on its way to being forgotten.
#[derive(Debug, Default)]
pub(crate) struct Forgetting {
    /// Nodes that timed out, and until when they may return.
    silent: BTreeMap<Origin, Age>,
    batch: Option<Batch>,
}

/// Origins that were retired at one moment.
#[derive(Debug)]
struct Batch {
    origins: Vec<Origin>,
    /// What was known then.
    vector: VClock<Origin>,
}

impl State {
    /// Somebody was given up who may come back, under a new name for what it was, with what it knew. Nothing is
    /// forgotten for so long, and for [`SPENT_HOLD`] at most.
    pub(crate) fn hold(&mut self, silent: Origin, time: Duration) {
        let until = self.life.age().plus(time.min(SPENT_HOLD));
        let held = self.forgetting.silent.entry(silent).or_insert(until);
        *held = until.max(*held);
        self.forgetting.batch = None;
    }

    /// Whether somebody was given up for its silence, and may still come back.
    pub(crate) fn is_held_for(&self, origin: Origin) -> bool {
        self.forgetting.silent.contains_key(&origin)
    }

    /// Whether origins are kept for a node that timed out and may return.
    pub fn is_held(&self) -> bool {
        !self.forgetting.silent.is_empty()
    }

    /// Whether a node may return that this one has never met: the author of something that it knows, or one that was
    /// absent when it joined.
    pub fn has_yet_to_meet(&self) -> bool {
        let is_stranger = |(ix, state): (OriginIx, &OriginState)| {
            ix != self.me && self.origins.standing(ix) != Standing::Gone && !self.peers.contains_key(&state.origin)
        };
        !self.homed.missing.is_empty() || self.origins.iter().any(is_stranger)
    }

    /// Every Gone origin that is not forgotten, and for how many milliseconds its node may still return under another
    /// origin; zero if it may not. A joiner waits as long, because all nodes that it joins may be gone before.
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

    /// Ends the holds that are over.
    pub(crate) fn end_hold(&mut self) {
        let age = self.life.age();
        self.forgetting.silent.retain(|_, until| *until > age);
    }

    /// Forgets origins that nobody has anything of.
    pub(crate) fn forget_origins(&mut self) {
        // A node that is not ready has not met all others, and a snapshot may bring rows of any of them.
        if !self.readiness.is_ready() || self.loading.is_under_way() {
            return;
        }
        let peers = &self.peers;
        self.replica.origins.forgotten.shrink(|origin| peers.values().any(|peer| peer.vector.contains_key(&origin)));
        if self.is_held() {
            return;
        }
        match self.forgetting.batch.take() {
            None => self.begin_to_forget(),
            Some(batch) if self.keeps_history_of(&batch.vector) => self.forgetting.batch = Some(batch),
            Some(batch) => batch.origins.into_iter().for_each(|origin| self.forget_if_agreed(origin)),
        }
    }

    fn begin_to_forget(&mut self) {
        let retired = |ix: &OriginIx| self.is_retired(*ix);
        let name = |ix: OriginIx| self.origins.name(ix);
        let origins: Vec<Origin> = self.origins.indices().into_iter().filter(retired).map(name).collect();
        if origins.is_empty() {
            return;
        }
        for ix in self.origins.indices() {
            self.replica.origins.get_mut(ix).log.seal();
        }
        self.forgetting.batch = Some(Batch { origins, vector: self.origins.vector() });
    }

    /// Whether any log reaches back into what a vector covers.
    fn keeps_history_of(&self, vector: &VClock<Origin>) -> bool {
        self.origins.iter().any(|(_, state)| state.log.first().is_some_and(|first| first <= vector.get(&state.origin)))
    }

    fn forget_if_agreed(&mut self, origin: Origin) {
        let Some(ix) = self.origins.find(origin).filter(|ix| self.is_retired(*ix)) else { return };
        let seq = self.origins.get(ix).applied;
        if !self.peers.values().all(|peer| peer.has_retired(origin, seq)) {
            return;
        }
        for peer in self.peers.values_mut() {
            peer.link.repairs.retain(|repair| repair.origin != ix);
        }
        self.pulls.forget_origin(origin);
        self.early.forget(origin);
        self.replica.keyspace.spent.forget_origin(origin);
        self.replica.origins.forget(ix);
    }

    /// Whether an origin is Gone and nothing of it is held.
    fn is_retired(&self, ix: OriginIx) -> bool {
        let state = self.origins.get(ix);
        ix != self.me
            && self.origins.standing(ix) == Standing::Gone
            && state.log.first().is_none()
            && state.inbox.is_empty()
            && self.keyspace.ledger.rows_of(ix) == 0
            && !self.keyspace.spent.names(ix)
            && !self.doomed.contains(&ix)
            && !self.arriving.is_blocked(ix)
            && self.early_erasures.iter().all(|erasure| erasure.author != ix)
    }

    /// What this node tells a peer that it knows. Of forgotten origins it speaks only to who speaks of them: a peer
    /// that has not forgotten one waits to hear that this node is done with it.
    pub(crate) fn known_to(&self, peer: Origin) -> Known {
        let mut known = Known::default();
        for (ix, state) in self.origins.written() {
            let entry = (state.origin, state.applied);
            // While held it claims nothing, so that those who do not know why do not forget either.
            if !self.is_held() && self.is_retired(ix) {
                known.retired.push(entry);
            } else {
                known.vector.push(entry);
            }
        }
        known.forgotten.extend(self.forgotten_of(peer));
        known
    }

    /// All that this node knows, as a peer needs it to serve this node.
    pub(crate) fn vector_for(&self, peer: Origin) -> WireVector {
        self.wire_vector().into_iter().chain(self.forgotten_of(peer)).collect()
    }

    /// Origins that a peer speaks of and this node has forgotten.
    pub(crate) fn forgotten_of(&self, peer: Origin) -> impl Iterator<Item = (Origin, u64)> {
        let spoken_of = self.peers.get(&peer).into_iter().flat_map(|peer| peer.vector.keys());
        spoken_of.filter_map(|origin| Some((*origin, self.origins.forgotten.get(*origin)?)))
    }
}

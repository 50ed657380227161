//! Catching up: a subscription is confirmed, and the last gap is reported, only when the publisher's
//! earlier writes have been applied.
//!
//! A client loads its state after subscribing and after each gap. Acknowledgements and reports of losses
//! overtake the writes that wait for a link, so they are preceded by their sender's *position*: its last
//! operation. Invariant: if a subscriber misses a message, its subscription returns, or it gets a gap,
//! after the writes that preceded that message have been applied.
//!
//! A gap is still reported at once, because those writes may never arrive, and is *repeated* after them.
//! A repeat reports no further loss, so it disconnects no listener, and skips headcount's own subscribers.

use std::collections::BTreeMap;

use headcount_cluster::Origin;

use super::PubSub;
use crate::format::atomic::Dot;
use crate::format::term_origin;
use crate::format::wire::WireVector;
use crate::protocol::Replica;
use crate::protocol::peers::{Peer, Peers};
use crate::pubsub::direct;
use crate::pubsub::missed::MissedMessages;
use crate::replica::writes::fence::advance_vector;

/// Each peer's targets, in order. There are at most two, and only the second absorbs later positions,
/// so a node that always lags keeps reaching them.
#[derive(Debug, Default)]
pub(super) struct Targets(BTreeMap<Origin, Vec<Target>>);

/// What is due once some operations have been applied.
#[derive(Debug, Default)]
struct Target {
    vector: WireVector,
    /// The interest version that is then confirmed, or zero.
    interest_version: u64,
    /// The topics whose gaps are repeated.
    missed: MissedMessages,
}

impl Targets {
    /// The target that covers a peer's position and these operations, unless nothing has to wait. A tool
    /// publishes nothing.
    fn covering(
        &mut self,
        replica: &Replica,
        peer: &Peer,
        also: &[(Origin, u64)],
    ) -> Option<&mut Target> {
        let Dot { origin, seq } = peer.position();
        let dots = also.iter().copied().chain([(origin, seq)]);
        let is_missing = |(origin, seq): &(Origin, u64)| replica.origins.applied(*origin) < *seq;
        let mut missing = dots.filter(is_missing).peekable();
        if missing.peek().is_none() || peer.is_tool() {
            return self.0.get_mut(&origin)?.last_mut();
        }
        let targets = self.0.entry(origin).or_default();
        if targets.len() < 2 {
            targets.push(Target::default());
        }
        let target = targets.last_mut()?;
        missing.for_each(|(origin, seq)| advance_vector(&mut target.vector, Dot { origin, seq }));
        Some(target)
    }
}

impl PubSub {
    /// Confirms the interest version that a peer has acknowledged, now or after its writes.
    pub(super) fn confirm_after_writes(
        &mut self,
        replica: &Replica,
        peer: &mut Peer,
        version: u64,
    ) {
        match self.targets.covering(replica, peer, &[]) {
            Some(target) => target.interest_version = version,
            None => peer.interest_caught_up = version,
        }
    }

    /// Repeats the gap that was just reported for a topic, or for all, if writes of the peer are missing.
    pub(super) fn repeat_after_writes(
        &mut self,
        replica: &Replica,
        peer: &Peer,
        topic: Option<&[u8]>,
    ) {
        if let Some(target) = self.targets.covering(replica, peer, &[]) {
            target.missed.add(topic, 1);
        }
    }

    /// The same for a first link. The peer may have published as an earlier incarnation, so this waits
    /// for all that it came with.
    pub(super) fn repeat_after_merge(&mut self, replica: &Replica, peer: &Peer) {
        let known = peer.link.sync_target.as_deref().unwrap_or_default();
        if let Some(target) = self.targets.covering(replica, peer, known) {
            target.missed.add(None, 1);
        }
    }

    /// Handles the targets whose operations have been applied.
    pub(crate) fn reach_targets(&mut self, replica: &Replica, peers: &mut Peers) {
        let mut reached = Vec::new();
        self.targets.0.retain(|origin, targets| {
            let is_reached = |it: &&Target| replica.has_applied(&it.vector);
            let count = targets.iter().take_while(is_reached).count();
            reached.extend(targets.drain(..count).map(|target| (*origin, target)));
            !targets.is_empty()
        });
        for (origin, target) in reached {
            self.reach(replica, peers, origin, target);
        }
    }

    /// Ends the targets of a peer that is Gone. Its remaining writes are [late](Self::report_late_writes).
    pub(super) fn end_targets(&mut self, replica: &Replica, peers: &mut Peers, origin: Origin) {
        for target in self.targets.0.remove(&origin).unwrap_or_default() {
            self.reach(replica, peers, origin, target);
        }
    }

    fn reach(&mut self, replica: &Replica, peers: &mut Peers, origin: Origin, target: Target) {
        let mut topics = Vec::new();
        for (topic, _) in target.missed.into_counts() {
            match topic {
                Some(topic) if direct::is_direct(&topic) => self.direct.notify_gap(Some(&topic)),
                Some(topic) => topics.push(topic),
                None => self.record_repeat(),
            }
        }
        let confirmed = peers.get_mut(origin).map_or(0..0, |peer| {
            let known = peer.interest_caught_up;
            peer.interest_caught_up = known.max(target.interest_version);
            known + 1..peer.interest_caught_up + 1
        });
        self.topics.repeat_gaps(&topics, confirmed);
        self.notify_gaps(replica);
    }

    /// Repeats the gap for a node that has ended or stays unreachable, because more of its writes have
    /// arrived from a third node or a file. The next gossip round reports it.
    pub(crate) fn report_late_writes(&mut self, replica: &Replica, peers: &Peers, author: Origin) {
        let is_reported = match peers.get(&author) {
            Some(peer) => !peer.up && !peer.is_linked() && peer.gap_due_at.is_none(),
            // The origin of a Raft term is not a node, and publishes nothing.
            None => replica.origins.is_gone(author) && !term_origin::is_term(author),
        };
        if is_reported {
            self.record_repeat();
        }
    }

    /// Makes the subscriptions from before this node was ready get a gap when the last peers confirm them.
    pub(crate) fn handle_ready(&mut self, peers: &Peers) {
        self.is_ready = true;
        self.end_early_messages(peers);
        let waiting = self.targets.0.keys().filter_map(|it| peers.get(it));
        if let Some(confirmed) = waiting.map(Peer::confirmed_interest).min() {
            self.topics.mark_unconfirmed(confirmed);
        }
    }
}

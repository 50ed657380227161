//! Writes follow reads: an atomic command sees every write that its caller's node had applied.
//!
//! A third node's write may reach the caller before it reaches the leader. So each request names the
//! origins that the caller has applied further than the leader is known to have. The leader executes
//! the command once it has applied them too, and fetches them from the caller instead of waiting for
//! their authors, which may be slow or dead. They are not [fenced](super::causality), because that
//! would make every follower wait for them and save them.
//!
//! A link is ordered, so a request names only what has changed since the previous one on that link.
//! The leader remembers what it still lacks of those, also if it did not execute that request.

use headcount_cluster::Origin;

use crate::format::atomic::Dot;
use crate::format::wire::WireVector;
use crate::protocol::State;

impl State {
    /// The writes to name in a request that is sent to the leader now. Each of the two nodes' own
    /// writes, and those of the leader's term, are ordered by other means.
    pub(crate) fn take_observed_writes(&mut self, leader: Origin) -> WireVector {
        let (me, term) = (self.origin(), self.leader_term_of(leader));
        let Some(peer) = self.peers.get_mut(leader).filter(|it| it.is_established()) else {
            return WireVector::new();
        };
        let origins = &self.replica.origins;
        let is_news = |&(origin, seq): &(Origin, u64)| {
            origin != me
                && Some(origin) != term
                && !peer.has(Dot { origin, seq })
                && peer.link.observed.sent.get(&origin) < Some(&seq)
        };
        let applied = origins.written().map(|(_, it)| (it.origin, it.applied));
        let observed: WireVector = applied.filter(is_news).collect();
        let sent = &mut peer.link.observed.sent;
        let known_origins = sent.len();
        sent.extend(observed.iter().copied());
        if sent.len() > known_origins {
            sent.retain(|origin, _| origins.find(*origin).is_some());
        }
        observed
    }

    /// Handles the writes that a caller's request names, whatever becomes of that request. Returns
    /// what this node must apply before it executes it.
    pub(crate) fn receive_observed_writes(
        &mut self,
        caller: Origin,
        observed: WireVector,
    ) -> WireVector {
        let Some(peer) = self.peers.get_mut(caller) else {
            return WireVector::new();
        };
        let is_missing = |origin, seq| self.replica.origins.applied(origin) < seq;
        let missing = &mut peer.link.observed.missing;
        missing.retain(|origin, seq| is_missing(*origin, *seq));
        missing.extend((observed.into_iter()).filter(|(origin, seq)| is_missing(*origin, *seq)));
        let missing: WireVector = missing
            .iter()
            .map(|(origin, seq)| (*origin, *seq))
            .collect();
        self.record_needed(&missing, caller);
        missing
    }
}

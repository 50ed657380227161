//! Interest: the exchange of subscriber counts, so that a message goes only to the peers that need it.

use headcount_cluster::primitives::codec::{self, CodecError};
use headcount_cluster::{Origin, WallMs};

use super::PubSub;
use crate::collections::borrowed_bytes::Raw;
use crate::format::subscription_kind::SubscriptionKind;
use crate::format::wire::{Frame, SubscriberCount};
use crate::protocol::peers::outbox::PeerOutbox;
use crate::protocol::peers::{Peer, Peers};
use crate::pubsub::direct;
use crate::types::error::Result;

impl PubSub {
    pub(crate) fn interest_version(&self) -> u64 {
        self.topics.interest_version()
    }

    /// The version that peers must acknowledge for these names, unless subscriptions have waited for
    /// all of them.
    pub(crate) fn pending_version<'a>(
        &self,
        kind: SubscriptionKind,
        names: impl Iterator<Item = &'a [u8]>,
    ) -> Option<u64> {
        names
            .filter_map(|name| self.topics.pending_version(kind, name))
            .max()
    }

    /// Records that subscriptions have stopped waiting, so that a later confirmation is a gap.
    pub(crate) fn end_wait<'a>(
        &mut self,
        peers: &Peers,
        kind: SubscriptionKind,
        names: impl Iterator<Item = &'a [u8]>,
        now: WallMs,
    ) {
        let known = peers.values().filter(|peer| peer.interest_acked.is_some());
        let confirmed = known.map(Peer::confirmed_interest).min();
        for name in names {
            self.topics
                .end_wait(kind, name, confirmed.unwrap_or(u64::MAX), now);
        }
    }

    /// Records that a subscriber has not waited for the peers, or could not know them all. It gets a gap
    /// if one of them publishes on the name before it learns of it.
    pub(crate) fn skip_wait(&mut self, kind: SubscriptionKind, name: &[u8], now: WallMs) {
        self.topics.skip_wait(kind, name, now);
    }

    pub(super) fn forget_unawaited(&mut self, peers: &Peers) {
        if self.is_ready {
            let acked = peers.values().filter_map(|peer| peer.interest_acked);
            (self.topics).forget_unawaited(|| acked.min().unwrap_or(u64::MAX));
        }
    }

    /// Queues all local subscriptions for a new link.
    pub(crate) fn send_all_interest(&self, outbox: &mut PeerOutbox) {
        outbox.enqueue_all_interest(self.direct.local_topics(), self.interest_version());
    }

    /// Sends the current local subscriber count of a name to every peer.
    pub(super) fn interest_changed(
        &mut self,
        peers: &mut Peers,
        kind: SubscriptionKind,
        name: &[u8],
    ) {
        match self.topics.subscribers(kind, name) {
            // Nobody waits for the end of a subscription, so it has no version to acknowledge.
            0 => peers.queue_interest(|outbox| {
                outbox.enqueue_interest(kind, name, 0, 0);
            }),
            count => self.broadcast_interest(peers, kind, name, count),
        }
    }

    /// Sends the given subscriber count of a name to every linked peer.
    pub(super) fn broadcast_interest(
        &mut self,
        peers: &mut Peers,
        kind: SubscriptionKind,
        name: &[u8],
        count: u32,
    ) {
        let version = self.topics.next_interest_version();
        peers.queue_interest(|outbox| {
            outbox.enqueue_interest(kind, name, count, version);
        });
    }

    /// Sends this node's position to every linked peer, followed by a new interest version.
    pub(crate) fn announce_writes(&mut self, peers: &mut Peers) -> u64 {
        let version = self.topics.next_interest_version();
        peers.values_mut().for_each(Peer::announce_position);
        peers.queue_for_each(Peer::is_linked, |it| it.enqueue_interest_version(version));
        version
    }

    pub(crate) fn handle_interest(
        &mut self,
        peers: &mut Peers,
        from: Origin,
        version: u64,
        reset: bool,
        count: u64,
        mut tail: &[u8],
    ) -> Result<(), CodecError> {
        let Some(peer) = peers.get_mut(from) else {
            return Ok(());
        };
        if reset {
            // The old set stays until the new one is complete, or messages would be lost.
            self.interest.begin_set(from);
            peer.link.partial_receivers = Some(Vec::new());
        }
        for _ in 0..count {
            let SubscriberCount {
                kind,
                name: Raw(name),
                count,
            } = codec::decode_next(&mut tail)?;
            if kind != SubscriptionKind::Topic || !direct::is_direct(name) {
                self.interest.set(from, kind, name, count);
            } else if let Some(receivers) = &mut peer.link.partial_receivers {
                receivers.push((name.into(), count > 0));
            } else {
                self.direct.set_receiver(&peer.member, name, count > 0);
            }
        }
        // Only the last frame of a set has a version, unless the peer has never subscribed.
        let is_complete = version > 0 || count == 0;
        peer.link.has_interest |= is_complete;
        if let Some(receivers) = peer.link.partial_receivers.take_if(|_| is_complete) {
            self.interest.end_set(from);
            self.direct.forget(from);
            for (name, is_received) in receivers {
                self.direct.set_receiver(&peer.member, &name, is_received);
            }
        }
        if is_complete {
            peer.announce_position();
            peers.send(from, &Frame::InterestApplied { version });
        }
        Ok(())
    }

    pub(super) fn forget_interest(&mut self, peer: Origin) {
        self.direct.forget(peer);
        self.interest.forget(peer);
    }
}

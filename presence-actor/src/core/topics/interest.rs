//! Interest: the exchange of subscriber counts, so that a message goes only to the peers that need it.

use headcount_cluster::Origin;
use headcount_cluster::codec::{self, CodecError};

use super::PubSub;
use crate::borrowed_bytes::Raw;
use crate::core::peers::{Peer, Peers};
use crate::error::Result;
use crate::outbox::PeerOutbox;
use crate::pubsub::direct;
use crate::pubsub::interest::SubscriptionKind;
use crate::stats::Stats;
use crate::wire::{Frame, SubscriberCount};

impl PubSub {
    pub(crate) fn interest_version(&self) -> u64 {
        self.interest_version
    }

    /// Queues all local subscriptions for a new link.
    pub(crate) fn send_all_interest(&self, outbox: &mut PeerOutbox) {
        let names = self.topics.names().chain(
            self.direct
                .local_topics()
                .map(|topic| (SubscriptionKind::Topic, topic, 1)),
        );
        outbox.enqueue_all_interest(names, self.interest_version);
    }

    pub(crate) fn reset_link(&mut self, peer: Origin) {
        self.direct.record_loss(peer);
        self.interest.forget(peer);
    }

    /// Forgets a peer that is Gone.
    pub(crate) fn forget_peer(&mut self, stats: &mut Stats, peer: Origin) {
        self.direct.record_loss(peer);
        self.direct.forget(peer);
        self.interest.forget(peer);
        self.drop_buffered(stats, peer);
    }

    /// Sends the current local subscriber count of a name to every peer.
    pub(super) fn interest_changed(
        &mut self,
        peers: &mut Peers,
        kind: SubscriptionKind,
        name: &[u8],
    ) {
        self.broadcast_interest(peers, kind, name, self.topics.subscribers(kind, name));
    }

    /// Sends the given subscriber count of a name to every linked peer.
    pub(super) fn broadcast_interest(
        &mut self,
        peers: &mut Peers,
        kind: SubscriptionKind,
        name: &[u8],
        count: u32,
    ) {
        self.interest_version += 1;
        let version = self.interest_version;
        peers.queue_for_each(Peer::is_linked, |outbox| {
            outbox.enqueue_interest(kind, name, count, version);
        });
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
        if reset {
            self.direct.forget(from);
            self.interest.forget(from);
        }
        let Some(peer) = peers.get_mut(from) else {
            return Ok(());
        };
        for _ in 0..count {
            let SubscriberCount {
                kind,
                name: Raw(name),
                count,
            } = codec::decode_next(&mut tail)?;
            match kind {
                SubscriptionKind::Topic if direct::is_direct(name) => {
                    self.direct.set_receiver(&peer.member, name, count > 0);
                }
                SubscriptionKind::Topic | SubscriptionKind::Pattern => {
                    self.interest.set(from, kind, name, count);
                }
            }
        }
        peers.send(from, &Frame::InterestApplied { version });
        Ok(())
    }
}

//! Peer interest: the topics and patterns to which peers subscribe.

use headcount_cluster::Origin;
use smallvec::{Array, SmallVec};

use super::topic_map::TopicMap;
use crate::collections::blob::Blob;
use crate::format::subscription_kind::SubscriptionKind;

/// The interest of all peers.
#[derive(Debug)]
pub(crate) struct PeerInterest {
    /// How many subscribers each peer has, by name and sorted by peer.
    peers: TopicMap<SmallVec<[(Origin, u32); 1]>>,
}

impl PeerInterest {
    /// Creates an empty table that hashes names with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            peers: TopicMap::new(seed),
        }
    }

    /// Records a peer's subscriber count.
    pub(crate) fn set(
        &mut self,
        peer: Origin,
        kind: SubscriptionKind,
        name: &[u8],
        subscribers: u32,
    ) {
        if subscribers > 0 {
            let peers = self.peers.get_or_insert_with(kind, name, SmallVec::new);
            *count_of(peers, peer) = subscribers;
        } else if let Some(peers) = self.peers.get_mut(kind, name) {
            peers.retain(|(known, _)| *known != peer);
            if peers.is_empty() {
                self.peers.remove(kind, name);
            }
        }
    }

    /// Forgets a peer.
    pub(crate) fn forget(&mut self, peer: Origin) {
        self.peers.retain(|peers| {
            peers.retain(|(known, _)| *known != peer);
            !peers.is_empty()
        });
    }

    /// The peers subscribed to a topic, each with its number of matching subscriptions.
    pub(crate) fn subscribed_peers(&self, topic: &[u8]) -> SmallVec<[(Origin, u32); 8]> {
        let exact = self.peers.get(SubscriptionKind::Topic, topic);
        let mut subscribed = SmallVec::from_slice(exact.map_or(&[], SmallVec::as_slice));
        for (peer, subscribers) in self.peers.matching(topic).flatten() {
            *count_of(&mut subscribed, *peer) += subscribers;
        }
        subscribed
    }

    /// How many subscribers the selected peers have to exactly this topic.
    pub(crate) fn subscribers(&self, topic: &[u8], is_selected: impl Fn(Origin) -> bool) -> usize {
        self.peers
            .get(SubscriptionKind::Topic, topic)
            .into_iter()
            .flatten()
            .filter(|(peer, _)| is_selected(*peer))
            .map(|(_, count)| *count as usize)
            .sum()
    }

    /// Topics and patterns that one of the selected peers is subscribed to.
    pub(crate) fn names(
        &self,
        is_selected: impl Fn(Origin) -> bool,
    ) -> impl Iterator<Item = (SubscriptionKind, &Blob)> {
        self.peers
            .iter()
            .filter(move |(.., peers)| peers.iter().any(|(peer, _)| is_selected(*peer)))
            .map(|(kind, name, _)| (kind, name))
    }

    /// Whether no peer has any subscription.
    pub(crate) fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }
}

/// A peer's count in a sorted list. It is added as zero if it is missing.
fn count_of<A: Array<Item = (Origin, u32)>>(peers: &mut SmallVec<A>, peer: Origin) -> &mut u32 {
    let index = peers.partition_point(|(known, _)| *known < peer);
    if peers.get(index).is_none_or(|(known, _)| *known != peer) {
        peers.insert(index, (peer, 0));
    }
    &mut peers[index].1
}

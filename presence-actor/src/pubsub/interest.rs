//! Peer interest: the topics and patterns to which peers subscribe.

use std::collections::BTreeMap;

use headcount_cluster::Origin;

use super::topic_map::TopicMap;
use crate::blob::Blob;

/// Whether a subscription is to a topic or a pattern. The discriminant is part of the wire format.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub enum SubscriptionKind {
    /// One topic, by its name.
    Topic,
    /// All topics that match a glob.
    Pattern,
}

/// The interest of all peers.
#[derive(Debug)]
pub(crate) struct PeerInterest {
    /// How many subscribers each peer has, by name.
    peers: TopicMap<BTreeMap<Origin, u32>>,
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
            self.peers
                .get_or_insert_with(kind, name, BTreeMap::new)
                .insert(peer, subscribers);
        } else if let Some(peers) = self.peers.get_mut(kind, name) {
            peers.remove(&peer);
            if peers.is_empty() {
                self.peers.remove(kind, name);
            }
        }
    }

    /// Forgets a peer.
    pub(crate) fn forget(&mut self, peer: Origin) {
        self.peers.retain(|peers| {
            peers.remove(&peer);
            !peers.is_empty()
        });
    }

    /// The peers subscribed to a topic, each with its number of matching subscriptions.
    pub(crate) fn subscribed_peers(&self, topic: &[u8]) -> BTreeMap<Origin, u32> {
        let mut subscribed = self
            .peers
            .get(SubscriptionKind::Topic, topic)
            .cloned()
            .unwrap_or_default();
        for (peer, subscribers) in self.peers.matching(topic).flatten() {
            *subscribed.entry(*peer).or_default() += subscribers;
        }
        subscribed
    }

    /// How many subscribers the selected peers have to exactly this topic.
    pub(crate) fn subscribers(&self, topic: &[u8], is_selected: impl Fn(Origin) -> bool) -> usize {
        self.peers
            .get(SubscriptionKind::Topic, topic)
            .into_iter()
            .flatten()
            .filter(|(peer, _)| is_selected(**peer))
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
            .filter(move |(.., peers)| peers.keys().any(|peer| is_selected(*peer)))
            .map(|(kind, name, _)| (kind, name))
    }

    /// Whether no peer has any subscription.
    pub(crate) fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }
}

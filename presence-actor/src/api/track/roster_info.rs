//! The info of rosters in a cluster: one shared field for each, which is listed while its roster is occupied.
//!
//! The last session to leave does not remove it, because a player may be joining on another node. It is
//! *obsolete* once no session can return. A login removes it then, so that a new roster inherits nothing.

use std::time::Duration;

use bytes::Bytes;

use super::queries::{occupied_topics, query};
use crate::api::handle::ClusterPresence;
use crate::format::dot::{Owner, Tag};
use crate::protocol::State;
use crate::replica::presences::TopicListing;
use crate::replica::presences::keys::topic_key;
use crate::types::error::{Error, Result};
use crate::types::reserved_keys::ROSTER_INFO_KEY;

#[doc(hidden)] // for rosters
#[allow(clippy::missing_errors_doc)]
impl ClusterPresence {
    /// Replaces the info of a roster that has a session.
    pub async fn set_roster_info(&self, topic: &[u8], info: &[u8]) -> Result<()> {
        if self.count_players(topic).await? == 0 {
            return Err(Error::EmptyRoster);
        }
        self.write(|state, _, now| {
            (state.replica).hset(Owner::SHARED, ROSTER_INFO_KEY, &[topic, info], now)
        })
        .map(drop)
    }

    /// `None` for an empty topic.
    pub async fn listing(&self, topic: &[u8]) -> Result<Option<TopicListing>> {
        query(self.shared(), |it| it.listing(topic)).await
    }

    /// Up to `size` occupied topics with a prefix, in byte order.
    pub async fn listings(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
        size: usize,
    ) -> Result<Vec<(Bytes, TopicListing)>> {
        query(self.shared(), |_| ()).await?;
        occupied_topics(self.shared(), prefix, after, size)
    }

    /// Whether a roster has info that is obsolete.
    pub fn has_obsolete_info(&self, topic: &[u8]) -> bool {
        self.read(|state, _| is_obsolete(state, topic))
    }

    /// Removes it, if so.
    pub fn remove_obsolete_info(&self, topic: &[u8]) {
        if self.has_obsolete_info(topic) {
            self.write(|state, _, now| {
                if is_obsolete(state, topic) {
                    drop(state.replica.hdel(ROSTER_INFO_KEY, &[topic], now));
                }
            });
        }
    }

    /// Whether any roster has info.
    pub fn has_roster_info(&self) -> bool {
        self.read(|state, now| state.hlen(ROSTER_INFO_KEY, now).is_ok_and(|it| it > 0))
    }

    /// How long ago a node was last lost, or has left.
    pub fn since_last_loss(&self) -> Option<Duration> {
        self.read(|state, now| Some(Duration::from_millis(now.since_ms(state.last_loss()?))))
    }
}

fn is_obsolete(state: &State, topic: &[u8]) -> bool {
    let can_return = |tag: &Tag| {
        let mut unreachable = state.peers.unreachable_origins();
        state.origins.is_visible(tag)
            || unreachable.any(|it| it.0 == state.origins.name(tag.origin))
    };
    // A lookup would miss a topic whose sessions are all hidden.
    let sessions = || state.keyspace.keys.get(&topic_key(topic))?.hash();
    state.stored_field(ROSTER_INFO_KEY, topic).is_some()
        && sessions().is_none_or(|it| {
            !it.registers
                .iter()
                .any(|(_, it)| it.tags().any(|tag| can_return(&tag)))
        })
}

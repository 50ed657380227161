//! The info of rosters in a cluster: one shared field for each, which is listed while its roster is occupied.
//!
//! The last session to leave does not remove it, because a player may be joining on another node. It is
//! *obsolete* once no session can return. A login removes it then, so that a new roster inherits nothing.

use bytes::Bytes;

use super::queries::{occupied_topics, query};
use crate::api::handle::ClusterPresence;
use crate::collections::blob::Blob;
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

    /// Returns a roster's stored info. If it has none, but has a session of this node, `copy` is stored again.
    pub fn repair_roster_info(&self, topic: &[u8], copy: Option<Blob>) -> Option<Blob> {
        self.write(|state, _, now| {
            let origins = &state.origins;
            let register = state.stored_field(ROSTER_INFO_KEY, topic);
            let stored = register.and_then(|it| it.winner(origins, |tag| origins.is_visible(tag)));
            stored.map(|(_, info, _)| info.clone()).or_else(|| {
                let is_own = |tag: &Tag| state.origins.name(tag.origin) == state.origin();
                let info = copy.filter(|_| has_session(state, topic, is_own))?;
                // It fails only on a node that has stopped.
                drop(state.replica.beyond_memory_limit(|replica| {
                    replica.hset(Owner::SHARED, ROSTER_INFO_KEY, &[topic, &info], now)
                }));
                Some(info)
            })
        })
    }
}

fn is_obsolete(state: &State, topic: &[u8]) -> bool {
    let can_return = |tag: &Tag| {
        let mut unreachable = state.peers.unreachable_origins();
        state.origins.is_visible(tag)
            || unreachable.any(|it| it.0 == state.origins.name(tag.origin))
    };
    state.stored_field(ROSTER_INFO_KEY, topic).is_some() && !has_session(state, topic, can_return)
}

/// Whether any stored session matches, visible or not.
fn has_session(state: &State, topic: &[u8], matches: impl Fn(&Tag) -> bool) -> bool {
    // A lookup would miss a topic whose sessions are all hidden.
    let sessions = (state.keyspace.keys.get(&topic_key(topic))).and_then(|it| it.hash());
    sessions
        .is_some_and(|it| (it.registers.iter()).any(|(_, it)| it.tags().any(|tag| matches(&tag))))
}

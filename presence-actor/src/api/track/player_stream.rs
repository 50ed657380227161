//! Streams of a topic's players, all or some, on which the typed rosters are built.

use std::collections::BTreeSet;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use super::copies::Source;
use super::feed::Reader;
use super::follower::Follower;
use super::player_changes::PlayerChanges;
use super::sessions::TopicSessions;
use crate::api::handle::ClusterPresence;
use crate::collections::blob::Blob;
use crate::replica::presences::Present;
use crate::replica::presences::keys::topic_key;
use crate::types::error::Result;

/// Where this process can read a topic: in its replica, or in a copy of another backend's data.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub struct LocalTopic {
    pub presence: ClusterPresence,
    pub topic: Bytes,
    pub source: Source,
}

impl LocalTopic {
    /// A player's sessions, once a query has built the presence index.
    pub fn sessions_of(&self, player: &[u8]) -> Vec<Present> {
        self.presence.read(|state, now| {
            let queries = state.presence_queries(now).ok().flatten();
            queries.map_or_else(Vec::new, |it| it.sessions_of(&self.topic, player))
        })
    }
}

/// All players of a topic. It shares its work with the topic's streams of diffs.
#[allow(missing_debug_implementations)] // its wrapper has one
pub struct AllPlayers {
    reader: Reader<TopicSessions>,
    count: usize,
    _source: Source,
}

/// The followed players of a topic.
#[allow(missing_debug_implementations)] // its wrapper has one
pub struct FollowedPlayers {
    follower: Follower,
    /// The players who were listed when they were removed, and have not been reported as gone.
    unfollowed: BTreeSet<Bytes>,
    count: usize,
}

// A roster's `Updates` and `Follower` document the methods.
#[allow(missing_docs, clippy::missing_errors_doc)]
impl AllPlayers {
    pub fn open(local: LocalTopic) -> Result<Self> {
        let hash_key = topic_key(&local.topic);
        Ok(Self {
            reader: Reader::open(local.presence.shared(), hash_key[..].into())?,
            count: 0,
            _source: local.source,
        })
    }

    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<PlayerChanges>> {
        (self.reader)
            .poll_with(context.waker(), TopicSessions::player_changes)
            .map(|changes| Some(changes?.counted(&mut self.count)))
    }
}

#[allow(missing_docs, clippy::missing_errors_doc)]
impl FollowedPlayers {
    pub async fn open(local: LocalTopic, keys: &[Blob]) -> Result<Self> {
        Ok(Self {
            follower: Follower::open(&local, keys, 0).await?,
            unfollowed: BTreeSet::new(),
            count: 0,
        })
    }

    pub fn add(&mut self, key: &[u8]) -> Result<()> {
        self.follower.add(key.into())
    }

    pub fn remove(&mut self, key: &[u8]) {
        if self.follower.remove(key.into()) {
            self.unfollowed.insert(Bytes::copy_from_slice(key));
        }
    }

    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<PlayerChanges>> {
        ready!(self.follower.poll_added(context.waker()));
        let mut changes = match self.follower.poll_next(context.waker()) {
            Poll::Ready(Some(changes)) => changes,
            _ if !self.unfollowed.is_empty() => PlayerChanges::default(),
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Pending => return Poll::Pending,
        };
        // A player who is followed again has stayed in the reader's list.
        changes.arrived.retain(|key| !self.unfollowed.remove(key));
        changes.gone.extend(std::mem::take(&mut self.unfollowed));
        changes.gone.sort();
        Poll::Ready(Some(changes.counted(&mut self.count)))
    }
}

//! A topic in this process, and the stream of all its players, on which the typed rosters are built.

use std::task::{Context, Poll};

use bytes::Bytes;

use super::copies::Source;
use super::feed::Reader;
use super::player_changes::PlayerChanges;
use super::players::TopicPlayers;
use crate::api::handle::ClusterPresence;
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

/// All players of a topic.
#[allow(missing_debug_implementations)] // its wrapper has one
pub struct AllPlayers {
    reader: Reader<TopicPlayers>,
    count: usize,
    _source: Source,
}

// A roster's `Updates` documents the methods.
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
            .poll_next(context.waker())
            .map(|changes| Some(changes?.counted(&mut self.count)))
    }
}

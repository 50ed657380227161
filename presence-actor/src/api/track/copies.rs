//! Copies of another backend's data in a local replica, whose queries and streams then serve it.
//!
//! As in a cluster, a copy's connected sessions are ephemeral entries, and those that are away are
//! shared.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;

use super::field_watch::LocalHash;
use super::player_stream::LocalTopic;
use crate::collections::blob::Blob;
use crate::format::dot::Owner;
use crate::replica::presences::keys::{parse_field, session_field, topic_key};
use crate::replica::presences::{Present, StoredRef};

/// What keeps a copy up to date, until it is dropped.
pub type Source = Option<Arc<dyn CopySource>>;

/// The owner of a copy, which may have only the players who are followed. No lock of the copy is held
/// during these calls.
pub trait CopySource: fmt::Debug + Send + Sync {
    /// Each of these players has one more follower.
    fn follow(&self, _players: &[Blob]) {}

    /// Ready once the copy has a followed player, or has failed to read them.
    fn poll_read(&self, _player: &Blob, _waker: &Waker) -> Poll<()> {
        Poll::Ready(())
    }

    /// Each has one fewer.
    fn unfollow(&self, _players: &[Blob]) {}
}

/// The writes fail only after the copy has been closed, and are then not needed.
impl LocalTopic {
    /// Replaces a player's sessions in one step. The presence index must have been built.
    pub fn replace_sessions(&self, player: &[u8], sessions: &[Present]) {
        let key = topic_key(&self.topic);
        self.presence.write(|state, _, now| {
            let queries = state.presence_queries(now).ok().flatten();
            let old = queries.map(|it| it.sessions_of(&self.topic, player));
            let old = old.into_iter().flatten();
            let mut old: BTreeMap<StoredRef, Present> =
                old.map(|it| (it.reference.stored(), it)).collect();
            for new in sessions {
                let is_same = |it: Present| it.is_away == new.is_away && it.meta == new.meta;
                if !old.remove(&new.reference.stored()).is_some_and(is_same) {
                    let owner = if new.is_away {
                        Owner::SHARED
                    } else {
                        Owner::NODE
                    };
                    let field = session_field(new.reference.stored(), player);
                    drop(state.replica.hset(owner, &key, &[&field, &new.meta], now));
                }
            }
            for reference in old.into_keys() {
                drop((state.replica).hdel(&key, &[&session_field(reference, player)], now));
            }
        });
    }

    /// The player of each session.
    pub fn players(&self) -> Vec<Bytes> {
        let fields = LocalHash::from(self.clone()).fields().into_iter();
        let player = |field: Bytes| Some(field.slice_ref(parse_field(&field)?.1));
        fields.filter_map(player).collect()
    }

    /// The number of players, once the presence index has been built.
    pub fn player_count(&self) -> usize {
        self.presence.read(|state, now| {
            let queries = state.presence_queries(now).ok().flatten();
            queries.map_or(0, |it| it.occupancy(&self.topic).players)
        })
    }
}

impl LocalHash {
    /// Writes or removes a field.
    pub fn replace_field(&self, field: &[u8], value: Option<&[u8]>) {
        self.presence.write(|state, _, now| {
            drop(match value {
                Some(value) => (state.replica).hset(Owner::SHARED, &self.key, &[field, value], now),
                None => state.replica.hdel(&self.key, &[field], now),
            });
        });
    }

    /// The names of all fields.
    pub fn fields(&self) -> Vec<Bytes> {
        let all = (self.presence).read(|state, now| state.hgetall(&self.key, now));
        all.into_iter().flatten().map(|(field, _)| field).collect()
    }

    /// Removes the hash.
    pub fn clear(&self) {
        (self.presence).write(|state, _, now| drop(state.replica.del(&[&self.key], now)));
    }
}

//! Offline marks: a shared entry for each player whose absence has not been handled yet.
//!
//! A mark is written just before its session, so a node with the session has the mark, and a crash
//! need write nothing. A player has one mark, and each write gives it a new value. A removal takes only
//! the value that it has observed, so it spares the mark of a concurrent login.

use bytes::Bytes;
use headcount_cluster::WallMs;

use super::{AllPlayers, Tracked};
use crate::api::handle::ClusterPresence;
use crate::format::dot::Owner;
use crate::replica::Replica;
use crate::replica::presences::PresenceRef;
use crate::replica::presences::keys::{mark_field, marks_key, topic_key};
use crate::types::args::Arg;
use crate::types::error::Result;

/// Returns whether the player had no mark.
pub(super) fn write(
    replica: &mut Replica,
    topic: &[u8],
    player: &[u8],
    now: WallMs,
) -> Result<bool> {
    let value = PresenceRef::new(replica.origin(), replica.last_seq() + 1).digits();
    let added = replica.hset(
        Owner::SHARED,
        &marks_key(topic),
        &[&mark_field(player), &value],
        now,
    )?;
    Ok(added > 0)
}

pub(super) fn remove(
    replica: &mut Replica,
    topic: &[u8],
    player: &[u8],
    now: WallMs,
) -> Result<()> {
    replica
        .hdel(&marks_key(topic), &[&mark_field(player)], now)
        .map(drop)
}

#[doc(hidden)] // for rosters
#[allow(clippy::missing_errors_doc)]
impl ClusterPresence {
    /// Like [`track`](crate::Tracking::track), and also marks the player.
    pub async fn track_and_mark(
        &self,
        topic: impl Arg,
        key: impl Arg,
        meta: impl Arg,
    ) -> Result<Tracked> {
        let hash_key = topic_key(&topic.arg_bytes());
        Tracked::start(
            self.clone(),
            hash_key,
            &key.arg_bytes(),
            &meta.arg_bytes(),
            true,
        )
        .await
    }

    /// Streams a topic's marks, each as the metadata of its player's only session.
    pub fn watch_marks(&self, topic: &[u8]) -> Result<AllPlayers> {
        AllPlayers::of_hash(self, &marks_key(topic), None)
    }

    /// Marks a player who has no mark.
    pub fn restore_mark(&self, topic: &[u8], player: &[u8]) -> Result<()> {
        self.write(|state, _, now| {
            if !state
                .replica
                .hexists(&marks_key(topic), &mark_field(player), now)?
            {
                write(&mut state.replica, topic, player, now)?;
            }
            Ok(())
        })
    }

    /// Removes a player's mark, unless it has another value by now.
    pub fn remove_mark(&self, topic: &[u8], player: &[u8], value: &Bytes) -> Result<()> {
        self.write(|state, _, now| {
            let current = state
                .replica
                .hget(&marks_key(topic), &mark_field(player), now)?;
            if current.as_ref() == Some(value) {
                remove(&mut state.replica, topic, player, now)?;
            }
            Ok(())
        })
    }

    /// Whether a player that this node does not list is probably offline.
    pub fn can_judge_absence(&self) -> bool {
        self.read(|state, _| state.ready().is_some() && !state.peers.is_outnumbered())
    }
}

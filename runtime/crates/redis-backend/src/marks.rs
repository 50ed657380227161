//! Offline marks on Redis, in the layout that a cluster uses.
//!
//! `lua/admit.lua` writes a mark with its session. Unlike in a cluster, the session's end does not
//! write it again, because no partition can hide that session from the handler.

use bytes::Bytes;
use headcount_presence::api::presence::Result;
use headcount_presence::api::track::AllPlayers;
use headcount_presence::internal::{mark_field, marks_key};

use crate::presence::RedisPresence;
use crate::topics::topic_mirror::TopicMirror;

/// The value of a mark that the handler has written. It needs no unique one, because that handler
/// also sees whether the player returns.
const RESTORED: &[u8] = b"0";

/// Like the methods of `ClusterPresence`. The writes happen in the background, so that a burst of
/// them shares its round trips, and later calls wait for them.
#[doc(hidden)] // for rosters
#[allow(clippy::missing_errors_doc, missing_docs)]
impl RedisPresence {
    pub async fn watch_marks(&self, topic: &[u8]) -> Result<AllPlayers> {
        self.await_earlier_writes().await?;
        AllPlayers::open(TopicMirror::current_copy(self.backend(), marks_key(topic)).await?)
    }

    pub fn restore_mark(&self, topic: &[u8], player: &[u8]) -> Result<()> {
        self.replace_mark(topic, player, b"", RESTORED)
    }

    pub fn remove_mark(&self, topic: &[u8], player: &[u8], value: &Bytes) -> Result<()> {
        self.replace_mark(topic, player, value, b"")
    }

    fn replace_mark(&self, topic: &[u8], player: &[u8], old: &[u8], new: &[u8]) -> Result<()> {
        let backend = self.backend();
        backend.check_open()?;
        let call = backend.key_script(&backend.scripts.mark, "", &marks_key(topic));
        backend.write_in_background(call.arg(mark_field(player)).arg(old).arg(new));
        Ok(())
    }
}

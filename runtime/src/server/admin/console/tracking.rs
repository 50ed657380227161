//! `TRACK` and `UNTRACK`. A console has no lasting connection, so its node owns the sessions.

use bytes::Bytes;
use headcount_presence::internal::client_presence_location;
use headcount_presence::{ClusterPresence, Error, Presence as _};

#[cfg(feature = "redis")]
use crate::backend::redis::RedisNode;

/// A change of the session that a topic, a key and an id name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrackCommand {
    topic: Bytes,
    key: Bytes,
    id: Bytes,
    /// `None` removes it.
    meta: Option<Bytes>,
}

impl TrackCommand {
    pub(super) fn parse(
        topic_and_key: &[Bytes],
        meta: Option<&Bytes>,
        options: &[Bytes],
    ) -> Result<Self, Error> {
        let id = match options {
            [] => Bytes::new(),
            [option, id] if option.eq_ignore_ascii_case(b"id") => id.clone(),
            _ => return Err(Error::Syntax),
        };
        Ok(Self {
            topic: topic_and_key[0].clone(),
            key: topic_and_key[1].clone(),
            id,
            meta: meta.cloned(),
        })
    }

    /// Writes the topic's hash, as the Redis port does. Returns whether it has added or removed a session.
    pub(super) async fn execute_in_cluster(self, presence: ClusterPresence) -> Result<bool, Error> {
        let (key, field) = client_presence_location(&self.topic, &self.key, &self.id);
        Ok(match self.meta {
            Some(meta) => presence.owned().hset(key, field, meta).await?,
            None => presence.hdel(key, field).await? > 0,
        })
    }

    /// On Redis, a session needs a guard, which the node keeps.
    #[cfg(feature = "redis")]
    pub(super) async fn execute_on_redis(self, node: &RedisNode) -> Result<bool, Error> {
        use headcount_presence::Tracked;
        use tokio::sync::SetOnce;

        let mut sessions = node.console_sessions.lock().await;
        let name = [self.topic.clone(), self.key.clone(), self.id];
        let is_kicked = |it: &Tracked| it.eviction().is_some_and(SetOnce::initialized);
        if sessions.get(&name).is_some_and(is_kicked) {
            sessions.remove(&name);
        }
        let Some(meta) = self.meta else {
            return match sessions.remove(&name) {
                Some(session) => session.end().await.map(|()| true),
                None => Ok(false),
            };
        };
        if let Some(session) = sessions.get(&name) {
            return session.update(meta).await.map(|()| false);
        }
        let session = node.presence().track(self.topic, self.key, meta).await?;
        sessions.insert(name, session);
        Ok(true)
    }
}

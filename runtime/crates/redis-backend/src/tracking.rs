//! Presence tracking on Redis, in the layout that a cluster uses: a hash for each topic.
//!
//! A tracked session is an ephemeral field, owned by a session of its own. It is therefore removed,
//! swept and restored like any other. Redis keeps no index, so a query reads the whole topic.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::Origin;
use headcount_cluster::platform::executor;
use headcount_presence::api::presence::Result;
use headcount_presence::api::track::TrackedEntry;
use headcount_presence::internal::{presences_from_fields, session_field, topic_key};
use headcount_presence::{
    Arg, Error, Presence as _, PresenceCount, PresenceDiffs, PresencePage, PresenceRef, Presences,
    Present, Tracked,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::presence::RedisPresence;
use crate::connections::command_connection::ReconnectBackoff;
use crate::topics::topic_mirror::TopicMirror;
#[cfg(doc)]
use headcount_presence::Tracking;

/// The methods of [`Tracking`] that concern one topic. They can also fail with [`Error::Backend`].
/// Each query reads all of the topic's sessions from Redis.
#[allow(clippy::missing_errors_doc)] // those of `Tracking`
impl RedisPresence {
    /// Like [`Tracking::track`]. Dropping the guard removes the session in the background. After a
    /// crash, it is removed when the node's lease has expired.
    pub async fn track(&self, topic: impl Arg, key: impl Arg, meta: impl Arg) -> Result<Tracked> {
        let (backend, session) = (self.backend(), self.session());
        let hash_key = topic_key(&topic.arg_bytes());
        backend.limits.check_topic_key(&hash_key)?;
        let reference = PresenceRef::new(Origin(backend.id), session.scope.handle_id);
        let writer = Arc::new(MetaWriter {
            session,
            hash_key,
            field: session_field(reference, &key.arg_bytes()),
            meta: Mutex::new(Bytes::copy_from_slice(&meta.arg_bytes())),
            turn: tokio::sync::Mutex::default(),
            is_changed: Notify::new(),
        });
        writer.write().await?;
        let entry = RedisEntry {
            writer,
            background: OnceLock::new(),
            _handle: self.clone(),
        };
        Ok(Tracked::from_entry(reference, entry))
    }

    /// Like [`Tracking::presences`].
    pub async fn presences(&self, topic: impl Arg) -> Result<Presences> {
        let hash_key = topic_key(&topic.arg_bytes());
        Ok(presences_from_fields(&self.hgetall(hash_key).await?))
    }

    /// Like [`Tracking::watch_presences`]. While Redis is unreachable the stream is silent, and then
    /// reports what has changed.
    pub async fn watch_presences(&self, topic: impl Arg) -> Result<PresenceDiffs> {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        TopicMirror::watch(self.backend(), topic).await
    }

    /// Like [`Tracking::presence_count`].
    pub async fn presence_count(&self, topic: impl Arg) -> Result<PresenceCount> {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        let list = self.presences(&topic).await?;
        Ok(PresenceCount::of_list(topic, &list))
    }

    /// Like [`Tracking::presences_of`].
    pub async fn presences_of(&self, topic: impl Arg, key: impl Arg) -> Result<Vec<Present>> {
        let mut list = self.presences(topic).await?;
        Ok(list.remove(&*key.arg_bytes()).unwrap_or_default())
    }

    /// Like [`Tracking::presence_page`].
    pub async fn presence_page(
        &self,
        topic: impl Arg,
        after: Option<&[u8]>,
        size: usize,
    ) -> Result<PresencePage> {
        PresencePage::check_size(size)?;
        let players = self.presences(topic).await?.into_iter();
        let sessions =
            players.flat_map(|(key, all)| all.into_iter().map(move |it| (key.clone(), it)));
        Ok(PresencePage::collect(sessions, after, size))
    }
}

struct RedisEntry {
    writer: Arc<MetaWriter>,
    /// The task that executes `set_meta`, from its first call.
    background: OnceLock<AbortOnDropHandle<()>>,
    /// As in a cluster, a guard keeps its handle's session open.
    _handle: RedisPresence,
}

/// Writes a session's latest metadata. Dropping it ends the session.
struct MetaWriter {
    session: RedisPresence,
    hash_key: Bytes,
    field: Bytes,
    meta: Mutex<Bytes>,
    /// Held during a write, so that older metadata cannot overtake newer.
    turn: tokio::sync::Mutex<()>,
    is_changed: Notify,
}

impl TrackedEntry for RedisEntry {
    fn update(&self, meta: Bytes) -> BoxFuture<'_, Result<()>> {
        async move {
            self.writer.set(meta)?;
            self.writer.write().await
        }
        .boxed()
    }

    fn set_meta(&self, meta: Bytes) -> Result<()> {
        self.writer.set(meta)?;
        self.writer.is_changed.notify_one();
        self.background.get_or_init(|| {
            AbortOnDropHandle::new(executor::spawn(Arc::clone(&self.writer).write_changes()))
        });
        Ok(())
    }
}

impl MetaWriter {
    fn set(&self, meta: Bytes) -> Result<()> {
        let backend = self.session.backend();
        backend.check_open()?;
        backend.limits.check_values("hset", &[&self.field, &meta])?;
        *self.meta.lock() = meta;
        Ok(())
    }

    async fn write(&self) -> Result<()> {
        let _turn = self.turn.lock().await;
        let meta = self.meta.lock().clone();
        self.session.hset(&self.hash_key, &self.field, meta).await?;
        // Redis' own notification may arrive only after the caller has started to watch.
        TopicMirror::invalidate(self.session.backend(), &self.hash_key, &self.field);
        Ok(())
    }

    async fn write_changes(self: Arc<Self>) {
        loop {
            self.is_changed.notified().await;
            let mut backoff = ReconnectBackoff::new();
            while let Err(Error::Backend { .. }) = self.write().await {
                executor::sleep(backoff.next_delay()).await;
            }
        }
    }
}

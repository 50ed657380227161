//! Presence tracking on Redis, in the layout that a cluster uses: a hash for each topic.
//!
//! A tracked session is an ephemeral field, owned by a session of its own. It is therefore removed,
//! swept and restored like any other. Redis keeps no index, so a query of one topic reads all
//! of it, and the counts of a prefix come from a local copy.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::Origin;
use headcount_cluster::platform::executor::timeout;
use headcount_presence::api::presence::Result;
use headcount_presence::api::track::{Ending, LocalTopic, TrackedEntry};
use headcount_presence::internal::{Login, SessionOptions, session_field, topic_key};
use headcount_presence::{
    Arg, CountUpdates, Error, Presence as _, PresenceCount, PresenceDiffs, PresencePage,
    PresenceRef, Presences, Present, Tracked, Type,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::background_writes::PendingWrite;
use super::presence::RedisPresence;
use crate::call_order;
use crate::commands::SeatWrite;
use crate::connections::command_connection::ReconnectBackoff;
use crate::error::RedisFault;
use crate::topics::invalidate_copies;
use crate::topics::prefix_mirror::PrefixMirror;
use crate::topics::shared_reads::TopicRead;
use crate::topics::topic_mirror::TopicMirror;
use crate::write_queue::WriteQueue;
#[cfg(doc)]
use headcount_presence::Tracking;

/// The methods of [`Tracking`], except `topics_of` and `shared_presences`. They can also fail with
/// [`Error::Backend`]. A query of one topic reads all of its sessions from Redis, and concurrent
/// queries share that read. Above 256 KiB it reads them in pages, and then has each session that
/// exists throughout, but no snapshot.
#[allow(clippy::missing_errors_doc)] // those of `Tracking`
impl RedisPresence {
    /// Like [`Tracking::track`]. Dropping the guard removes the session in the background, and
    /// later calls wait for that. After a crash, it is removed when the node's lease has
    /// expired.
    pub async fn track(&self, topic: impl Arg, key: impl Arg, meta: impl Arg) -> Result<Tracked> {
        RedisEntry::new(self, &topic, &key, &meta, None)?
            .start()
            .await
    }

    /// Like [`track`](Self::track), for a roster's session.
    #[doc(hidden)] // for rosters
    pub async fn track_login(
        &self,
        topic: &[u8],
        key: &[u8],
        meta: &[u8],
        login: Login,
    ) -> Result<Tracked> {
        let request = SeatRequest::new(self, topic, key, meta, usize::MAX, login)?;
        if !login.options.is_marked {
            return request.entry.start().await;
        }
        self.admit(&request.entry.writer.hash_key, &[request.write()])
            .await?;
        Ok(request.into_seat())
    }

    /// Decides a topic's requests in order, in one script. `None` is a refusal.
    #[doc(hidden)] // for rosters
    pub async fn try_track_all(
        &self,
        topic: &str,
        requests: Vec<SeatRequest>,
    ) -> Result<Vec<Option<Tracked>>> {
        self.backend().await_settled().await?;
        let writes: Vec<_> = requests.iter().map(SeatRequest::write).collect();
        let decisions = self.admit(&topic_key(topic.as_bytes()), &writes).await?;
        let decided = requests.into_iter().zip(decisions);
        let seats = decided.map(|(request, is_admitted)| is_admitted.then(|| request.into_seat()));
        Ok(seats.collect())
    }

    /// How long a command waits for Redis.
    #[doc(hidden)] // for rosters
    pub fn command_timeout(&self) -> Duration {
        self.backend().timeouts.command
    }

    /// This process's copy of a topic, with all changes that have been notified so far.
    #[doc(hidden)] // for rosters
    pub async fn local_topic(&self, topic: &[u8]) -> Result<LocalTopic> {
        self.await_earlier_writes().await?;
        TopicMirror::current_copy(self.backend(), topic_key(topic)).await
    }

    /// Like [`Tracking::presences`].
    pub async fn presences(&self, topic: impl Arg) -> Result<Presences> {
        self.read_topic(topic).await.map(Arc::unwrap_or_clone)
    }

    /// Like [`Tracking::watch_presences`]. While Redis is unreachable the stream is silent, and then
    /// reports what has changed.
    pub async fn watch_presences(&self, topic: impl Arg) -> Result<PresenceDiffs> {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        self.await_earlier_writes().await?;
        TopicMirror::watch(self.backend(), topic).await
    }

    /// Like [`Tracking::presence_count`].
    pub async fn presence_count(&self, topic: impl Arg) -> Result<PresenceCount> {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        let read = TopicRead {
            hash_key: topic_key(&topic),
            needs_meta: false,
        };
        self.await_earlier_writes().await?;
        let list = read.run(self.backend()).await?;
        Ok(PresenceCount::of_list(topic, &list))
    }

    /// Like [`Tracking::presences_of`].
    pub async fn presences_of(&self, topic: impl Arg, key: impl Arg) -> Result<Vec<Present>> {
        let list = self.read_topic(topic).await?;
        Ok(list.get(&*key.arg_bytes()).cloned().unwrap_or_default())
    }

    /// Like [`Tracking::presence_page`].
    pub async fn presence_page(
        &self,
        topic: impl Arg,
        after: Option<&[u8]>,
        size: usize,
    ) -> Result<PresencePage> {
        PresencePage::check_size(size)?;
        let list = self.read_topic(topic).await?;
        let players = list.range::<[u8], _>((after.map_or(Unbounded, Excluded), Unbounded));
        let sessions =
            players.flat_map(|(key, all)| all.iter().map(move |it| (key.clone(), it.clone())));
        Ok(PresencePage::collect(sessions, after, size))
    }

    /// Like [`Tracking::presence_counts`]. The first call for a prefix scans the database, and this
    /// process then follows those topics until they have not been queried for 30 s. The counts
    /// include this node's completed calls of `track`, and other changes shortly afterwards.
    pub async fn presence_counts(&self, prefix: impl Arg) -> Result<Vec<PresenceCount>> {
        let prefix = Bytes::copy_from_slice(&prefix.arg_bytes());
        self.await_earlier_writes().await?;
        PrefixMirror::counts(self.backend(), &prefix).await
    }

    /// Like [`Tracking::watch_presence_counts`]. While Redis is unreachable the stream is silent, and
    /// then reports what has changed.
    pub async fn watch_presence_counts(&self, prefix: impl Arg) -> Result<CountUpdates> {
        let prefix = Bytes::copy_from_slice(&prefix.arg_bytes());
        self.await_earlier_writes().await?;
        PrefixMirror::watch(self.backend(), &prefix).await
    }

    async fn read_topic(&self, topic: impl Arg) -> Result<Arc<Presences>> {
        let read = TopicRead {
            hash_key: topic_key(&topic.arg_bytes()),
            needs_meta: true,
        };
        self.await_earlier_writes().await?;
        read.run(self.backend()).await
    }
}

/// A request to track a session, unless its topic has `limit` other players.
#[doc(hidden)] // for rosters
pub struct SeatRequest {
    entry: RedisEntry,
    limit: usize,
}

impl SeatRequest {
    /// Checks the sizes, and writes nothing.
    pub fn new(
        handle: &RedisPresence,
        topic: &[u8],
        key: &[u8],
        meta: &[u8],
        limit: usize,
        login: Login,
    ) -> Result<Self> {
        let entry = RedisEntry::new(handle, &topic, &key, &meta, Some(login))?;
        let limits = &handle.backend().limits;
        limits.check_values("hset", &[&entry.writer.field, meta])?;
        Ok(Self { entry, limit })
    }

    fn write(&self) -> SeatWrite<'_> {
        let writer = &self.entry.writer;
        SeatWrite {
            session: &writer.session,
            field: &writer.field,
            meta: writer.meta.lock().clone(),
            limit: self.limit,
            is_marked: SessionOptions::of(writer.reference).is_marked,
        }
    }

    fn into_seat(self) -> Tracked {
        self.entry.writer.invalidate_copies();
        Tracked::from_entry(self.entry.writer.reference, self.entry)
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
#[derive(Debug)]
pub(crate) struct MetaWriter {
    pub(crate) session: RedisPresence,
    pub(crate) reference: PresenceRef,
    pub(crate) hash_key: Bytes,
    pub(crate) field: Bytes,
    pub(crate) meta: Mutex<Bytes>,
    /// Held during a write, so that older metadata cannot overtake newer.
    pub(crate) turn: tokio::sync::Mutex<()>,
    is_changed: Notify,
    /// The earliest call of `set_meta` that no attempt to write has taken over yet.
    unwritten: Mutex<Option<PendingWrite>>,
    /// Set when a session that lingers or is marked reaches its caller.
    pub(crate) linger: OnceLock<Duration>,
    pub(crate) is_finished: AtomicBool,
}

impl RedisEntry {
    /// A session that has not been written yet.
    fn new(
        handle: &RedisPresence,
        topic: &impl Arg,
        key: &impl Arg,
        meta: &impl Arg,
        login: Option<Login>,
    ) -> Result<Self> {
        let (backend, session) = (handle.backend(), handle.session());
        let hash_key = topic_key(&topic.arg_bytes());
        backend.limits.check_topic_key(&hash_key)?;
        let reference = match login {
            Some(login) => login.reference(Origin(backend.id)),
            None => PresenceRef::new(Origin(backend.id), session.scope.handle_id),
        };
        let writer = Arc::new(MetaWriter {
            session,
            reference,
            hash_key,
            field: session_field(reference, &key.arg_bytes()),
            meta: Mutex::new(Bytes::copy_from_slice(&meta.arg_bytes())),
            turn: tokio::sync::Mutex::default(),
            is_changed: Notify::new(),
            unwritten: Mutex::default(),
            linger: OnceLock::new(),
            is_finished: AtomicBool::new(false),
        });
        Ok(Self {
            writer,
            background: OnceLock::new(),
            _handle: handle.clone(),
        })
    }

    async fn start(self) -> Result<Tracked> {
        self.writer.write().await?;
        Ok(Tracked::from_entry(self.writer.reference, self))
    }
}

impl Drop for RedisEntry {
    fn drop(&mut self) {
        // An aborted task keeps the session until its runtime has dropped it.
        self.writer.session.begin_ending();
        self.finish(Ending::Dropped);
    }
}

impl TrackedEntry for RedisEntry {
    fn update(&self, meta: Bytes) -> BoxFuture<'_, Result<()>> {
        async move {
            self.writer.set(meta)?;
            if call_order::is_ordered() {
                return self.writer.write().await;
            }
            // In a task, so that a caller that is no longer polled does not keep the turn.
            let writer = Arc::clone(&self.writer);
            let task = self.writer.spawn(async move { writer.write().await });
            task.await.unwrap_or(Err(Error::Closed))
        }
        .boxed()
    }

    fn set_meta(&self, meta: Bytes) -> Result<()> {
        self.writer.set(meta)?;
        let writer = &self.writer;
        let background = &writer.session.backend().background_writes;
        (writer.unwritten.lock()).get_or_insert_with(|| background.begin());
        writer.is_changed.notify_one();
        (self.background).get_or_init(|| writer.spawn(Arc::clone(writer).write_changes()));
        Ok(())
    }

    fn hand_over(&mut self, linger: Duration) {
        self.writer.hand_over(linger);
    }

    fn finish(&self, ending: Ending) {
        // The task that writes the metadata may have the turn.
        self.background.get().inspect(|task| task.abort());
        self.writer.finish(ending);
        drop(self.writer.unwritten.lock().take());
    }

    fn end(&self) -> BoxFuture<'_, Result<()>> {
        async move {
            let writer = &self.writer;
            self.finish(Ending::Ended);
            // The aborted task may be running on another thread. It must not write after this.
            drop(writer.turn.lock().await);
            writer.session.hdel(&writer.hash_key, &writer.field).await?;
            writer.invalidate_copies();
            Ok(())
        }
        .boxed()
    }
}

impl MetaWriter {
    fn set(&self, meta: Bytes) -> Result<()> {
        let backend = self.session.backend();
        self.check_connected()?;
        backend.limits.check_values("hset", &[&self.field, &meta])?;
        *self.meta.lock() = meta;
        Ok(())
    }

    fn check_connected(&self) -> Result<()> {
        if self.is_finished.load(Ordering::Acquire) {
            return Err(Error::Closed);
        }
        self.session.check_open()
    }

    fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDropHandle<T> {
        AbortOnDropHandle::new(self.session.runtime().spawn(task.boxed()))
    }

    async fn write(&self) -> Result<()> {
        let (backend, key) = (self.session.backend(), &self.hash_key[..]);
        // Before it takes `turn`, which a background write may need.
        self.session.await_earlier_writes().await?;
        match self.write_in(backend.queue_for(key)).await? {
            Ok(()) => Ok(()),
            Err(fault) => Err(backend.typed_error(fault, &[key], Type::Hash).await),
        }
    }

    async fn write_in(&self, queue: &WriteQueue) -> Result<std::result::Result<(), RedisFault>> {
        // Ordered calls cannot overtake each other, and would wait a round trip for the turn.
        let _turn = if call_order::is_ordered() {
            None
        } else {
            Some(self.turn.lock().await)
        };
        self.check_connected()?;
        let meta = self.meta.lock().clone();
        let writing = (self.session).write_meta(queue, &self.hash_key, &self.field, meta);
        Ok(writing.await?.inspect(|()| self.invalidate_copies()))
    }

    fn invalidate_copies(&self) {
        invalidate_copies(self.session.backend(), &self.hash_key, &self.field);
    }

    async fn write_changes(self: Arc<Self>) {
        loop {
            self.is_changed.notified().await;
            self.write_with_retries().await;
        }
    }

    /// Later calls wait until Redis has answered. A refusal, as by a full Redis, must not block them.
    async fn write_with_retries(&self) {
        let backend = self.session.backend();
        let is_logged = &backend.is_meta_refusal_logged;
        let (mut pending, mut backoff) = (None, ReconnectBackoff::new());
        loop {
            pending = pending.or(self.unwritten.lock().take());
            match self.write_in(&backend.meta_writes).await {
                Ok(Ok(())) => return is_logged.store(false, Ordering::Relaxed),
                // The next attempt itself waits for a connection.
                Ok(Err(fault)) if fault.is_unanswered() => backoff = ReconnectBackoff::new(),
                Ok(Err(fault)) => {
                    pending = None;
                    if !is_logged.swap(true, Ordering::Relaxed) {
                        let error = backend.error(fault);
                        tracing::warn!("Redis refuses the metadata of players; retrying: {error}");
                    }
                }
                // The node has no lease, which its heartbeats report.
                Err(Error::Backend { .. }) => pending = None,
                Err(_) => return,
            }
            // Newer metadata is tried at once.
            let _ = timeout(backoff.next_delay(), self.is_changed.notified()).await;
        }
    }
}

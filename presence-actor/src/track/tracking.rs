//! The presence tracking API. It is separate from [`Presence`](crate::Presence) because, like
//! [`Watching`](crate::Watching), it cannot be implemented by the Redis backend.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;

use super::diffs::PresenceDiffs;
use super::tracked::Tracked;
use super::watched_topic::WatchedTopic;
use crate::args::Arg;
use crate::error::Result;
use crate::handle::HasHandle;
use crate::presences::Presences;
use crate::presences::keys::topic_key;

/// Tracking which sessions are present, for handles of a node and of
/// [`LocalPresence`](crate::LocalPresence).
///
/// ```
/// use headcount_presence::{LocalPresence, Tracking};
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let presence = LocalPresence::new();
/// let on_her_phone = presence.track("room:1", "alice", "phone").await?;
/// let mut room = presence.watch_presences("room:1").await?;
/// assert_eq!(room.recv().await.expect("the node runs").arrived, ["alice"]);
///
/// let at_her_desk = presence.track("room:1", "alice", "desk").await?;
/// drop(on_her_phone);
/// let moved = room.recv().await.expect("the node runs");
/// assert_eq!(moved.joins["alice".as_bytes()][0].meta, "desk");
/// assert!(moved.gone.is_empty(), "alice is still in the room");
///
/// drop(at_her_desk);
/// assert_eq!(room.recv().await.expect("the node runs").gone, ["alice"]);
/// # Ok::<(), headcount_presence::Error>(())
/// # }).unwrap();
/// ```
pub trait Tracking: HasHandle {
    /// Marks `key` as present in `topic` until the returned guard is dropped, or this handle's
    /// session or this node ends. Watchers of the topic receive `meta` with it. Each call adds a
    /// separate presence, so one key can have several. If the future is dropped, nothing remains
    /// tracked.
    ///
    /// # Errors
    /// [`Error::TooLarge`](crate::Error::TooLarge), [`Error::Closed`](crate::Error::Closed), and
    /// with an acknowledging handle [`Error::NotConfirmed`](crate::Error::NotConfirmed); nothing is
    /// tracked then.
    fn track(
        &self,
        topic: impl Arg,
        key: impl Arg,
        meta: impl Arg,
    ) -> impl Future<Output = Result<Tracked>> + Send {
        let hash_key = topic_key(&topic.arg_bytes());
        let (key, meta) = (
            Bytes::copy_from_slice(&key.arg_bytes()),
            Bytes::copy_from_slice(&meta.arg_bytes()),
        );
        async move { Tracked::start(self.handle().clone(), hash_key, &key, &meta).await }
    }

    /// All sessions that are present under a topic, in the whole cluster.
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed).
    fn presences(&self, topic: impl Arg) -> impl Future<Output = Result<Presences>> + Send {
        let hash_key = topic_key(&topic.arg_bytes());
        async move {
            let copy = self
                .handle()
                .read(|state, now| state.copy_presences(&hash_key, now))?;
            Ok(copy.presences())
        }
    }

    /// Like [`presences`](Self::presences), but the node caches the list until it changes, and all
    /// callers share it. The cache does not count towards `max_memory_bytes`, and the next change
    /// to the topic pays the cost of freeing it.
    ///
    /// ```
    /// # use headcount_presence::{LocalPresence, Tracking};
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// let presence = LocalPresence::new();
    /// let alice = presence.track("room:1", "alice", "here").await?;
    /// let before = presence.shared_presences("room:1").await?;
    /// assert!(std::sync::Arc::ptr_eq(&before, &presence.shared_presences("room:1").await?));
    /// let _bob = presence.track("room:1", "bob", "").await?;
    /// assert_eq!((before.len(), presence.shared_presences("room:1").await?.len()), (1, 2));
    /// alice.update("away").await?;
    /// assert_eq!(presence.shared_presences("room:1").await?["alice".as_bytes()][0].meta, "away");
    /// # Ok::<(), headcount_presence::Error>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed).
    fn shared_presences(
        &self,
        topic: impl Arg,
    ) -> impl Future<Output = Result<Arc<Presences>>> + Send {
        let hash_key = topic_key(&topic.arg_bytes());
        async move {
            let (cache, copy) = self.handle().read(|state, now| {
                let cache = state.presence_cache(&hash_key, now)?;
                let copy = cache
                    .get()
                    .is_none()
                    .then(|| state.copy_presences(&hash_key, now))
                    .transpose();
                copy.map(|copy| (cache, copy.unwrap_or_default()))
            })?;
            Ok(Arc::clone(cache.get_or_init(|| Arc::new(copy.presences()))))
        }
    }

    /// Streams the joins and leaves of a topic, starting with all sessions that are already
    /// present.
    ///
    /// # Errors
    /// As [`watch`](crate::Watching::watch).
    fn watch_presences(
        &self,
        topic: impl Arg,
    ) -> impl Future<Output = Result<PresenceDiffs>> + Send {
        let hash_key = topic_key(&topic.arg_bytes());
        async move { WatchedTopic::open(self.handle(), hash_key).map(PresenceDiffs::new) }
    }
}

impl<T: HasHandle> Tracking for T {}

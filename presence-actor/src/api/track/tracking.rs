//! The presence tracking API. It is separate from [`Presence`](crate::Presence) because it needs a
//! local replica. The Redis backend has methods of the same names, except `topics_of`.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;

use super::counts::CountUpdates;
use super::diffs::PresenceDiffs;
use super::queries::{occupied_topics, query};
use super::tracked::Tracked;
use crate::api::handle::early_calls::wait_if_early;
use crate::api::handle::{ClusterPresence, HasHandle};
use crate::collections::blob::Blob;
use crate::replica::presences::keys::{KEY_PREFIX, topic_key};
use crate::replica::presences::{PresenceCount, PresencePage, Presences, Present};
use crate::types::args::Arg;
use crate::types::error::Result;

/// Tracking which sessions are present, for handles of a node and of
/// [`LocalPresence`](crate::LocalPresence). Each method
/// [waits until the node is ready](crate::Presence#before-the-node-is-ready).
///
/// ```
/// # use headcount_presence as headcount;
/// use headcount::{LocalPresence, Tracking};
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
///
/// # Queries
/// Counts, pages and lookups use an index, and cost what they return. A node builds the index at
/// its first such query, which takes time in proportion to its keys and sessions and blocks no other
/// call. It then keeps the index, which counts towards `max_memory_bytes`.
///
/// Queries read the local replica, and include this node's own writes. When a node with more than
/// 256 sessions goes Down or returns, the others update the index incrementally, so that other
/// calls are not blocked. Counts and their streams then lag behind [`presences`](Self::presences),
/// by up to a second for each 100,000 sessions. A key watch that covers `headcount:presence:*` or
/// `headcount:player:*`, such as one with an empty prefix, makes the node do that work in one step.
///
/// ```
/// # use headcount_presence::{LocalPresence, Tracking};
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let presence = LocalPresence::new();
/// let _phone = presence.track("room:1", "alice", "phone").await?;
/// let _desk = presence.track("room:1", "alice", "desk").await?;
/// let _bob = presence.track("room:1", "bob", "").await?;
///
/// let count = presence.presence_count("room:1").await?;
/// assert_eq!((count.players, count.sessions), (2, 3));
/// assert_eq!(presence.presences_of("room:1", "alice").await?.len(), 2);
/// assert_eq!(presence.topics_of("bob").await?, ["room:1"]);
/// assert_eq!(presence.presence_counts("room:").await?, [count]);
///
/// let first = presence.presence_page("room:1", None, 1).await?;
/// let second = presence.presence_page("room:1", first.next.as_deref(), 1).await?;
/// assert!(second.presences.contains_key("bob".as_bytes()) && second.next.is_none());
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
        async move {
            wait_if_early!(self, track(topic_of(&hash_key), key, meta));
            Tracked::start(self.handle(), hash_key, &key, &meta).await
        }
    }

    /// All sessions that are present under a topic, in the whole cluster.
    ///
    /// The sessions of Redis clients have no `node`.
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed).
    fn presences(&self, topic: impl Arg) -> impl Future<Output = Result<Presences>> + Send {
        let hash_key = topic_key(&topic.arg_bytes());
        async move {
            wait_if_early!(self, presences(topic_of(&hash_key)));
            let copy = self
                .handle()
                .shared()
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
            wait_if_early!(self, shared_presences(topic_of(&hash_key)));
            let (cache, copy) = self.handle().shared().read(|state, now| {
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
        async move {
            wait_if_early!(self, watch_presences(topic_of(&hash_key)));
            PresenceDiffs::open(self.handle().shared(), &hash_key)
        }
    }

    /// The numbers of players and of sessions in a topic.
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed).
    fn presence_count(
        &self,
        topic: impl Arg,
    ) -> impl Future<Output = Result<PresenceCount>> + Send {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        async move {
            wait_if_early!(self, presence_count(topic));
            let occupancy = query(self.handle().shared(), |it| it.occupancy(&topic)).await?;
            Ok(PresenceCount::new(topic, occupancy))
        }
    }

    /// One player's sessions in a topic. Empty if the player is not there.
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed).
    fn presences_of(
        &self,
        topic: impl Arg,
        key: impl Arg,
    ) -> impl Future<Output = Result<Vec<Present>>> + Send {
        let (topic, key) = (Blob::from(topic.arg_bytes()), Blob::from(key.arg_bytes()));
        async move {
            wait_if_early!(self, presences_of(topic.to_bytes(), key.to_bytes()));
            query(self.handle().shared(), |it| it.sessions_of(&topic, &key)).await
        }
    }

    /// Up to `size` players of a topic, in the byte order of their keys. `after` is `None` for the
    /// first page, and then the previous page's [`next`](PresencePage::next). A player who stays
    /// while the pages are read is in exactly one of them.
    ///
    /// # Errors
    /// [`Error::InvalidPageSize`](crate::Error::InvalidPageSize) unless `size` is 1 to 10,000, and
    /// [`Error::Closed`](crate::Error::Closed).
    fn presence_page(
        &self,
        topic: impl Arg,
        after: Option<&[u8]>,
        size: usize,
    ) -> impl Future<Output = Result<PresencePage>> + Send {
        let (topic, after) = (Blob::from(topic.arg_bytes()), after.map(Blob::from));
        async move {
            PresencePage::check_size(size)?;
            wait_if_early!(
                self,
                presence_page(topic.to_bytes(), after.as_ref().map(Blob::to_bytes), size)
            );
            let shared = self.handle().shared();
            query(shared, |it| it.page(&topic, after.as_deref(), size)).await
        }
    }

    /// The topics in which a player has a session, in byte order.
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed).
    fn topics_of(&self, key: impl Arg) -> impl Future<Output = Result<Vec<Bytes>>> + Send {
        let key = Blob::from(key.arg_bytes());
        async move {
            wait_if_early!(self, topics_of(key.to_bytes()));
            query(self.handle().shared(), |it| it.topics_of(&key)).await
        }
    }

    /// The counts of the occupied topics that begin with `prefix`, in byte order. The prefix is not
    /// a pattern, and may be empty.
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed).
    fn presence_counts(
        &self,
        prefix: impl Arg,
    ) -> impl Future<Output = Result<Vec<PresenceCount>>> + Send {
        let prefix = Blob::from(prefix.arg_bytes());
        async move {
            wait_if_early!(self, presence_counts(prefix.to_bytes()));
            let shared = self.handle().shared();
            query(shared, |_| ()).await?;
            let topics = occupied_topics(shared, &prefix, None, usize::MAX)?.into_iter();
            Ok((topics.map(|(topic, it)| PresenceCount::of_listing(topic, Some(&it)))).collect())
        }
    }

    /// Streams the counts of the topics that begin with `prefix`, starting with all that are
    /// occupied.
    ///
    /// ```
    /// # use headcount_presence::{LocalPresence, Tracking};
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// let presence = LocalPresence::new();
    /// let alice = presence.track("room:1", "alice", "").await?;
    /// let mut rooms = presence.watch_presence_counts("room:").await?;
    /// assert_eq!(rooms.recv().await.expect("the node runs").counts[0].players, 1);
    ///
    /// drop(alice);
    /// assert_eq!(rooms.recv().await.expect("the node runs").counts[0].players, 0);
    /// # Ok::<(), headcount_presence::Error>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// As [`watch`](crate::Watching::watch).
    fn watch_presence_counts(
        &self,
        prefix: impl Arg,
    ) -> impl Future<Output = Result<CountUpdates>> + Send {
        let prefix = Blob::from(prefix.arg_bytes());
        async move {
            wait_if_early!(self, watch_presence_counts(prefix.to_bytes()));
            let shared = self.handle().shared();
            // A refusal does not wait for the index.
            let updates = CountUpdates::open(shared, prefix)?;
            query(shared, |_| ()).await?;
            Ok(updates)
        }
    }
}

impl<T: HasHandle> Tracking for T {}

impl ClusterPresence {
    /// The players of a topic, for a caller that expects an incomplete replica. Like every query, it
    /// builds the presence index.
    #[doc(hidden)] // for rosters
    #[allow(clippy::missing_errors_doc)]
    pub async fn count_players(&self, topic: &[u8]) -> Result<usize> {
        query(self.shared(), |it| it.occupancy(topic).players).await
    }
}

/// The inverse of [`topic_key`].
fn topic_of(hash_key: &Bytes) -> Bytes {
    hash_key.slice(KEY_PREFIX.len()..)
}

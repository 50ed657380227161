//! Presence tracking on Redis. A tracked topic is a [roster](crate::rosters) whose sessions have no options.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use headcount_cluster::{Origin, WallMs};
use headcount_presence::api::presence::Result;
use headcount_presence::api::track::{LocalHash, LocalTopic};
use headcount_presence::internal::{
    Blob, Eviction, Login, StoredRef, TopicListing, VisitSession, topic_key,
};
use headcount_presence::{
    Arg, CountUpdates, PresenceCount, PresenceDiffs, PresencePage, Presences, Present, Tracked,
    Tracking,
};
use tokio_util::sync::CancellationToken;

use super::presence::RedisPresence;
use crate::rosters::copies::PlayerHold;
use crate::rosters::{SessionRequest, Subject};

/// The methods of [`Tracking`], except `topics_of` and `shared_presences`. They can also fail with
/// [`Error::Backend`](headcount_presence::Error::Backend). Except for `presences_of`, a query of one
/// topic reads all of its sessions from Redis, and concurrent queries share that read. Above 256 KiB it
/// reads them in pages, and then has each player who is there throughout, but no snapshot.
#[allow(clippy::missing_errors_doc)] // those of `Tracking`
impl RedisPresence {
    /// Like [`Tracking::track`]. Dropping the guard removes the session in the background, and
    /// later calls wait for that. After a crash, it is removed within about two seconds, or when the
    /// node's lease has expired if its connections stay open.
    #[allow(clippy::missing_panics_doc)] // only a request with a limit is refused
    pub async fn track(&self, topic: impl Arg, key: impl Arg, meta: impl Arg) -> Result<Tracked> {
        let backend = self.backend();
        let number = backend.next_handle_id.fetch_add(1, Ordering::Relaxed);
        let request = SessionRequest {
            subject: Subject::new(&topic.arg_bytes(), &key.arg_bytes()),
            meta: Bytes::copy_from_slice(&meta.arg_bytes()),
            limit: None,
            predecessor: None,
        };
        let tracked = self.log_in(StoredRef::new(Origin(backend.id), number), request);
        Ok(tracked.await?.expect("it has no limit"))
    }

    /// Like [`Tracking::presences`].
    pub async fn presences(&self, topic: impl Arg) -> Result<Presences> {
        self.read_topic(topic).await.map(Arc::unwrap_or_clone)
    }

    /// Like [`Tracking::watch_presences`]. While Redis is unreachable the stream is silent, and then
    /// reports what has changed.
    pub async fn watch_presences(&self, topic: impl Arg) -> Result<PresenceDiffs> {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        let local = self.local_topic(&topic).await?;
        let diffs = local.presence.watch_presences(&local.topic).await?;
        Ok(diffs.with_source(topic, local.source))
    }

    /// Like [`Tracking::presence_count`].
    pub async fn presence_count(&self, topic: impl Arg) -> Result<PresenceCount> {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        let list = self.read_topic(&topic).await?;
        Ok(PresenceCount::of_list(topic, &list))
    }

    /// Like [`Tracking::presences_of`].
    pub async fn presences_of(&self, topic: impl Arg, key: impl Arg) -> Result<Vec<Present>> {
        let Subject { roster, player } = Subject::new(&topic.arg_bytes(), &key.arg_bytes());
        Ok(self.read_player(&roster, Some(&player)).await?.0)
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

    /// Like [`Tracking::presence_counts`]. The first call for a prefix reads those counts, and this
    /// process then follows them until they have not been queried for 30 s. They include this node's
    /// completed calls of `track`, and other changes shortly afterwards.
    pub async fn presence_counts(&self, prefix: impl Arg) -> Result<Vec<PresenceCount>> {
        let prefix = Bytes::copy_from_slice(&prefix.arg_bytes());
        let listings = self.listings(&prefix, None, usize::MAX).await?.into_iter();
        Ok((listings.map(|(topic, it)| PresenceCount::of_listing(topic, Some(&it)))).collect())
    }

    /// Like [`Tracking::watch_presence_counts`]. While Redis is unreachable the stream is silent, and
    /// then reports what has changed.
    pub async fn watch_presence_counts(&self, prefix: impl Arg) -> Result<CountUpdates> {
        let prefix = Bytes::copy_from_slice(&prefix.arg_bytes());
        self.backend().limits.check_key(&prefix)?;
        self.await_earlier_removals().await?;
        self.backend().watch_counts(prefix).await
    }

    async fn read_topic(&self, topic: impl Arg) -> Result<Arc<Presences>> {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        self.await_earlier_removals().await?;
        self.backend().read_topic(topic).await
    }

    async fn read_player(
        &self,
        topic: &[u8],
        player: Option<&[u8]>,
    ) -> Result<(Vec<Present>, usize)> {
        let backend = self.backend();
        backend.limits.check_topic_key(&topic_key(topic))?;
        self.await_earlier_removals().await?;
        (backend.read_player(topic, player).await).map_err(|fault| backend.error(fault))
    }
}

#[doc(hidden)] // for rosters and the npm package
#[allow(clippy::missing_errors_doc)]
impl RedisPresence {
    /// Like [`track`](Self::track), for a roster's session. `None` if the topic has `limit` other players,
    /// or if it no longer has the `predecessor` that this session resumes.
    pub async fn track_login(
        &self,
        (topic, key): (&[u8], &[u8]),
        meta: Bytes,
        login: Login,
        limit: Option<usize>,
        predecessor: Option<StoredRef>,
    ) -> Result<Option<Tracked>> {
        let subject = Subject::new(topic, key);
        let request = SessionRequest {
            subject,
            meta,
            limit,
            predecessor,
        };
        self.log_in(login.reference(Origin(self.backend().id)), request)
            .await
    }

    /// A player's sessions, with their visits.
    pub async fn visit_sessions(&self, topic: &[u8], player: &[u8]) -> Result<Vec<VisitSession>> {
        let backend = self.backend();
        backend.limits.check_topic_key(&topic_key(topic))?;
        self.await_earlier_removals().await?;
        (backend.read_visits(topic, player).await).map_err(|fault| backend.error(fault))
    }

    /// The kick or the login that has ended a player's visit of this name.
    pub async fn visit_end(
        &self,
        topic: &[u8],
        player: &[u8],
        name: &str,
    ) -> Result<Option<Eviction>> {
        let (backend, subject) = (self.backend(), Subject::new(topic, player));
        (backend.read_cause(&subject, name).await).map_err(|fault| backend.error(fault))
    }

    /// `None` for an empty topic.
    pub async fn listing(&self, topic: &[u8]) -> Result<Option<TopicListing>> {
        let backend = self.backend();
        self.await_earlier_removals().await?;
        (backend.read_listing(topic).await).map_err(|fault| backend.error(fault))
    }

    /// Up to `size` occupied topics with a prefix, from this process's copy of them all.
    pub async fn listings(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
        size: usize,
    ) -> Result<Vec<(Bytes, TopicListing)>> {
        self.await_earlier_removals().await?;
        (self
            .backend()
            .listings(Bytes::copy_from_slice(prefix), after, size))
        .await
    }

    pub async fn count_players(&self, topic: &[u8]) -> Result<usize> {
        Ok(self.read_player(topic, None).await?.1)
    }

    pub async fn count_marks(&self, topic: &[u8]) -> Result<usize> {
        self.check_open()?;
        let backend = self.backend();
        (backend.count_marks(topic).await).map_err(|fault| backend.error(fault))
    }

    /// This process's whole copy of a topic, with all changes that have been notified so far.
    pub async fn local_topic(&self, topic: &[u8]) -> Result<LocalTopic> {
        self.await_earlier_removals().await?;
        self.backend().whole_roster(topic).await
    }

    /// The same for its offline marks, after all copies have caught up with Redis.
    pub async fn local_marks(&self, topic: &[u8]) -> Result<LocalHash> {
        self.backend().whole_marks(topic).await
    }

    /// A copy that gets the players whom its followers name.
    pub async fn followed_topic(&self, topic: &[u8]) -> Result<LocalTopic> {
        self.backend().followed_roster(topic).await
    }

    /// Waits until that copy has these players, and keeps them until the result is dropped.
    pub async fn load_players(&self, topic: &[u8], players: Vec<Blob>) -> Result<PlayerHold> {
        let limits = &self.backend().limits;
        players.iter().try_for_each(|it| limits.check_value(it))?;
        self.backend().load_players(topic, players).await
    }

    /// The time by Redis' clock.
    pub fn now(&self) -> WallMs {
        self.backend().clock.now()
    }

    /// The limit for the length of a key.
    pub fn max_key_bytes(&self) -> usize {
        self.backend().limits.max_key_bytes
    }

    /// A random number that no other process has.
    pub fn process_id(&self) -> u64 {
        self.backend().id
    }

    /// For the npm package, which merges watches and messages into one sequence.
    pub fn call_after_messages(&self, hook: impl Fn() + Send + Sync + 'static) {
        self.backend().topics.call_after_messages(hook);
    }

    /// It is cancelled when the node stops.
    pub fn stop_signal(&self) -> CancellationToken {
        self.backend().stopped.child_token()
    }
}

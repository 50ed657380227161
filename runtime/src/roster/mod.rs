//! Rosters: who is online, or in a room, across all servers.
//!
//! A [`Roster`] is a [tracked topic](crate::tracking) whose keys are strings and whose metadata is
//! plain JSON, so Node.js, C# and Redis clients see the same players. A *player* is a key, and has
//! one *session* for each call of [`track`](Roster::track), such as one for each browser tab.
//!
//! ```
//! use headcount::Node;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Player {
//!     level: u32,
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
//! let lobby = node.roster::<Player>("lobby");
//! let alice = lobby.track("alice", &Player { level: 7 }).await?; // until it is dropped
//!
//! let mut friends = lobby.follow(["alice", "bob"]).await?;
//! assert_eq!(friends.recv().await.expect("the node runs").arrived, ["alice"]);
//!
//! alice.update(&Player { level: 8 }).await?;
//! let update = friends.recv().await.expect("the node runs");
//! assert_eq!(update.players["alice"][0].meta.as_ref().map(|it| it.level), Some(8));
//!
//! drop(alice);
//! assert_eq!(friends.recv().await.expect("the node runs").gone, ["alice"]);
//! # node.leave().await;
//! # Ok(())
//! # }
//! ```

mod admission;
mod guard;
mod offline;
mod recording;
mod results;
mod streams;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use headcount_presence::api::track::{AllPlayers, FollowedPlayers};
#[doc(hidden)] // for the npm package
pub use headcount_presence::api::track::{FollowerGroup, GroupUpdate};
use headcount_presence::internal::{Blob, marks_key};
use headcount_presence::{Error, Presence as _, Present, Result, Tracked, Tracking as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

#[cfg(feature = "redis")]
pub(crate) use self::admission::RedisAdmission;
pub(crate) use self::admission::{Admission, ClusterAdmission};
pub use self::guard::Guard;
pub(crate) use self::offline::OfflineTasks;
pub use self::offline::{OfflineEvent, OfflineEvents};
use self::results::Decoding;
pub use self::results::{List, Page, Session, Update};
pub use self::streams::{Follower, Updates};
use crate::any_presence::AnyPresence;
use crate::json::Codec;
use crate::simulation::SimulatedCall;

const MAX_LINGER: Duration = Duration::from_mins(10);

/// A shorter delay could report a player whose mark has arrived just before their session.
const MIN_OFFLINE_DELAY: Duration = Duration::from_secs(1);
const MAX_OFFLINE_DELAY: Duration = Duration::from_hours(24);

/// The players in a topic, each with metadata of type `M`, from
/// [`AnyNode::roster`](crate::AnyNode::roster). Use `()` for no metadata. It is cheap to create and to
/// clone, and does not keep its node running.
///
/// Reads are local. They include this node's completed calls of `track`, and other servers' changes
/// shortly afterwards. On Redis, the first read loads the roster, and this process then keeps its
/// copy up to date while it has a stream, and for 30 s after a read.
///
/// While Redis is unreachable, calls fail and streams are silent. A server that is paused until its
/// lease in Redis expires loses its players, even in its own streams, and restores them when it
/// resumes.
///
/// Every method can fail with [`Error::Closed`], with [`Error::TooLarge`] for a long name, key or
/// value, and on Redis with [`Error::Backend`].
pub struct Roster<M> {
    presence: AnyPresence,
    admission: Admission,
    offline_tasks: Arc<OfflineTasks>,
    decoding: Decoding<M>,
    linger: Duration,
    reports_offline: bool,
}

#[allow(clippy::missing_errors_doc)] // the type lists the common ones
impl<M> Roster<M> {
    pub(crate) fn new(
        presence: AnyPresence,
        admission: Admission,
        offline_tasks: &Arc<OfflineTasks>,
        codec: &Arc<Codec>,
        name: &str,
    ) -> Self {
        let decoding = Decoding {
            codec: Arc::clone(codec),
            name: name.into(),
            is_simulated: presence.is_simulated(),
            meta: PhantomData,
        };
        Self {
            presence,
            admission,
            offline_tasks: Arc::clone(offline_tasks),
            decoding,
            linger: Duration::ZERO,
            reports_offline: false,
        }
    }

    /// Keeps each session of this handle for so long after its guard is dropped or its node leaves
    /// gracefully, as in a page reload or a deploy. The default is zero. Beyond ten minutes, tracking
    /// fails with [`Error::InvalidDuration`].
    ///
    /// A lingering session keeps its seat, and every read and stream on every server lists it. It ends
    /// early when its player is tracked again through a handle that lingers, or at [`Guard::end`].
    ///
    /// The sessions of a server that crashes do not linger. Neither do those that are dropped while their
    /// node or Redis is out of memory, or while most nodes are unreachable.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// let table = node.roster::<()>("table").linger(std::time::Duration::from_secs(60));
    /// drop(table.try_track("alice", &(), 1).await?); // she reloads the page
    /// assert!(table.try_track("bob", &(), 1).await?.is_none());
    /// assert!(table.try_track("alice", &(), 1).await?.is_some());
    /// # node.leave().await;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn linger(mut self, duration: Duration) -> Self {
        self.linger = duration;
        self
    }

    /// Makes each session of this handle cause an [`offline`](Self::offline) event once its player has
    /// gone. Each such player has a *mark*, a shared entry, until that event is acknowledged. The node
    /// logs a warning while no server handles them.
    #[must_use]
    pub fn report_offline(mut self) -> Self {
        self.reports_offline = true;
        self
    }

    /// Streams the players who have had no session for `after`, which begins when any lingering has ended.
    /// Open it on several servers, with the same delay: one stream at a time gets the events, and another
    /// takes over within about ten seconds of a crash, and then counts `after` anew.
    ///
    /// A player who was tracked with [`report_offline`](Self::report_offline) and stays away is reported at
    /// least once, even if their server or the handler crashes. Other players are reported if a handler
    /// has seen them. Without faults there is exactly one event. With faults, events can repeat, or be
    /// about a player whose server is paused or cut off, and a player can always log in while one is being
    /// handled. So make the handler idempotent.
    ///
    /// Up to 256 events can be unacknowledged, one for each player. A stream that acknowledges none for
    /// 30 s lets another take over. A node that most others cannot reach gets no events.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// let online = node.roster::<()>("online").report_offline();
    /// let mut events = online.offline(Duration::from_secs(1)).await?;
    /// drop(online.track("alice", &()).await?);
    ///
    /// let event = events.recv().await.expect("the node runs");
    /// assert_eq!(event.key(), "alice");
    /// event.ack().await?;
    /// # node.leave().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::InvalidDuration`] unless `after` is between a second and a day.
    pub async fn offline(&self, after: Duration) -> Result<OfflineEvents> {
        if !(MIN_OFFLINE_DELAY..=MAX_OFFLINE_DELAY).contains(&after) {
            let (name, allowed) = ("after", "between a second and a day");
            return Err(Error::InvalidDuration { name, allowed });
        }
        // The task could not tell the caller that the node has stopped, or that the name is too long.
        let marks = marks_key(self.name().as_bytes());
        self.presence.without_simulation().hlen(marks).await?;
        let roster = &self.decoding.name;
        Ok(OfflineEvents::open(
            &self.offline_tasks,
            &self.presence,
            roster,
            after,
        ))
    }

    /// The topic's name.
    pub fn name(&self) -> &str {
        &self.decoding.name
    }

    /// Adds a session for the player `key`, until the guard is dropped or this node stops. If the
    /// future is dropped, nothing remains tracked.
    ///
    /// # Errors
    /// [`Error::NotSerializable`], [`Error::OutOfMemory`].
    pub async fn track(&self, key: impl AsRef<str>, meta: &M) -> Result<Guard<M>>
    where
        M: Serialize,
    {
        let (key, meta) = (key.as_ref(), self.decoding.codec.encode(self.name(), meta)?);
        if !self.linger.is_zero() {
            Box::pin(self.prepare_to_linger()).await?;
        }
        let tracked = if self.reports_offline {
            Box::pin(self.presence.track_and_mark(self.name(), key, meta)).await?
        } else {
            self.presence.track(self.name(), key, meta).await?
        };
        Ok(self.guard(tracked))
    }

    async fn prepare_to_linger(&self) -> Result<()> {
        if self.linger > MAX_LINGER {
            let (name, allowed) = ("linger", "at most ten minutes");
            return Err(Error::InvalidDuration { name, allowed });
        }
        // A node's first query builds the index, in which the guard finds its player's sessions.
        if let Some(replica) = self.presence.cluster() {
            replica.presence_count(self.name()).await?;
        }
        Ok(())
    }

    /// Only a session that reaches its caller lingers, and replaces its player's lingering ones.
    fn guard(&self, mut tracked: Tracked) -> Guard<M> {
        if !self.linger.is_zero() {
            tracked.linger_on_drop(self.linger);
        }
        if self.reports_offline {
            self.offline_tasks
                .note_mark(&self.presence, &self.decoding.name);
        }
        Guard::new(tracked, &self.decoding)
    }

    /// Like [`track`](Self::track), but returns `None` if the roster already has `limit` other
    /// players. A player's further sessions take no seat. Each server decides its callers' requests
    /// in order and in batches, so thousands can call at once.
    ///
    /// The limit is checked only on admission. A roster can exceed it after a partition, after a
    /// server was paused until its players were removed, or through `track`. It then admits no new
    /// player, and evicts nobody. In a cluster, it then also refuses a further session of a player
    /// who has none on this node.
    ///
    /// In a cluster, nodes take turns through a lock, and decide up to 1,024 requests in each turn.
    /// Admissions wait for the failover of the lock's home node, and for the lease of a server that
    /// crashes or is paused with the lock. On Redis, one script decides up to 128 requests, and
    /// reads the whole roster once if it has `limit` sessions or more.
    ///
    /// A future that is no longer polled delays nobody, but may hold its seat. Dropping it withdraws
    /// the request or frees the seat.
    ///
    /// Dropping the guard frees the seat, but a caller on another server may be refused until that
    /// has replicated or has reached Redis, so await [`Guard::end`] before you offer the seat to
    /// someone else. To keep it through a page reload, use [`linger`](Self::linger). A crashed server's
    /// seats are free once its players are gone.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// let duel = node.roster::<()>("room:duel");
    /// let alice = duel.try_track("alice", &(), 2).await?;
    /// let bob = duel.try_track("bob", &(), 2).await?;
    /// assert!(alice.is_some() && bob.is_some());
    /// assert!(duel.try_track("carol", &(), 2).await?.is_none());
    /// # node.leave().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of `track`, and [`Error::TryAgain`] if this caller's turn did not come within
    /// `home_wait`. While Redis is unreachable, a call can wait for the `command_timeout` of the batch
    /// before it, and then for its own. After an error, nothing remains tracked.
    pub async fn try_track(
        &self,
        key: impl AsRef<str>,
        meta: &M,
        limit: usize,
    ) -> Result<Option<Guard<M>>>
    where
        M: Serialize,
    {
        let (key, meta) = (key.as_ref(), self.decoding.codec.encode(self.name(), meta)?);
        if !self.linger.is_zero() {
            Box::pin(self.prepare_to_linger()).await?;
        }
        let admit = |meta: Vec<u8>| {
            (self.admission).admit(self.name(), key, meta.into(), limit, self.reports_offline)
        };
        let seat = if self.decoding.is_simulated {
            let mut call = SimulatedCall::new("try_track", false);
            call.args(&[self.name().as_bytes(), key.as_bytes(), &meta]);
            call.arg(&limit);
            Box::pin(call.run(admit(meta))).await
        } else {
            Box::pin(admit(meta)).await
        };
        Ok(seat?.map(|tracked| self.guard(tracked)))
    }

    /// The number of players.
    pub async fn count(&self) -> Result<usize> {
        let local = self.presence.local_topic(self.name()).await?;
        let players = local.presence.presence_count(local.topic).await?.players;
        self.decoding.record_read("count", [], &players);
        Ok(players)
    }

    /// A player's sessions. Empty if the player is not there.
    pub async fn get(&self, key: impl AsRef<str>) -> Result<Vec<Session<M>>>
    where
        M: DeserializeOwned,
    {
        let local = self.presence.local_topic(self.name()).await?;
        let sessions = local.presence.presences_of(local.topic, key.as_ref());
        let sessions = sessions.await?;
        (self.decoding).record_read("get", [key.as_ref().as_bytes()], &sessions);
        Ok(self.decoding.sessions(&sessions))
    }

    /// All players. For a large roster, prefer [`page`](Self::page).
    pub async fn list(&self) -> Result<List<M>>
    where
        M: DeserializeOwned,
    {
        let local = self.presence.local_topic(self.name()).await?;
        let presences = local.presence.presences(local.topic).await?;
        self.decoding.record_read("list", [], &presences);
        Ok(self.decoding.list(presences))
    }

    /// Up to `size` players, in the byte order of their keys. `after` is `None` for the first page,
    /// and then the previous page's [`next`](Page::next). A player who stays while the pages are read
    /// is in exactly one of them.
    ///
    /// # Errors
    /// [`Error::InvalidPageSize`] unless `size` is 1 to 10,000.
    pub async fn page(&self, after: Option<&str>, size: usize) -> Result<Page<M>>
    where
        M: DeserializeOwned,
    {
        let local = self.presence.local_topic(self.name()).await?;
        let (presence, topic) = (&local.presence, &local.topic);
        let after = after.map(str::as_bytes);
        let mut page = presence.presence_page(topic, after, size).await?;
        // Another interface can track a key that is not text, which a string cursor would not pass.
        while let Some(last) = page.next.take_if(|key| str::from_utf8(key).is_err()) {
            let more = presence.presence_page(topic, Some(&last), 1).await?;
            page.presences.extend(more.presences);
            page.next = more.next;
        }
        self.decoding.record_read("page", after, &page);
        Ok(Page {
            players: self.decoding.list(page.presences),
            next: page.next.as_deref().map(results::text),
        })
    }

    /// Streams all players: first those who are there, and then each change. A node's streams of one
    /// roster share their work, and count as one of `max_watches`.
    ///
    /// # Errors
    /// [`Error::TooMany`] beyond `max_watches`.
    pub async fn watch(&self) -> Result<Updates<M>> {
        let local = self.presence.local_topic(self.name()).await?;
        let players = AllPlayers::open(local)?;
        self.decoding.record_read("watch", [], &());
        Ok(Updates::new(players, self.decoding.clone()))
    }

    /// Like [`watch`](Self::watch), but only for some players, such as a friends list. A change costs
    /// only its followers. Each follower counts as one of `max_watches`, and its keys count towards
    /// `max_memory_bytes`.
    ///
    /// A follower of 100 players takes about 8 kB.
    ///
    /// # Errors
    /// [`Error::TooMany`] beyond `max_watches`, and [`Error::OutOfMemory`].
    pub async fn follow(&self, keys: impl IntoIterator<Item: AsRef<str>>) -> Result<Follower<M>> {
        let keys: Vec<Blob> = (keys.into_iter())
            .map(|key| key.as_ref().as_bytes().into())
            .collect();
        let local = self.presence.local_topic(self.name()).await?;
        let players = FollowedPlayers::open(local, &keys).await?;
        self.decoding
            .record_read("follow", keys.iter().map(|key| &**key), &());
        Ok(Follower::new(players, self.decoding.clone()))
    }

    /// Opens one stream for many followers.
    #[doc(hidden)] // for the npm package
    pub async fn follower_group(&self) -> Result<FollowerGroup> {
        FollowerGroup::open(self.presence.local_topic(self.name()).await?).await
    }

    /// Decodes the sessions in an update of a group.
    #[doc(hidden)] // for the npm package
    pub fn decode_sessions(&self, sessions: &[Present]) -> Vec<Session<M>>
    where
        M: DeserializeOwned,
    {
        self.decoding.sessions(sessions)
    }
}

impl<M> Clone for Roster<M> {
    fn clone(&self) -> Self {
        Self {
            presence: self.presence.clone(),
            admission: self.admission.clone(),
            offline_tasks: Arc::clone(&self.offline_tasks),
            decoding: self.decoding.clone(),
            linger: self.linger,
            reports_offline: self.reports_offline,
        }
    }
}

impl<M> fmt::Debug for Roster<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Roster").field(&self.name()).finish()
    }
}

//! The API of a roster.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use headcount_presence::api::json::{self, Codec};
use headcount_presence::api::track::{AllPlayers, FollowedPlayers, FollowerGroup, Player, Source};
use headcount_presence::internal::Blob;
use headcount_presence::{Error, Result, Tracking as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backend::Backend;
use crate::guard::Guard;
use crate::login::Options;
use crate::offline::{OfflineEvents, check_lease_key};
use crate::results::{self, Decoding, List, Page, Session};
use crate::services::RosterServices;
use crate::streams::{Follower, Updates};

/// A shorter delay could report a player whose mark has arrived just before their session.
const MIN_OFFLINE_DELAY: Duration = Duration::from_secs(1);
const MAX_OFFLINE_DELAY: Duration = Duration::from_hours(24);

const MAX_KICK_REASON_BYTES: usize = 123;

/// On Redis, each session keeps a copy, and each change of a roster's count carries one.
const MAX_INFO_BYTES: usize = 4096;

/// The players in a topic, each with metadata of type `M`, from
/// `AnyNode::roster`. Use `()` for no metadata. It is cheap to create and to
/// clone, and does not keep its node running.
///
/// Reads include this node's completed calls of `track`, and other servers' changes shortly afterwards.
/// In a cluster, they are local. On Redis, `get` and `count` take a round trip, and a follower copies only
/// its players. `list`, `page` and `watch` load the roster, and this process then keeps its copy up to
/// date while it has a stream, and for 30 s after a read.
///
/// In a cluster, calls [wait until the node is ready](headcount_presence::Presence#before-the-node-is-ready). Only
/// [`offline`](Self::offline) returns at once, and its events wait.
///
/// While Redis is unreachable, calls fail and streams are silent. A server that is paused until its
/// lease in Redis expires counts as lost, even in its own streams, and restores its sessions when it
/// resumes.
///
/// Every method can fail with [`Error::Closed`], with [`Error::TooLarge`] for a long name, key or
/// value, and on Redis with [`Error::Backend`].
pub struct Roster<M> {
    pub(crate) backend: Backend,
    pub(crate) services: Arc<RosterServices>,
    pub(crate) decoding: Decoding<M>,
    pub(crate) options: Options,
}

#[allow(clippy::missing_errors_doc)] // the type lists the common ones
impl<M> Roster<M> {
    pub(crate) fn new(
        backend: Backend,
        services: &Arc<RosterServices>,
        codec: &Arc<Codec>,
        name: &str,
    ) -> Self {
        let decoding = Decoding {
            codec: Arc::clone(codec),
            name: name.into(),
            is_simulated: backend.is_simulated(),
            meta: PhantomData,
        };
        Self {
            backend,
            services: Arc::clone(services),
            decoding,
            options: Options::default(),
        }
    }

    /// Keeps each session of this handle for so long after its connection or its server is lost: when
    /// its guard is dropped, or its node leaves, crashes or becomes unreachable. The default is zero.
    /// Beyond ten minutes, tracking fails with [`Error::InvalidDuration`].
    ///
    /// The session is then [`away`](Session::away). It keeps its seat, and every read and stream on every
    /// server lists it. It ends early at [`Guard::end`], at a [`kick`](Self::kick), or when its player
    /// logs in through a handle with a window. If its server returns, it is connected again.
    ///
    /// After the loss of a server, the window counts from its detection, and is rounded up to whole
    /// seconds. A server that returns after the window still restores its sessions, except
    /// [seats that were given away](Self::try_track).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// let table = node.roster::<()>("table").reconnect_window(std::time::Duration::from_secs(60));
    /// drop(table.try_track("alice", &(), 1).await?); // she reloads the page
    /// assert!(table.get("alice").await?[0].away);
    /// assert!(table.try_track("bob", &(), 1).await?.is_none());
    /// assert!(table.try_track("alice", &(), 1).await?.is_some());
    /// # node.leave().await;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn reconnect_window(mut self, window: Duration) -> Self {
        self.options.window = window;
        self
    }

    /// Allows each player one login: a session of this handle ends when its player has a later one on any
    /// server, which takes over its seat. Its guard's [`ended`](Guard::ended) then returns `Replaced`.
    /// That also holds if its server has crashed or is cut off, and no server shows it again.
    ///
    /// Exactly one of several simultaneous logins remains, and the others return a guard that has ended or
    /// soon will. Both sides of a partition can have a login, until it heals.
    ///
    /// A login waits until the other nodes have it, and skips one that is overdue. On Redis, the login
    /// that arrives last remains, and none waits.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// let online = node.roster::<()>("online").exclusive();
    /// let phone = online.track("alice", &()).await?;
    /// let _desktop = online.track("alice", &()).await?; // on any server
    /// assert_eq!(phone.ended().await, headcount::DisconnectReason::Replaced);
    /// # node.leave().await;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn exclusive(mut self) -> Self {
        self.options.is_exclusive = true;
        self
    }

    /// Makes each session of this handle cause an [`offline`](Self::offline) event once its player has
    /// gone. Each such player has a *mark*, a shared entry, until that event is acknowledged. The node
    /// logs a warning while no server handles them.
    #[must_use]
    pub fn report_offline(mut self) -> Self {
        self.options.reports_offline = true;
        self
    }

    /// Streams the players who have had no session for `after`, which begins when any reconnect window has
    /// ended. Open it on several servers, with the same delay: one stream at a time gets the events, and
    /// another takes over within about ten seconds of a crash. A takeover does not restart `after`.
    ///
    /// A stream with another delay logs a warning, and competes for the same events. For two jobs with
    /// different delays, use two rosters.
    ///
    /// A player who was tracked with [`report_offline`](Self::report_offline) and stays away is reported at
    /// least once, even if their server or the handler crashes. Other players are reported if a handler
    /// has seen them. Without faults there is exactly one event. With faults, events can repeat, or be
    /// about a player whose server is paused or cut off, and a player can always log in while one is being
    /// handled. So make the handler idempotent.
    ///
    /// Up to 256 events can be unacknowledged, one for each player. A stream that acknowledges none for
    /// 30 s lets another take over. A node that most others cannot reach gets no events. A leave waits up
    /// to 2 s for the events that have been received.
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
    /// assert_eq!((event.key(), event.cause()), ("alice", headcount::roster::Cause::Dropped));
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
        // The task could not tell the caller that the name is too long, or that the node has stopped.
        check_lease_key(self.name(), self.backend.max_key_bytes())?;
        self.backend.mark_count(self.name()).await?;
        Ok(OfflineEvents::open(&self.services, &self.decoding, after))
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
        let meta = json::encode(meta)?;
        self.track_encoded(key.as_ref(), &meta).await
    }

    /// Like [`track`](Self::track), with the JSON of an `M`.
    #[doc(hidden)] // for the npm package
    pub async fn track_encoded(&self, key: &str, meta: &[u8]) -> Result<Guard<M>> {
        let written = if let Some(presence) = self.early() {
            (self.untyped())
                .write_login_when_ready(presence, key.into(), meta.into())
                .await?
        } else {
            self.write_login(key, meta).await?
        };
        self.finish_login(key, written, None, None).await
    }

    /// Like [`track`](Self::track), but returns `None` if the roster already has `limit` other
    /// players. A player's further sessions take no seat. Each server's requests are decided in order,
    /// and thousands can call at once. Sessions of `track` count, and can fill a roster beyond `limit`.
    ///
    /// In a cluster, the leader decides in memory. That takes one round trip, or two after five seconds
    /// without a request. A call waits during an election. If there can be no leader, it fails at once,
    /// unless the player already has a seat on this node, connected or away.
    ///
    /// The seats of a server that is paused or cut off are free once it is Down and their reconnect
    /// window has ended. When it returns, it checks them before other servers list them again. Those above
    /// their `limit` end, the latest logins first, and [`Guard::ended`] returns `SeatLost`. A server that
    /// the leader has not marked Down loses no seat.
    ///
    /// On Redis, a script decides in one round trip, and the same applies to a server whose lease was
    /// revoked. For about three seconds after Redis has lost its data or has first started, calls wait.
    ///
    /// A future that is no longer polled delays nobody, but may hold its seat. Dropping it withdraws
    /// the request or frees the seat.
    ///
    /// Dropping the guard frees the seat, but a caller on another server may be refused until that
    /// has replicated or has reached Redis, so await [`Guard::end`] before you offer the seat to
    /// someone else. To keep it through a page reload or a crash, use
    /// [`reconnect_window`](Self::reconnect_window).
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
    /// Those of `track`, and [`Error::TryAgain`] if there can be no leader, or if it has not answered
    /// within `home_wait`. After an error, nothing remains tracked.
    pub async fn try_track(
        &self,
        key: impl AsRef<str>,
        meta: &M,
        limit: usize,
    ) -> Result<Option<Guard<M>>>
    where
        M: Serialize,
    {
        let (key, meta) = (key.as_ref(), json::encode(meta)?);
        let seat = if let Some(presence) = self.early() {
            (self.untyped())
                .take_seat_when_ready(presence, key.into(), meta, limit)
                .await
        } else {
            self.take_seat(key, meta, limit).await
        };
        let limit = Some(u32::try_from(limit).unwrap_or(u32::MAX));
        Ok(match seat? {
            Some(written) => Some(self.finish_login(key, written, limit, None).await?),
            None => None,
        })
    }

    /// Takes over the session that a [`token`](Guard::token) names, on any server. Returns a new guard, and
    /// the session's metadata as in [`Session::meta`]. Call it when a client reconnects by itself, with the
    /// options of the login: **a login starts a visit, and a reconnect can neither start one nor end another.**
    ///
    /// The session may be away or connected. It keeps its metadata, its seat, its token and the time of its
    /// login, and has a new [`reference`](Guard::reference). Its previous guard ends with `Resumed`, and its player
    /// causes no offline event. Of simultaneous calls, exactly one guard remains. A kick or an exclusive login
    /// that follows the visit's login ends it, also if this server learns of that only later.
    ///
    /// It waits as an [`exclusive`](Self::exclusive) login does, and for a seat also as `try_track` does. On Redis
    /// it takes two round trips. If the future is dropped, the session is unchanged or away.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// use headcount::{DisconnectReason, Error};
    ///
    /// let window = std::time::Duration::from_secs(60);
    /// let online = node.roster::<u32>("online").reconnect_window(window).exclusive();
    /// let token = online.track("alice", &7).await?.token(); // then her phone loses its connection
    /// let (_phone, level) = online.resume("alice", &token).await?; // on any server
    /// assert_eq!(level, Some(7));
    ///
    /// let _desktop = online.track("alice", &8).await?;
    /// let refusal = online.resume("alice", &token).await.unwrap_err();
    /// assert!(matches!(refusal, Error::NotResumed { reason: DisconnectReason::Replaced, .. }));
    /// # node.leave().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NotResumed`] is final, and has one of these reasons:
    ///
    /// | reason | the session |
    /// |---|---|
    /// | `Requested` | was kicked within the last hour |
    /// | `Replaced` | was replaced by an exclusive login within the last hour, or its player has another in this exclusive roster |
    /// | `SeatLost` | has lost its seat during this call |
    /// | `Expired` | has ended otherwise, has been away for too long, or is unknown |
    ///
    /// After any other error, the client can try again. [`Error::TryAgain`] also means that this node lacks the
    /// session, and cannot ask every node that may have it.
    pub async fn resume(
        &self,
        key: impl AsRef<str>,
        token: impl AsRef<str>,
    ) -> Result<(Guard<M>, Option<M>)>
    where
        M: DeserializeOwned,
    {
        let key = key.as_ref();
        let resumed = self.resume_visit(key, token.as_ref()).await;
        self.decoding
            .record_resume(key, resumed.as_ref().map(|it| &it.1));
        let (guard, meta) = resumed?;
        Ok((guard, self.decoding.codec.decode(self.name(), &meta)))
    }

    /// Stores one value for the whole roster, such as a party's mode, which [`Rosters`](crate::Rosters)
    /// lists. Of concurrent writes, the last wins.
    ///
    /// The info is listed while the roster has a session, and is deleted when none can return. A later roster of
    /// this name does not inherit it. If Redis loses it, the nodes of the roster's sessions restore it.
    ///
    /// # Errors
    /// [`Error::EmptyRoster`] if this node lists no session, [`Error::TooLarge`] beyond 4 KiB of JSON,
    /// [`Error::NotSerializable`], and [`Error::OutOfMemory`].
    pub async fn set_info(&self, info: &impl Serialize) -> Result<()> {
        let info = json::encode(info)?;
        check_size("roster's info", info.len(), MAX_INFO_BYTES)?;
        match self.early() {
            Some(presence) => self.untyped().set_info_when_ready(presence, info).await,
            None => self.backend.set_info(self.name(), &info).await,
        }
    }

    /// Ends all sessions of a player on all servers, also those that are away, and frees their seat.
    /// Returns how many this node listed. Their guards' [`ended`](Guard::ended) returns `Requested`.
    ///
    /// It waits as [`Guard::end`] does. A server that is paused or cut off ends its guards when it
    /// returns, if that is within an hour. A later login is spared, so to ban a player, refuse that
    /// yourself.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// let online = node.roster::<()>("online");
    /// let alice = online.track("alice", &()).await?;
    /// assert_eq!(online.kick("alice").await?, 1); // on any server
    /// assert_eq!(alice.ended().await, headcount::DisconnectReason::Requested);
    /// # node.leave().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`Guard::end`]. After [`Error::NotConfirmed`], the kick still takes effect.
    pub async fn kick(&self, key: impl AsRef<str>) -> Result<usize> {
        self.kick_with_reason(key, "").await
    }

    /// Like [`kick`](Self::kick), with a text for the player, which [`Guard::kick_reason`] returns. An empty
    /// one is none.
    ///
    /// # Errors
    /// Those of `kick`, and [`Error::TooLarge`] above 123 bytes, which is what a WebSocket's close frame holds.
    pub async fn kick_with_reason(
        &self,
        key: impl AsRef<str>,
        reason: impl AsRef<str>,
    ) -> Result<usize> {
        let (key, reason) = (key.as_ref(), reason.as_ref());
        check_size("a kick's reason", reason.len(), MAX_KICK_REASON_BYTES)?;
        if let Some(presence) = self.early() {
            return self
                .untyped()
                .kick_when_ready(presence, key.into(), reason.into())
                .await;
        }
        Box::pin(self.backend.kick(self.name(), key, reason)).await
    }

    /// The number of players.
    pub async fn count(&self) -> Result<usize> {
        let players = self.backend.count(self.name()).await?;
        self.decoding.record_read("count", [], &players);
        Ok(players)
    }

    /// A player's sessions, in the order of a [`List`]. Empty if the player is not there.
    pub async fn get(&self, key: impl AsRef<str>) -> Result<Vec<Session<M>>>
    where
        M: DeserializeOwned,
    {
        let sessions = self.backend.sessions_of(self.name(), key.as_ref()).await?;
        (self.decoding).record_read("get", [key.as_ref().as_bytes()], &sessions);
        Ok(self.decoding.sessions(&sessions))
    }

    /// All players. For a large roster, prefer [`page`](Self::page).
    pub async fn list(&self) -> Result<List<M>>
    where
        M: DeserializeOwned,
    {
        let local = self.backend.all_players(self.name()).await?;
        let presences = local.presence.presences(local.topic).await?;
        self.decoding.record_read("list", [], &presences);
        Ok(self.decoding.list(&presences))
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
        let local = self.backend.all_players(self.name()).await?;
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
            players: self.decoding.list(&page.presences),
            next: page.next.as_deref().map(results::text),
        })
    }

    /// Streams all players: first those who are there, and then each change. A node's streams of one
    /// roster share their work, and count as one of `max_watches`.
    ///
    /// # Errors
    /// [`Error::TooMany`] beyond `max_watches`.
    pub async fn watch(&self) -> Result<Updates<M>> {
        let local = self.backend.all_players(self.name()).await?;
        let players = self.open_stream(async { AllPlayers::open(local) }).await?;
        self.decoding.record_read("watch", [], &());
        Ok(Updates::new(players, self.decoding.clone()))
    }

    /// Like [`watch`](Self::watch), but only for some players, such as a friends list. A change costs
    /// only its followers. Each follower counts as one of `max_watches`, and its keys count towards
    /// `max_memory_bytes`.
    ///
    /// A follower of 100 players takes under 4 kB. The node also keeps each followed player once.
    ///
    /// # Errors
    /// [`Error::TooMany`] beyond `max_watches`, and [`Error::OutOfMemory`].
    pub async fn follow(&self, keys: impl IntoIterator<Item: AsRef<str>>) -> Result<Follower<M>> {
        let keys: Arc<[Blob]> = (keys.into_iter())
            .map(|key| key.as_ref().as_bytes().into())
            .collect();
        let followed = Arc::clone(&keys);
        let local = self.backend.followed_players(self.name()).await?;
        let _loaded = self.backend.load_players(self.name(), &keys).await?;
        let open = async move { FollowedPlayers::open(local, &followed).await };
        let players = self.open_stream(open).await?;
        self.decoding
            .record_read("follow", keys.iter().map(|key| &**key), &());
        Ok(Follower::new(players, self.decoding.clone()))
    }

    /// Opens one stream for many followers.
    #[doc(hidden)] // for the npm package
    pub async fn follower_group(&self) -> Result<FollowerGroup> {
        let local = self.backend.followed_players(self.name()).await?;
        self.open_stream(FollowerGroup::open(local)).await
    }

    /// Waits until a group can add these players. Keep the result until it has.
    #[doc(hidden)] // for the npm package
    pub async fn load_players(&self, players: &[Blob]) -> Result<Source> {
        self.backend.load_players(self.name(), players).await
    }

    /// The sessions of a player in an update of a group.
    #[doc(hidden)] // for the npm package
    pub fn sessions_json<'a>(&self, player: &'a Player) -> &'a str {
        self.decoding.sessions_json(player).get()
    }
}

fn check_size(what: &'static str, bytes: usize, limit: usize) -> Result<()> {
    (bytes <= limit).then_some(()).ok_or(Error::TooLarge {
        what,
        bytes,
        limit,
        name: "a fixed limit",
    })
}

impl<M> Clone for Roster<M> {
    fn clone(&self) -> Self {
        Self {
            backend: self.backend.clone(),
            services: Arc::clone(&self.services),
            decoding: self.decoding.clone(),
            options: self.options,
        }
    }
}

impl<M> fmt::Debug for Roster<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Roster").field(&self.name()).finish()
    }
}

//! The Presence API: Colyseus' method names and argument order, with Redis's replies.
//!
//! Keys, members, fields and values are bytes. A write returns once this node has applied it, and
//! is replicated to every peer asynchronously. Each method behaves like the Redis command of the
//! same name. Where Colyseus' `LocalPresence` differs from Redis, this API follows Redis.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;

use crate::pubsub::Subscription;
use crate::types::ack::Ack;
use crate::types::args::{Arg, Args};
pub use crate::types::error::{Error, Result};
use crate::types::reply::Ttl;
use crate::types::values::Values;

/// Shared data and pub/sub for a cluster of game servers.
///
/// Cloning a handle is cheap, and any thread may call any method.
///
/// # Examples
/// Code that is generic over `Presence` runs on a node, on the Redis backend and in process:
///
/// ```
/// # use headcount_presence as headcount;
/// use headcount::{Error, LocalPresence, Presence};
///
/// /// Adds a player to the lobby, and returns a ticket number that is unique in the cluster.
/// async fn enter(presence: &impl Presence, player: &str) -> Result<i64, Error> {
///     presence.owned().sadd("lobby", player).await?; // removed if this node crashes
///     presence.atomic().incr("ticket").await
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let presence = LocalPresence::new(); // or `node.presence()`
/// assert_eq!(enter(&presence, "alice").await?, 1);
/// assert_eq!(enter(&presence, "bob").await?, 2);
/// assert_eq!(presence.scard("lobby").await?, 2);
/// # Ok(())
/// # }
/// ```
///
/// # Before the node is ready
/// A node that is not ready lacks the cluster's data, so every command on data waits. The waiting
/// commands start in the order of their first polls, and before any later call. One that has waited for
/// `home_wait` fails with [`NotReady`](crate::TryAgain::NotReady), which says what the node is waiting for.
/// It has had no effect then, nor if its future is dropped while it waits. A blocking pop's timeout
/// begins after that wait.
///
/// [`subscribe`](Self::subscribe) and [`publish`](Self::publish) do not wait. A message is only
/// delivered after the writes that were waiting when it was published.
///
/// # Dropping a future
/// A future may be dropped at any time, as `tokio::select!` and `tokio::time::timeout` do. A
/// command starts when its future is first polled. Dropping the future after that has the following
/// effect:
///
/// | command | on a node |
/// |---|---|
/// | reads | nothing to undo |
/// | writes, [`publish`](Self::publish) | applied at the first poll and not rolled back: the future only waits for [acknowledgements](Self::acknowledged), or for an [overloaded](Ack::Local) cluster |
/// | [`subscribe`](Self::subscribe), [`psubscribe`](Self::psubscribe) | the subscription ends |
/// | [`rpop`](Self::rpop), [`lpop`](Self::lpop), [`brpop`](Self::brpop), [`blpop`](Self::blpop) | a popped element is returned to its list |
/// | other [atomic commands](#atomic-commands) | may or may not be executed, as after [`Error::OutcomeUnknown`] |
///
/// With the Redis backend, a write also may or may not be executed, and an element popped by `rpop`
/// or `lpop` is lost. `brpop` and `blpop` return theirs to the list.
///
/// # Atomic commands
/// Most commands execute on the calling node and are eventually consistent: concurrent writes
/// merge. *Atomic commands* are those whose result must not be returned twice: pops, `set_nx`,
/// `getset`, `compare_and_set`, and increments through [`atomic`](Self::atomic). They execute one
/// at a time on the *leader*, which the voters elect with Raft. They return once a majority of the
/// voters and the calling node have the write. The guarantees are:
///
/// - Each result is returned once in the whole cluster. It can repeat only if all voters that had it
///   are lost, or after a side without a majority has proceeded.
/// - A command sees every write that the calling node had made or received before the call.
/// - A caller that gets a reply sees what the key's previous users had written before they changed
///   it: the next holder of a lock reads the previous holder's writes, and the consumer of a job
///   reads the producer's.
/// - If the leader fails, the call is retried on the next one with the same call ID, and is not
///   executed twice.
/// - At most one side of a partition has a leader, and the others return [`Error::TryAgain`] at once.
///   With `home_requires = "any"`, a side that has had no majority for 30 seconds elects its own.
/// - [`Error::TryAgain`] means that the command had no effect, except that a pop may have removed an
///   element. The caller's node returns that to its list, unless it stops first. After
///   [`Error::OutcomeUnknown`] the command may have been executed.
/// - A leaving node waits up to five seconds for the results of its pending calls.
///   [`Error::Closed`] then means the same as [`Error::TryAgain`], unless no leader has reported on
///   a pop in that time.
/// - Blocked pops of a list are served in the order in which they started, according to each
///   calling node's clock.
///
/// # Errors of all commands
/// In addition to the errors listed for each method, a write can fail with [`Error::Closed`] once
/// the node has left, and with [`Error::OutOfMemory`] if it may add data and the executing node is
/// over `max_memory_bytes`. Through an [acknowledging](Self::acknowledged) handle it can also fail
/// with [`Error::TooFewPeers`], or with [`Error::NotConfirmed`], in which case the write is kept.
pub trait Presence: Clone + Send + Sync + 'static {
    /// The `ClusterPresence` behind this handle, if it writes shared entries to a replica in this
    /// process. An import uses it for the types that this trait lacks.
    #[doc(hidden)]
    fn as_replica(&self) -> Option<&dyn std::any::Any> {
        None
    }

    /// Subscribes to a topic. Returns once every connected peer has confirmed the subscription or
    /// left, so that later publishes on any node are delivered, or after a bounded wait. Dropping
    /// the [`Subscription`] unsubscribes.
    ///
    /// If the node already receives the topic, it returns at once. Otherwise it waits at most half
    /// a second for a paused or overloaded peer, and the subscription gets a gap when that peer
    /// confirms it. See [`subscribe_wait`](crate::Limits::subscribe_wait).
    ///
    /// # Errors
    /// [`Error::TooLarge`] for the topic, [`Error::TooMany`] subscriptions, [`Error::Closed`].
    fn subscribe(&self, topic: impl Arg) -> impl Future<Output = Result<Subscription>> + Send;

    /// Subscribes to all topics that match a Redis glob (`*`, `?`, `[a-z]`, `\` escapes).
    ///
    /// A published topic is tested against each pattern whose literal beginning and end fit it, so
    /// put what tells your patterns apart at one of their ends, as in `user:*:42`.
    ///
    /// # Errors
    /// As [`subscribe`](Self::subscribe).
    fn psubscribe(&self, pattern: impl Arg) -> impl Future<Output = Result<Subscription>> + Send;

    /// Ends all subscriptions to a topic that were made through this handle or its clones, and
    /// returns their number. A [`Subscription`] still yields the messages that it has queued, then
    /// `None`. Pattern subscriptions are not affected.
    ///
    /// # Errors
    /// [`Error::Closed`].
    fn unsubscribe(&self, topic: impl Arg) -> impl Future<Output = Result<usize>> + Send;

    /// Sends a message to every subscriber in the cluster, at most once and in order per publisher
    /// and topic. Returns the number of subscriptions to which it was addressed.
    ///
    /// # Errors
    /// [`Error::TooLarge`] for topic or message, [`Error::Closed`].
    fn publish(
        &self,
        topic: impl Arg,
        message: impl Arg,
    ) -> impl Future<Output = Result<usize>> + Send;

    /// Topics with at least one subscriber anywhere in the cluster, in byte order; with a pattern,
    /// those that match it. As in Redis's `PUBSUB CHANNELS`, subscriptions by pattern do not count.
    ///
    /// # Errors
    /// [`Error::TooLarge`] for the pattern, [`Error::Closed`].
    fn channels(&self, pattern: Option<&str>) -> impl Future<Output = Result<Vec<Bytes>>> + Send;

    /// How many of the keys exist. A key that is named twice counts twice.
    ///
    /// # Errors
    /// [`Error::TooMany`] keys, [`Error::Closed`].
    fn exists(&self, keys: impl Args) -> impl Future<Output = Result<usize>> + Send;

    /// Sets a string. It replaces an earlier value of any type, and its expiry.
    ///
    /// # Errors
    /// [`Error::TooLarge`] for key or value, [`Error::Closed`].
    fn set(&self, key: impl Arg, value: impl Arg) -> impl Future<Output = Result<()>> + Send;

    /// Sets a string that expires after `seconds`.
    ///
    /// # Errors
    /// [`Error::InvalidExpiry`] unless `seconds` is positive; [`Error::TooLarge`],
    /// [`Error::Closed`].
    fn setex(
        &self,
        key: impl Arg,
        value: impl Arg,
        seconds: i64,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Sets a key to expire after `seconds`; zero or a negative number deletes it. Returns whether
    /// the key existed.
    ///
    /// # Errors
    /// [`Error::InvalidExpiry`] if the deadline overflows the clock's range in either direction;
    /// [`Error::Closed`].
    fn expire(&self, key: impl Arg, seconds: i64) -> impl Future<Output = Result<bool>> + Send;

    /// Removes the expiry of a key. Returns whether it had one.
    ///
    /// # Errors
    /// [`Error::Closed`].
    fn persist(&self, key: impl Arg) -> impl Future<Output = Result<bool>> + Send;

    /// Returns the remaining time to live of a key.
    ///
    /// # Errors
    /// [`Error::Closed`].
    fn ttl(&self, key: impl Arg) -> impl Future<Output = Result<Ttl>> + Send;

    /// Returns the value of a string, or `None` if the key does not exist.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn get(&self, key: impl Arg) -> impl Future<Output = Result<Option<Bytes>>> + Send;

    /// Deletes keys; returns how many existed.
    ///
    /// # Errors
    /// [`Error::TooMany`] keys, [`Error::Closed`].
    fn del(&self, keys: impl Args) -> impl Future<Output = Result<usize>> + Send;

    /// Adds members to a set; returns how many were new.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::TooLarge`], [`Error::TooMany`], [`Error::WrongArity`] without
    /// members, [`Error::Closed`].
    fn sadd(&self, key: impl Arg, members: impl Args)
    -> impl Future<Output = Result<usize>> + Send;

    /// Returns all members of a set, in no particular order. Until the set changes, all reads share
    /// one cached list, unless the set has more than
    /// [`MAX_CACHED_MEMBERS`](crate::types::limits::MAX_CACHED_MEMBERS) members.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn smembers(&self, key: impl Arg) -> impl Future<Output = Result<Values>> + Send;

    /// Whether a set has a member; false when there is no such key.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn sismember(
        &self,
        key: impl Arg,
        member: impl Arg,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// Removes members from a set; returns how many were in it.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::TooMany`], [`Error::WrongArity`] without members,
    /// [`Error::Closed`].
    fn srem(&self, key: impl Arg, members: impl Args)
    -> impl Future<Output = Result<usize>> + Send;

    /// The number of members of a set.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn scard(&self, key: impl Arg) -> impl Future<Output = Result<usize>> + Send;

    /// The members that are in all of the sets.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::TooMany`], [`Error::WrongArity`] without keys,
    /// [`Error::Closed`].
    fn sinter(&self, keys: impl Args) -> impl Future<Output = Result<Vec<Bytes>>> + Send;

    /// Sets a field of a hash. Returns whether the field is new.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::TooLarge`], [`Error::Closed`].
    fn hset(
        &self,
        key: impl Arg,
        field: impl Arg,
        value: impl Arg,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// Sets several fields of a hash, given as pairs; returns how many are new.
    ///
    /// # Errors
    /// As [`hset`](Self::hset), and [`Error::TooMany`], [`Error::WrongArity`] without pairs.
    fn hset_multiple(
        &self,
        key: impl Arg,
        pairs: &[(impl Arg + Sync, impl Arg + Sync)],
    ) -> impl Future<Output = Result<usize>> + Send;

    /// Increments a field of a hash, and returns the new value as seen by this node. A missing
    /// field counts as zero.
    ///
    /// # Errors
    /// [`Error::HashValueNotAnInteger`], [`Error::Overflow`], [`Error::WrongType`],
    /// [`Error::TooLarge`], [`Error::Closed`].
    fn hincrby(
        &self,
        key: impl Arg,
        field: impl Arg,
        by: i64,
    ) -> impl Future<Output = Result<i64>> + Send;

    /// [`hincrby`](Self::hincrby) and [`expire`](Self::expire) of the whole hash in one step, as in
    /// Colyseus.
    ///
    /// # Errors
    /// The errors of both commands.
    fn hincrbyex(
        &self,
        key: impl Arg,
        field: impl Arg,
        by: i64,
        seconds: i64,
    ) -> impl Future<Output = Result<i64>> + Send;

    /// Returns the value of a hash field, or `None` if the field or key does not exist.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn hget(
        &self,
        key: impl Arg,
        field: impl Arg,
    ) -> impl Future<Output = Result<Option<Bytes>>> + Send;

    /// All fields of a hash with their values, in no particular order.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn hgetall(&self, key: impl Arg) -> impl Future<Output = Result<Vec<(Bytes, Bytes)>>> + Send;

    /// Whether a hash has a field; false when there is no such key.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn hexists(&self, key: impl Arg, field: impl Arg) -> impl Future<Output = Result<bool>> + Send;

    /// Removes fields from a hash; returns how many were in it.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::TooMany`], [`Error::WrongArity`] without fields,
    /// [`Error::Closed`].
    fn hdel(&self, key: impl Arg, fields: impl Args) -> impl Future<Output = Result<usize>> + Send;

    /// The number of fields of a hash.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn hlen(&self, key: impl Arg) -> impl Future<Output = Result<usize>> + Send;

    /// Increments a counter by one, and returns the new value as seen by this node.
    ///
    /// # Errors
    /// As [`incrby`](Self::incrby).
    fn incr(&self, key: impl Arg) -> impl Future<Output = Result<i64>> + Send {
        self.incrby(key, 1)
    }

    /// Decrements a counter by one, and returns the new value as seen by this node.
    ///
    /// # Errors
    /// As [`incrby`](Self::incrby).
    fn decr(&self, key: impl Arg) -> impl Future<Output = Result<i64>> + Send {
        self.incrby(key, -1)
    }

    /// Increments a counter, and returns the new value as seen by this node. A missing counter
    /// counts as zero.
    ///
    /// # Errors
    /// [`Error::NotAnInteger`], [`Error::Overflow`], [`Error::WrongType`], [`Error::TooLarge`],
    /// [`Error::Closed`].
    fn incrby(&self, key: impl Arg, by: i64) -> impl Future<Output = Result<i64>> + Send;

    /// [`incrby`](Self::incrby), and an expiry of `seconds` unless the key has one, in one step. That is
    /// a rate limiter with a fixed window. Unlike `incr` and then `expire`, it leaves no counter that never
    /// expires after a crash, or beside a `del` on another node.
    ///
    /// ```
    /// # use headcount_presence::{LocalPresence, Presence};
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// let presence = LocalPresence::new();
    /// let attempts = presence.incrby_expire_nx("logins:alice", 1, 60).await?;
    /// assert!(attempts <= 5, "too many attempts in this minute");
    /// # Ok::<(), headcount_presence::Error>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Those of `incrby`, and [`Error::InvalidExpiry`] unless `seconds` is positive.
    fn incrby_expire_nx(
        &self,
        key: impl Arg,
        by: i64,
        seconds: i64,
    ) -> impl Future<Output = Result<i64>> + Send {
        // Only an implementation outside headcount uses these separate steps.
        let key = Bytes::copy_from_slice(&key.arg_bytes());
        async move {
            if seconds <= 0 {
                let command = "incrby_expire_nx";
                return Err(Error::InvalidExpiry { command });
            }
            let sum = self.incrby(&key, by).await?;
            if self.ttl(&key).await? == Ttl::Never {
                self.expire(&key, seconds).await?;
            }
            Ok(sum)
        }
    }

    /// Appends elements to a list, and returns its length as seen by this node. Concurrent pushes
    /// are all kept, in the same order on every node.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::TooLarge`], [`Error::TooMany`], [`Error::WrongArity`] without
    /// values, [`Error::Closed`].
    fn rpush(&self, key: impl Arg, values: impl Args)
    -> impl Future<Output = Result<usize>> + Send;

    /// Adds elements to the head of a list, and returns its length as this node sees it. The last
    /// element given becomes the first of the list.
    ///
    /// # Errors
    /// As [`rpush`](Self::rpush).
    fn lpush(&self, key: impl Arg, values: impl Args)
    -> impl Future<Output = Result<usize>> + Send;

    /// Removes and returns the last element of a list. This is an
    /// [atomic command](Self#atomic-commands).
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::TryAgain`], [`Error::TooMany`] open calls, [`Error::Closed`].
    fn rpop(&self, key: impl Arg) -> impl Future<Output = Result<Option<Bytes>>> + Send;

    /// Removes and returns the first element of a list. This is an
    /// [atomic command](Self#atomic-commands).
    ///
    /// # Errors
    /// As [`rpop`](Self::rpop).
    fn lpop(&self, key: impl Arg) -> impl Future<Output = Result<Option<Bytes>>> + Send;

    /// Pops the last element of the first non-empty list, waiting while all are empty. Returns the
    /// key and the element, or `None` after `timeout`; a timeout of zero waits
    /// indefinitely. The longest-waiting pop in the cluster is served first.
    ///
    /// If a pop is in progress when the timeout expires, the call waits for its result for at most
    /// [`Limits::home_wait`](crate::Limits::home_wait).
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::TryAgain`] without a required majority, [`Error::WrongArity`]
    /// without keys, [`Error::TooMany`] blocked pops, [`Error::Closed`].
    fn brpop(
        &self,
        keys: impl Args,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<(Bytes, Bytes)>>> + Send;

    /// As [`brpop`](Self::brpop), from the head of the list.
    ///
    /// # Errors
    /// As [`brpop`](Self::brpop).
    fn blpop(
        &self,
        keys: impl Args,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<(Bytes, Bytes)>>> + Send;

    /// The number of elements of a list.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn llen(&self, key: impl Arg) -> impl Future<Output = Result<usize>> + Send;

    /// Elements of a list from `start` to `stop`, both included; negative ones count from the end.
    ///
    /// # Errors
    /// [`Error::WrongType`], [`Error::Closed`].
    fn lrange(
        &self,
        key: impl Arg,
        start: i64,
        stop: i64,
    ) -> impl Future<Output = Result<Vec<Bytes>>> + Send;

    /// Sets a string unless the key exists, and returns whether it was set. This is an [atomic
    /// command](Self#atomic-commands).
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::OutOfMemory`], [`Error::TryAgain`], [`Error::OutcomeUnknown`],
    /// [`Error::NotConfirmed`] where `home_requires` is `majority`, [`Error::AtomicOwned`],
    /// [`Error::TooMany`] open calls, [`Error::Closed`].
    fn set_nx(&self, key: impl Arg, value: impl Arg) -> impl Future<Output = Result<bool>> + Send;

    /// [`set_nx`](Self::set_nx) with an expiry of `seconds`, for example for a lock that must
    /// expire if its holder crashes.
    ///
    /// # Errors
    /// As [`set_nx`](Self::set_nx), and [`Error::InvalidExpiry`] unless `seconds` is positive.
    fn set_nx_ex(
        &self,
        key: impl Arg,
        value: impl Arg,
        seconds: i64,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// Sets a string, clears its expiry and returns the previous value. This is an [atomic
    /// command](Self#atomic-commands).
    ///
    /// # Errors
    /// As [`set_nx`](Self::set_nx), and [`Error::WrongType`].
    fn getset(
        &self,
        key: impl Arg,
        value: impl Arg,
    ) -> impl Future<Output = Result<Option<Bytes>>> + Send;

    /// Sets a string if it has the expected value, and returns whether it did. This is an [atomic
    /// command](Self#atomic-commands).
    ///
    /// `None` means a missing key, so a `new` of `None` deletes the key:
    /// `compare_and_set(lock, Some(mine), None)` releases a lock if the caller still holds
    /// it. As with `SET`, any previous expiry is cleared.
    ///
    /// # Errors
    /// As [`getset`](Self::getset).
    fn compare_and_set(
        &self,
        key: impl Arg,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// [`compare_and_set`](Self::compare_and_set) with an expiry of `seconds`:
    /// `compare_and_set_ex(lock, Some(mine), mine, 30)` renews a lock if the caller still holds it.
    ///
    /// # Errors
    /// As [`getset`](Self::getset), and [`Error::InvalidExpiry`] unless `seconds` is positive.
    fn compare_and_set_ex(
        &self,
        key: impl Arg,
        expected: Option<&[u8]>,
        new: impl Arg,
        seconds: i64,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// Returns a handle whose increments and decrements are
    /// [atomic commands](Self#atomic-commands): each call sees the result of the previous
    /// one. They can fail with the errors of [`set_nx`](Self::set_nx). Other commands are not
    /// affected.
    ///
    /// Results are unique only if every increment of the key uses such a handle.
    #[must_use]
    fn atomic(&self) -> Self;

    /// Returns a handle whose writes wait until other nodes have applied them, or fail with
    /// [`Error::NotConfirmed`] after `timeout`. The write is kept in either case. For a single
    /// call, use `presence.acknowledged(..).set(..)`.
    ///
    /// A pop that is not confirmed in time is put back and fails with [`Error::TryAgain`]. Blocking
    /// pops do not wait for other nodes; where that is needed, set `home_requires` to `majority`.
    #[must_use]
    fn acknowledged(&self, ack: Ack, timeout: Duration) -> Self;

    /// Returns a handle that writes ephemeral entries owned by this node. Other nodes hide them
    /// while this node is Down, and remove them when it is Gone.
    ///
    /// A value is owned by its last writer. When that owner leaves, the previous value is not
    /// restored. When the owner of the previous value leaves, the new value remains.
    ///
    /// Atomic commands cannot create ephemeral entries. On this handle and on a
    /// [`session`](Self::session), all of them except pops fail with [`Error::AtomicOwned`].
    #[must_use]
    #[doc(alias = "ephemeral")]
    fn owned(&self) -> Self;

    /// Returns a handle whose writes and subscriptions are owned by a new session, for example one
    /// player's connection. They are removed when the last clone of the handle is dropped, or with
    /// this node. Keep the handle for as long as the connection lasts:
    /// `presence.session().subscribe(..)` as a single expression ends immediately.
    #[must_use]
    fn session(&self) -> Self;
}

//! The synchronous API: the commands that the local replica executes alone.
//!
//! It is a type of its own, so that a call that waits only once the cluster has a second node does
//! not compile.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;

use crate::api::handle::ClusterPresence;
use crate::api::presence::Presence;
use crate::api::track::{
    CountUpdates, PresenceCount, PresenceDiffs, PresencePage, Presences, Present, Tracked, Tracking,
};
use crate::api::watch::{Watch, Watching};
use crate::format::subscription_kind::SubscriptionKind;
use crate::protocol::State;
use crate::pubsub::message::MIN_SHARED_BYTES;
use crate::pubsub::{Reader, Subscription};
use crate::types::args::{Arg, Args};
use crate::types::error::Result;
use crate::types::reply::Ttl;
use crate::types::values::Values;

/// A synchronous handle to a node's data and topics, from `Node::immediate` or
/// [`LocalPresence::immediate`](crate::LocalPresence::immediate).
///
/// **No method waits for the network or the disk**, whatever the state of the cluster. Each takes
/// the node's lock, reads or writes the local replica, and returns. Writes are replicated in the
/// background. Clones are cheap.
///
/// Until the node is ready, reads and writes of data and presence queries fail with
/// [`NotReady`](crate::TryAgain::NotReady), so call `block_on(node.ready())` before the loop. Messages,
/// `track` and watches work at once, and a watch reports the cluster's data as it arrives.
///
/// Reading or deleting a whole key takes time in proportion to its size.
///
/// ```
/// # use headcount_presence as headcount;
/// let presence = headcount::LocalPresence::new().immediate(); // or `node.immediate()`
/// let mut chat = presence.subscribe("chat")?;
///
/// presence.sadd("lobby", "alice")?;
/// presence.publish("chat", "hello all")?;
/// assert_eq!(presence.scard("lobby")?, 1);
/// assert!(chat.try_recv().is_ok());
/// # Ok::<(), headcount::Error>(())
/// ```
///
/// Atomic commands and acknowledged writes wait for other nodes, so only [`Presence`] has them:
///
/// ```compile_fail,E0599
/// # use headcount_presence::{LocalPresence, Presence};
/// LocalPresence::new().immediate().set_nx("seat:7", "alice");
/// ```
#[derive(Debug, Clone)]
pub struct ImmediatePresence {
    presence: ClusterPresence,
    /// The same handle, whose calls do not wait until the node is ready.
    local: ClusterPresence,
}

/// Defines a method for each of these commands of a trait, which the second identifier executes.
macro_rules! local_commands {
    ($api:ident, $execute:ident: $($name:ident($($arg:ident: $type:ty),*) -> $reply:ty;)*) => {$(
        #[doc = concat!("Executes [`", stringify!($api), "::", stringify!($name), "`].")]
        pub fn $name(&self, $($arg: $type),*) -> Result<$reply> {
            self.$execute($api::$name(&self.local, $($arg),*))
        }
    )*};
}

#[allow(clippy::needless_pass_by_value)] // the arguments are those of the traits
impl ImmediatePresence {
    /// The handle must be neither atomic nor acknowledged.
    #[doc(hidden)]
    pub fn new(handle: ClusterPresence) -> Self {
        handle.shared().write_topics(State::shorten_slices);
        handle.shared().loop_priority.add_loop();
        Self::wrap(handle)
    }

    fn wrap(presence: ClusterPresence) -> Self {
        let local = presence.before_ready();
        Self { presence, local }
    }

    /// Returns the asynchronous handle with the same owner, for calls that wait.
    pub fn presence(&self) -> &ClusterPresence {
        &self.presence
    }

    /// Returns a handle whose entries are removed with this node. See [`Presence::owned`].
    #[must_use]
    pub fn owned(&self) -> Self {
        Self::wrap(self.presence.owned())
    }

    /// Returns a handle whose entries are removed with its last clone. See [`Presence::session`].
    #[must_use]
    pub fn session(&self) -> Self {
        Self::wrap(self.presence.session())
    }

    /// Subscribes to a topic. Unlike [`Presence::subscribe`], it returns before the other nodes
    /// know of the subscription, so their messages begin one network delay later. It gets a gap if one
    /// of them has published on the topic at about that time.
    ///
    /// To be sure of every later message, use `call!(node.presence().subscribe(..))`.
    pub fn subscribe(&self, topic: impl Arg) -> Result<Subscription> {
        self.subscribe_to(SubscriptionKind::Topic, &topic.arg_bytes())
    }

    /// Like [`subscribe`](Self::subscribe), for a pattern. See [`Presence::psubscribe`].
    pub fn psubscribe(&self, pattern: impl Arg) -> Result<Subscription> {
        self.subscribe_to(SubscriptionKind::Pattern, &pattern.arg_bytes())
    }

    fn subscribe_to(&self, kind: SubscriptionKind, name: &[u8]) -> Result<Subscription> {
        let subscribe = || (self.local).begin_subscription(kind, name, Reader::Application, None);
        let (subscription, _) = self.with_priority(subscribe)?;
        Ok(subscription)
    }

    /// Executes [`Presence::publish`].
    pub fn publish(&self, topic: impl Arg, message: impl Arg) -> Result<usize> {
        let topic = topic.arg_bytes();
        let message = message.arg_bytes();
        if message.len() >= MIN_SHARED_BYTES {
            return self.execute(self.presence.publish(&*topic, &*message));
        }
        if let Some(held) = self.presence.hold_message(&topic, &message) {
            return held;
        }
        // The node's thread sends it, so that a tick makes no system call for each message.
        self.with_priority(|| {
            self.local
                .shared()
                .write_topics(|state| state.publish(&topic, &message))
        })
    }

    fn execute_if_ready<T>(&self, command: impl Future<Output = Result<T>>) -> Result<T> {
        self.local.shared().check_ready()?;
        self.execute(command)
    }

    fn execute<T>(&self, command: impl Future<Output = T>) -> T {
        let mut command = pin!(command);
        // A command is pending only between the steps that build the presence index.
        loop {
            if let Some(reply) = self.with_priority(|| command.as_mut().now_or_never()) {
                return reply;
            }
        }
    }

    fn with_priority<T>(&self, call: impl FnOnce() -> T) -> T {
        self.local.shared().loop_priority.call(call)
    }

    local_commands! { Presence, execute:
        unsubscribe(topic: impl Arg) -> usize;
    }

    local_commands! { Presence, execute_if_ready:
        channels(pattern: Option<&str>) -> Vec<Bytes>;
        exists(keys: impl Args) -> usize;
        del(keys: impl Args) -> usize;
        expire(key: impl Arg, seconds: i64) -> bool;
        persist(key: impl Arg) -> bool;
        ttl(key: impl Arg) -> Ttl;
        set(key: impl Arg, value: impl Arg) -> ();
        setex(key: impl Arg, value: impl Arg, seconds: i64) -> ();
        get(key: impl Arg) -> Option<Bytes>;
        incr(key: impl Arg) -> i64;
        decr(key: impl Arg) -> i64;
        incrby(key: impl Arg, by: i64) -> i64;
        incrby_expire_nx(key: impl Arg, by: i64, seconds: i64) -> i64;
        sadd(key: impl Arg, members: impl Args) -> usize;
        srem(key: impl Arg, members: impl Args) -> usize;
        smembers(key: impl Arg) -> Values;
        sismember(key: impl Arg, member: impl Arg) -> bool;
        scard(key: impl Arg) -> usize;
        sinter(keys: impl Args) -> Vec<Bytes>;
        hset(key: impl Arg, field: impl Arg, value: impl Arg) -> bool;
        hset_multiple(key: impl Arg, pairs: &[(impl Arg + Sync, impl Arg + Sync)]) -> usize;
        hincrby(key: impl Arg, field: impl Arg, by: i64) -> i64;
        hincrbyex(key: impl Arg, field: impl Arg, by: i64, seconds: i64) -> i64;
        hget(key: impl Arg, field: impl Arg) -> Option<Bytes>;
        hgetall(key: impl Arg) -> Vec<(Bytes, Bytes)>;
        hexists(key: impl Arg, field: impl Arg) -> bool;
        hdel(key: impl Arg, fields: impl Args) -> usize;
        hlen(key: impl Arg) -> usize;
        rpush(key: impl Arg, values: impl Args) -> usize;
        lpush(key: impl Arg, values: impl Args) -> usize;
        llen(key: impl Arg) -> usize;
        lrange(key: impl Arg, start: i64, stop: i64) -> Vec<Bytes>;
    }

    local_commands! { Watching, execute:
        watch(key: impl Arg) -> Watch;
        watch_prefix(prefix: impl Arg) -> Watch;
    }

    local_commands! { Tracking, execute:
        track(topic: impl Arg, key: impl Arg, meta: impl Arg) -> Tracked;
        watch_presences(topic: impl Arg) -> PresenceDiffs;
        watch_presence_counts(prefix: impl Arg) -> CountUpdates;
    }

    local_commands! { Tracking, execute_if_ready:
        presences(topic: impl Arg) -> Presences;
        shared_presences(topic: impl Arg) -> Arc<Presences>;
        presence_count(topic: impl Arg) -> PresenceCount;
        presences_of(topic: impl Arg, key: impl Arg) -> Vec<Present>;
        presence_page(topic: impl Arg, after: Option<&[u8]>, size: usize) -> PresencePage;
        topics_of(key: impl Arg) -> Vec<Bytes>;
        presence_counts(prefix: impl Arg) -> Vec<PresenceCount>;
    }
}

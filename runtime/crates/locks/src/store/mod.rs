//! The interface to the core: what leases, locks and game features need from the node's replica.
//!
//! Only this module uses the core's state and its lock, which `runtime/tests/structure.rs` checks.
//! A method is `async` exactly if it can wait for another node.
//!
//! It does not use `ImmediatePresence`, which tunes the whole node for a game loop.

mod view;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use headcount_cluster::{NodeId, Origin, WallMs};
use headcount_presence::internal::{Isolation, LiveIndex};
use headcount_presence::{
    Arg, Args, ClusterPresence, Error, Presence as _, Subscription, Ttl, Values, Watch,
    Watching as _,
};

pub use self::view::{View, Writer};

/// A handle to the node's data and topics. Clones are cheap.
///
/// Invariant: the inner handle is neither atomic nor acknowledged, and does not wait until the node is
/// ready, so local commands never wait.
#[derive(Debug, Clone)]
pub struct Store(ClusterPresence);

/// Defines a synchronous method for each of these presence commands.
macro_rules! local_commands {
    ($($name:ident($($arg:ident: $type:ty),*) -> $reply:ty;)*) => {$(
        pub fn $name(&self, $($arg: $type),*) -> Result<$reply, Error> {
            let reply = self.0.$name($($arg),*).now_or_never();
            reply.expect("a local command without acknowledgement completes immediately")
        }
    )*};
}

/// Defines a shorthand for each of these getters of [`View`].
macro_rules! getters {
    ($($name:ident() -> $reply:ty;)*) => {$(
        pub fn $name(&self) -> $reply {
            self.read(|view| view.$name())
        }
    )*};
}

impl Store {
    /// Returns a store on the same node as a handle. Its entries are shared.
    pub fn new(presence: &ClusterPresence) -> Self {
        Self(ClusterPresence::new(presence.shared()).before_ready())
    }

    /// Returns a store whose entries are removed with this node.
    #[must_use]
    pub fn owned(&self) -> Self {
        Self(self.0.owned())
    }

    /// Returns a store whose entries are removed with its last clone.
    #[must_use]
    pub fn session(&self) -> Self {
        Self(self.0.session())
    }

    /// Returns a new handle for the application.
    pub fn application_handle(&self) -> ClusterPresence {
        ClusterPresence::new(self.0.shared())
    }

    /// Whether the application's calls still wait. That ends shortly after the replica is ready.
    pub fn holds_calls(&self) -> bool {
        self.0.shared().holds_calls()
    }

    /// Makes a call of the application wait until the node is ready, for at most `home_wait`.
    pub async fn wait_for_ready(&self) -> Result<(), Error> {
        self.0.shared().wait_for_ready().await
    }

    /// Refuses a synchronous call of the application until the node is ready.
    pub fn check_ready(&self) -> Result<(), Error> {
        self.0.shared().check_ready()
    }

    /// The same for a read that cannot fail, which is logged instead.
    pub fn warn_unless_ready(&self, method: &str) {
        self.0.shared().warn_unless_ready(method);
    }

    /// The cluster's time.
    pub fn now(&self) -> WallMs {
        self.0.shared().now()
    }

    getters! {
        origin() -> Origin;
        is_closed() -> bool;
        is_ready() -> bool;
        running_nodes() -> BTreeSet<NodeId>;
        lacks_majority() -> bool;
        check_majority() -> Result<(), Error>;
        lost_writes_at() -> Option<WallMs>;
        proceeded_at() -> Option<WallMs>;
        has_room() -> bool;
        merged_peers() -> BTreeSet<Origin>;
        has_merged_all_peers() -> bool;
        lagging_nodes() -> Vec<NodeId>;
        has_persistence() -> bool;
        is_missing_files() -> bool;
        disk_lag() -> Duration;
    }

    local_commands! {
        exists(keys: impl Args) -> usize;
        del(keys: impl Args) -> usize;
        expire(key: impl Arg, seconds: i64) -> bool;
        persist(key: impl Arg) -> bool;
        ttl(key: impl Arg) -> Ttl;
        setex(key: impl Arg, value: impl Arg, seconds: i64) -> ();
        get(key: impl Arg) -> Option<Bytes>;
        sadd(key: impl Arg, members: impl Args) -> usize;
        srem(key: impl Arg, members: impl Args) -> usize;
        smembers(key: impl Arg) -> Values;
        sismember(key: impl Arg, member: impl Arg) -> bool;
        hset(key: impl Arg, field: impl Arg, value: impl Arg) -> bool;
        hget(key: impl Arg, field: impl Arg) -> Option<Bytes>;
        hgetall(key: impl Arg) -> Vec<(Bytes, Bytes)>;
        hdel(key: impl Arg, fields: impl Args) -> usize;
        hlen(key: impl Arg) -> usize;
        watch(key: impl Arg) -> Watch;
    }

    /// Like `hset`, for a record that actors and locks need even if memory is full.
    pub fn hset_beyond_memory_limit(
        &self,
        key: &str,
        field: &str,
        value: &[u8],
    ) -> Result<(), Error> {
        let pair = [field.as_bytes(), value];
        self.write(|writer| writer.beyond_memory_limit(|it| it.hset(key.as_bytes(), pair)))
    }

    /// Reads under the node's lock. The closure must be short, and must not use a `Store`.
    pub fn read<R>(&self, read: impl FnOnce(View<'_>) -> R) -> R {
        let shared = self.0.shared();
        shared.read(|state, now| read(View::new(state, now)))
    }

    /// Like [`read`](Self::read), for writes that depend on a read or ignore the memory limit.
    pub fn write<R>(&self, write: impl FnOnce(&mut Writer<'_>) -> R) -> R {
        self.0
            .batch(|batch, owner| write(&mut Writer::new(batch.reborrow(), owner)))
    }

    /// Watches a key, with room for `queue` changes.
    pub fn watch_with_queue(&self, key: &[u8], queue: usize) -> Result<Watch, Error> {
        self.0.watch_with_queue(key, queue)
    }

    /// Watches all keys with a prefix, with room for `queue` changes.
    pub fn watch_prefix_with_queue(&self, prefix: &[u8], queue: usize) -> Result<Watch, Error> {
        self.0.watch_prefix_with_queue(prefix, queue)
    }

    /// Starts to maintain the sorted index of a hash.
    pub fn sorted_index(&self, key: &str) -> Result<LiveIndex, Error> {
        LiveIndex::start(&self.0, key.as_bytes(), Isolation::Committed)
    }

    pub async fn set_nx(&self, key: impl Arg, value: impl Arg) -> Result<bool, Error> {
        self.0.set_nx(key, value).await
    }

    pub async fn compare_and_set(
        &self,
        key: impl Arg,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<bool, Error> {
        self.0.compare_and_set(key, expected, new).await
    }

    pub async fn compare_and_set_ex(
        &self,
        key: impl Arg,
        expected: Option<&[u8]>,
        new: impl Arg,
        seconds: i64,
    ) -> Result<bool, Error> {
        self.0.compare_and_set_ex(key, expected, new, seconds).await
    }

    /// Waits for at most `subscribe_wait` until the prompt peers have this node's writes.
    pub async fn wait_for_replication(&self) {
        self.0.shared().wait_for_replication().await;
    }

    /// The same for a fraction of a second, whatever the settings.
    pub async fn wait_briefly_for_replication(&self) {
        self.0.shared().wait_briefly_for_replication().await;
    }

    /// Also waits for all reachable peers that are overdue.
    pub async fn wait_for_full_replication(&self) {
        self.0.shared().wait_for_full_replication().await;
    }

    /// Waits for all reachable peers, and returns whether the writes would survive this node.
    pub async fn confirm_replication(&self) -> bool {
        self.0.shared().confirm_replication().await
    }

    /// The number of this node's last operation.
    pub fn last_seq(&self) -> u64 {
        self.0.shared().read(|state, _| state.last_seq())
    }

    /// Waits for the peers that are not overdue, and returns whether the writes up to a
    /// [`last_seq`](Self::last_seq) would survive this node.
    pub async fn confirm_prompt_copy(&self, seq: u64) -> bool {
        self.0.shared().confirm_prompt_copy(seq).await
    }

    /// Asks the peers to confirm what this node has written, or the leader has for it. A peer that
    /// does not becomes overdue.
    pub fn request_acks(&self) {
        self.0.batch(|batch, _| batch.mark_writes());
    }

    /// Waits for about 100 ms, without a timer of its own.
    pub async fn wait_for_next_poll(&self) {
        let shared = self.0.shared();
        shared.next_tick().await;
        shared.next_tick().await;
    }

    /// Publishes a transient message: an event of an actor must not follow those of its successor.
    pub fn publish(&self, topic: &str, message: &[u8]) -> Result<usize, Error> {
        self.0.publish_transient(topic.as_bytes(), message)
    }

    /// Subscribes to transient messages, and waits only for responsive peers. Also returns the interest version.
    pub async fn subscribe(&self, topic: &str) -> Result<(Subscription, u64), Error> {
        self.0.subscribe_transient(topic.as_bytes()).await
    }

    /// Waits for at most `subscribe_wait` until a node has confirmed an interest version. Returns
    /// all peers that have not.
    pub async fn wait_for_interest(&self, version: u64, node: &NodeId) -> Vec<NodeId> {
        let shared = self.0.shared();
        let wait = self.read(|view| view.limits().subscribe_wait);
        shared
            .wait_until(wait, |state| {
                !state.peers_lacking_interest(version).contains(node)
            })
            .await;
        shared.read(|state, _| state.peers_lacking_interest(version))
    }
}

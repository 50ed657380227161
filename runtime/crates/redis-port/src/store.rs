//! The server's view of the node's data and topics. No other file imports from the presence layer.
//!
//! [`Store`] takes the state lock, and passes a [`Reader`] or a [`Writer`] to its caller. Both have
//! the time at which they were locked, so no key expires during a command, script or transaction.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin, WallMs};
use headcount_presence::Result;
pub(crate) use headcount_presence::api::handle::{AtomicCall, CallGuard};
use headcount_presence::api::handle::{PeerWait, Shared};
pub(crate) use headcount_presence::api::tokenizer;
pub(crate) use headcount_presence::internal::{
    AtomicCommand, AtomicReply, Blob, COUNTS_CHANNEL_PREFIX, ClientSession, ClientSlot, Condition,
    DIFFS_CHANNEL_PREFIX, Database, Edit, ElementKey, End, Health, Isolation, ListEdit,
    ListenerMessage, LiveIndex, MessageListener, NamedValue, NewEntry, NewEntryId,
    NotificationFlags, PrimaryStatus, READS_PER_SAMPLE, ReplacePolicy, ReplaceScore, SHARD_PREFIX,
    Score, ScoreUpdate, SetExpiry, SortedScores, StreamEntry, StreamId, StreamTrim, StreamView,
    SubscriptionId, Table, TrimThreshold, WriteCondition, WriteMark, client_presence_location,
    matches,
};
pub(crate) use headcount_presence::internal::{Histogram, HistogramTotals, Symptom};
pub(crate) use headcount_presence::protocol::{Confirmation, RoundStart};
use headcount_presence::protocol::{QuorumShortfall, State};
pub(crate) use headcount_presence::pubsub::SubscriptionKind;
pub(crate) use headcount_presence::replica::checks::deadline_at;
pub(crate) use headcount_presence::types::integer::parse_integer;
pub(crate) use headcount_presence::types::limits::SLICE_ENTRIES;
pub(crate) use headcount_presence::types::reserved_keys;
pub(crate) use headcount_presence::{
    ClusterPresence, CountUpdates, Error, Event, Limits, Owner, Presence, PresenceDiffs, Presences,
    Stats, Tracking, TryAgain, Type, Watch,
};

type Key<'a> = &'a [u8];
type Names<'a> = &'a [&'a [u8]];

#[derive(Clone)]
pub(crate) struct Store(Arc<Shared>);

/// The node's state while its lock is held.
#[derive(Clone, Copy)]
pub(crate) struct Locked<S> {
    state: S,
    /// For a reader, it is zero while no key has an expiry.
    pub(crate) now: WallMs,
}

pub(crate) type Reader<'a> = Locked<&'a State>;
pub(crate) type Writer<'a> = Locked<&'a mut State>;

/// Defines methods that call those of the same name on a target. After `now`, the time of the lock
/// is passed as the last argument.
macro_rules! delegate {
    ($self:ident: $receiver:ty => $target:expr;
     $($name:ident($($arg:ident: $type:ty),*) $($now:ident)? $(-> $result:ty)?;)*) => {$(
        #[inline]
        pub(crate) fn $name($self: $receiver, $($arg: $type),*) $(-> $result)? {
            $target.$name($($arg,)* $($self.$now)?)
        }
    )*};
}

impl Store {
    pub(crate) fn new(presence: &ClusterPresence) -> Self {
        Self(Arc::clone(presence.shared()))
    }

    pub(crate) fn now(&self) -> WallMs {
        self.0.now()
    }

    #[inline]
    pub(crate) fn read<T>(&self, read: impl FnOnce(Reader<'_>) -> T) -> T {
        self.0.read(|state, now| read(Locked { state, now }))
    }

    pub(crate) fn write<T>(&self, write: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        self.0.write(|state, now| write(&mut Locked { state, now }))
    }

    /// Like [`write`](Self::write), for a change that involves no key and so needs no time.
    pub(crate) fn write_topics<T>(&self, write: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        let now = WallMs(0);
        (self.0).write_topics(|state| write(&mut Locked { state, now }))
    }

    /// Like [`write`](Self::write). A worker thread [sends](crate::connection::direct_writes) the frames itself.
    #[inline]
    pub(crate) fn write_and_send<T>(&self, write: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        let (result, has_frames) =
            (self.0).write_unsent(|state, now| write(&mut Locked { state, now }));
        if has_frames && !crate::connection::direct_writes::schedule_frames() {
            self.0.wake();
        }
        result
    }

    pub(crate) fn send_unsent(&self) {
        self.0.send_unsent();
    }

    /// Performs one step of a long write. Waiting threads get the lock before the next step.
    pub(crate) fn write_fair<T>(&self, write: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        (self.0).write_fair(|state, now| write(&mut Locked { state, now }))
    }

    /// Returns whether a condition that involves no key became true in time.
    pub(crate) async fn wait_until(
        &self,
        timeout: Duration,
        condition: impl Fn(Reader<'_>) -> bool,
    ) -> bool {
        let now = WallMs(0);
        let holds = |state: &State| condition(Locked { state, now });
        self.0.wait_until(timeout, holds).await
    }

    /// Waits for a limited time until the peers know of the subscriptions to these topics.
    pub(crate) async fn confirm_subscriptions(&self, kind: SubscriptionKind, topics: &[Vec<u8>]) {
        self.0
            .confirm_subscriptions(kind, topics, PeerWait::Prompt)
            .await;
    }

    pub(crate) async fn wait_for_replication(&self) {
        self.0.wait_for_replication().await;
    }

    pub(crate) async fn wait_for_full_replication(&self) {
        self.0.wait_for_full_replication().await;
    }
}

#[cfg_attr(not(feature = "lua"), allow(dead_code))]
#[allow(clippy::option_option)] // an expiry, if the key exists
impl<S: Deref<Target = State>> Locked<S> {
    #[inline]
    pub(crate) fn reader(&self) -> Reader<'_> {
        let (state, now) = (&*self.state, self.now);
        Locked { state, now }
    }

    #[inline]
    pub(crate) fn contains(&self, key: Key<'_>) -> bool {
        self.type_of(key).is_some()
    }

    delegate! { self: &Self => self.state;
        // Keys
        exists(keys: Names<'_>) now -> Result<usize>;
        type_of(key: Key<'_>) now -> Option<Type>;
        type_name(key: Key<'_>) now -> Option<&'static str>;
        memory_usage(key: Key<'_>, samples: usize) now -> Option<usize>;
        record_read_sample(key: Key<'_>);
        expires_at(key: Key<'_>) now -> Option<Option<WallMs>>;
        keys_in(database: Database) now -> Table<'_>;
        stored_keys(database: Database) -> (usize, usize);
        // Values
        get(key: Key<'_>) now -> Result<Option<Bytes>>;
        value(key: Key<'_>) now -> Result<Option<Cow<'_, [u8]>>>;
        hash(key: Key<'_>) now -> Result<Table<'_>>;
        hget(key: Key<'_>, field: &[u8]) now -> Result<Option<Bytes>>;
        hlen(key: Key<'_>) now -> Result<usize>;
        hexists(key: Key<'_>, field: &[u8]) now -> Result<bool>;
        members_of(key: Key<'_>) now -> Result<Table<'_>>;
        scard(key: Key<'_>) now -> Result<usize>;
        sismember(key: Key<'_>, member: &[u8]) now -> Result<bool>;
        llen(key: Key<'_>) now -> Result<usize>;
        elements(key: Key<'_>) now -> Result<impl DoubleEndedIterator<Item = (ElementKey, &[u8])>>;
        stream(key: Key<'_>) now -> Result<Option<StreamView<'_>>>;
        // Ephemeral entries
        check_value_is_shared(key: Key<'_>, field: Option<&[u8]>) now -> Result<()>;
        owns(owner: Owner, key: Key<'_>, slot: ClientSlot<'_>) -> bool;
        count_owned(owner: Owner) -> usize;
        owners_in(databases: &[Database]) -> Vec<Owner>;
        is_session_lost(session: ClientSession) -> bool;
        // Topics
        subscribed(kind: SubscriptionKind, is_match: impl Fn(&[u8]) -> bool) -> BTreeSet<&[u8]>;
        subscribers(topic: &[u8]) -> usize;
        notification_flags() -> NotificationFlags;
        // Transactions and replication
        is_in_staged_transaction() -> bool;
        is_round_full() -> bool;
        staged_bytes() -> usize;
        logged_bytes() -> usize;
        last_seq() -> u64;
        count_replicas(mark: &WriteMark) -> usize;
        is_incomplete() -> bool;
        // The node and its peers
        origin() -> Origin;
        uptime() -> Duration;
        limits() -> &Limits;
        has_peer_before_0_1_4() -> bool;
        check_value_bytes(bytes: usize) -> Result<()>;
        stats() -> Stats;
        memory_bytes() -> usize;
        check_memory() -> Result<()>;
        is_disk_failing() -> bool;
        quorum_shortfall() -> Option<QuorumShortfall>;
        primary() -> Option<&NodeId>;
        is_primary() -> bool;
        view_changes() -> u64;
        is_own_name(node: &NodeId) -> bool;
        requires_majority() -> bool;
        may_overlap_calls() -> bool;
        can_read_as_primary(now: WallMs) -> bool;
        is_linked(node: &NodeId) -> Option<bool>;
        is_congested(node: &NodeId, bytes: usize) -> bool;
        redis_addresses() -> impl Iterator<Item = (&NodeId, (String, u16), bool)>;
    }
}

#[cfg_attr(not(feature = "lua"), allow(dead_code))]
impl Writer<'_> {
    #[inline]
    pub(crate) fn reborrow(&mut self) -> Writer<'_> {
        let (state, now) = (&mut *self.state, self.now);
        Locked { state, now }
    }

    /// Rolls the writes back if `write` fails.
    pub(crate) fn transaction<T, E>(
        &mut self,
        write: impl FnOnce(&mut Writer<'_>) -> std::result::Result<T, E>,
    ) -> std::result::Result<T, E> {
        let now = self.now;
        (self.state).transaction(now, |state| write(&mut Locked { state, now }))
    }

    /// Runs `write` as a round of the Raft leader, if this node can start one.
    pub(crate) fn run_round<T>(
        &mut self,
        write: impl FnOnce(&mut Writer<'_>) -> T,
    ) -> RoundStart<T> {
        let now = self.now;
        (self.state).run_round(now, |state| write(&mut Locked { state, now }))
    }

    /// The call must be dropped only after the lock has been released.
    pub(crate) fn begin_atomic(
        &mut self,
        presence: &ClusterPresence,
        command: AtomicCommand,
    ) -> Result<AtomicCall> {
        presence.begin_atomic(self.state, command, self.now)
    }

    /// Runs a write that moves or replaces data, and so is allowed at the memory limit.
    pub(crate) fn beyond_memory_limit<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        let ignored = self.ignore_memory_limit(true);
        let result = write(self);
        self.ignore_memory_limit(ignored);
        result
    }

    delegate! { self: &mut Self => self.state.replica;
        // Keys
        del(keys: Names<'_>) now -> Result<usize>;
        expire_at(key: Key<'_>, at: WallMs) now -> Result<bool>;
        persist(key: Key<'_>) now -> Result<bool>;
        rename_key(source: Key<'_>, target: Key<'_>) now -> Result<()>;
        copy_key(source: Key<'_>, target: Key<'_>) now -> Result<()>;
        mark_sorted_set(key: Key<'_>) now;
        // Values
        set(owner: Owner, key: Key<'_>, value: &[u8], seconds: Option<i64>) now -> Result<()>;
        set_with_expiry(key: Key<'_>, value: &[u8], expiry: SetExpiry) now -> Result<()>;
        set_all(pairs: &[[&[u8]; 2]]) now -> Result<()>;
        hset(owner: Owner, key: Key<'_>, pairs: Names<'_>) now -> Result<usize>;
        hdel(key: Key<'_>, fields: Names<'_>) now -> Result<usize>;
        drop_fields(key: Key<'_>, fields: Names<'_>) now -> Result<usize>;
        store_sorted_set(key: Key<'_>, fields: &[(Blob, Blob)]) now -> Result<()>;
        sadd(owner: Owner, key: Key<'_>, members: Names<'_>) now -> Result<usize>;
        srem(key: Key<'_>, members: Names<'_>) now -> Result<usize>;
        drop_members(key: Key<'_>, members: Names<'_>) now -> Result<usize>;
        store_set(key: Key<'_>, members: Names<'_>) now -> Result<()>;
        push(owner: Owner, end: End, key: Key<'_>, values: Names<'_>) now -> Result<usize>;
        trim_stream(key: Key<'_>, trim: StreamTrim) now -> Result<usize>;
        delete_entries(key: Key<'_>, ids: &[StreamId]) now -> Result<usize>;
        // Ephemeral entries
        open_client_session() -> ClientSession;
        disconnect_client(session: ClientSession);
        reclaim(owner: Owner, key: Key<'_>, field: Option<&[u8]>, value: &[u8]) now -> Result<bool>;
        reclaim_members(owner: Owner, key: Key<'_>, members: Names<'_>) now -> Result<()>;
        remove_owned(owner: Owner, key: Key<'_>, slot: ClientSlot<'_>) now -> Result<bool>;
        // Transactions and settings
        begin_transaction();
        commit_transaction();
        ignore_memory_limit(ignores: bool) -> bool;
        set_notification_flags(flags: NotificationFlags) now -> Result<()>;
    }

    delegate! { self: &mut Self => self.state;
        // Writes that also concern home nodes
        remove_elements(key: Key<'_>, elements: &[ElementKey]) now;
        claim_elements(key: Key<'_>, elements: &[ElementKey]) now;
        edit_list(key: Key<'_>, at: ElementKey, edit: ListEdit, value: &[u8]) now -> Result<()>;
        end_session(owner: Owner) now;
        try_reply_locally(command: &AtomicCommand) now -> Result<Option<AtomicReply>>;
        drive_atomic() now;
        mark_writes() -> WriteMark;
        // Primary mode
        begin_primary_batch() now -> PrimaryStatus;
        execute_as_primary(command: &AtomicCommand) now -> Result<AtomicReply>;
        end_primary_batch();
        confirm_round() -> Confirmation;
        order_after_primary();
        set_redis_address(address: SocketAddr, host: Option<(String, u16)>);
        // Topics
        publish(topic: &[u8], payload: &[u8]) -> Result<usize>;
        notify_keyspace_event(class: NotificationFlags, event: &str, key: Key<'_>);
        listen(kind: SubscriptionKind, names: Names<'_>, listener: &Arc<dyn MessageListener>)
            -> Result<Vec<SubscriptionId>>;
        unsubscribe(kind: SubscriptionKind, name: &[u8], id: SubscriptionId);
    }
}

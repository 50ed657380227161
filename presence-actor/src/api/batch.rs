//! Batches: named commands under one acquisition of the state lock, for the crates above this one.
//!
//! A [`Writer`] offers the commands that are listed here, and never `&mut State`, so its holder cannot
//! do what belongs to the presence actor. It has the time at which it was locked, so no key expires
//! during a command, script or transaction.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin, WallMs};

use super::handle::{AtomicCall, ClusterPresence};
use crate::internal::{
    AtomicCommand, AtomicReply, Blob, ClientSession, ClientSlot, Database, ElementKey, End,
    KeyDump, ListEdit, Loaded, MessageListener, NotificationFlags, SetExpiry, StreamId, StreamTrim,
    StreamView, SubscriptionId, Table, WriteMark,
};
use crate::protocol::{Confirmation, RoundStart, StartupWait, State};
use crate::pubsub::direct::{DirectMessage, Route, SendOutcome};
use crate::pubsub::{Delivery, SubscriptionKind};
use crate::{Limits, Owner, Result, Stats, Type};

type Key<'a> = &'a [u8];
type Names<'a> = &'a [&'a [u8]];

/// The node's state while its lock is held.
#[derive(Debug, Clone, Copy)]
pub struct Locked<S> {
    state: S,
    /// For a reader, it is zero while no key has an expiry.
    pub now: WallMs,
}

/// Shared access, for reads.
pub type Reader<'a> = Locked<&'a State>;
/// Exclusive access, for reads and writes.
pub type Writer<'a> = Locked<&'a mut State>;

/// Defines methods that call those of the same name on a target. After `now`, the time of the lock
/// is passed as the last argument.
macro_rules! delegate {
    ($self:ident: $receiver:ty => $target:expr;
     $($name:ident($($arg:ident: $type:ty),*) $($now:ident)? $(-> $result:ty)?;)*) => {$(
        #[doc = concat!("Calls the core's `", stringify!($name), "`.")]
        #[inline]
        pub fn $name($self: $receiver, $($arg: $type),*) $(-> $result)? {
            $target.$name($($arg,)* $($self.$now)?)
        }
    )*};
}
pub(crate) use delegate;

#[allow(clippy::option_option)] // an expiry, if the key exists
impl<S: Deref<Target = State>> Locked<S> {
    /// Wraps a state that was locked at `now`.
    #[inline]
    pub fn new(state: S, now: WallMs) -> Self {
        Self { state, now }
    }

    /// The state, for its other getters.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// A reader with the same time.
    #[inline]
    pub fn reader(&self) -> Reader<'_> {
        let (state, now) = (&*self.state, self.now);
        Locked { state, now }
    }

    /// Whether a key exists.
    #[inline]
    pub fn contains(&self, key: Key<'_>) -> bool {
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
        dump(key: Key<'_>) now -> Option<KeyDump>;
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
        stats() -> Stats;
        memory_bytes() -> usize;
        check_memory() -> Result<()>;
        is_disk_failing() -> bool;
        startup_wait() -> Option<StartupWait>;
        primary() -> Option<&NodeId>;
        is_primary() -> bool;
        view_changes() -> u64;
        is_own_name(node: &NodeId) -> bool;
        may_overlap_calls() -> bool;
        is_linked(node: &NodeId) -> Option<bool>;
        is_congested(node: &NodeId, bytes: usize) -> bool;
        redis_addresses() -> impl Iterator<Item = (&NodeId, (String, u16), bool)>;
    }
}

impl Writer<'_> {
    /// A writer with the same time and a shorter lifetime.
    #[inline]
    pub fn reborrow(&mut self) -> Writer<'_> {
        let (state, now) = (&mut *self.state, self.now);
        Locked { state, now }
    }

    /// Rolls the writes back if `write` fails.
    pub fn transaction<T, E>(
        &mut self,
        write: impl FnOnce(&mut Writer<'_>) -> std::result::Result<T, E>,
    ) -> std::result::Result<T, E> {
        let now = self.now;
        (self.state).transaction(now, |state| write(&mut Locked { state, now }))
    }

    /// Runs `write` as a round of the Raft leader, if this node can start one.
    pub fn run_round<T>(&mut self, write: impl FnOnce(&mut Writer<'_>) -> T) -> RoundStart<T> {
        let now = self.now;
        (self.state).run_round(now, |state| write(&mut Locked { state, now }))
    }

    /// Begins an atomic command. The call must be dropped only after the lock has been released.
    pub fn begin_atomic(
        &mut self,
        presence: &ClusterPresence,
        command: AtomicCommand,
    ) -> Result<AtomicCall> {
        presence.begin_atomic(self.state, command, self.now)
    }

    /// Runs a write that moves or replaces data, and so is allowed at the memory limit.
    pub fn beyond_memory_limit<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        let ignored = self.ignore_memory_limit(true);
        let result = write(self);
        self.ignore_memory_limit(ignored);
        result
    }

    delegate! { self: &mut Self => self.state.replica;
        // Keys
        del(keys: Names<'_>) now -> Result<usize>;
        flush_key(key: &[u8]) now -> Result<()>;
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
        copy_award_total(key: Key<'_>, pair: [&[u8]; 2]) now -> Result<()>;
        // Backups and imports
        load(key: Key<'_>, dump: &KeyDump, replace: bool) now -> Result<Loaded>;
        load_missing(key: Key<'_>, dump: &KeyDump) now -> Result<Loaded>;
        amend(key: Key<'_>, dump: &KeyDump) now;
        remove_shared(key: Key<'_>) now -> Result<bool>;
        record_restore() now -> Result<()>;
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
        // Writes that also concern atomic commands
        remove_elements(key: Key<'_>, elements: &[ElementKey]) now;
        claim_elements(key: Key<'_>, elements: &[ElementKey]) now;
        edit_list(key: Key<'_>, at: ElementKey, edit: ListEdit, value: &[u8]) now -> Result<()>;
        end_session(owner: Owner) now;
        try_reply_locally(command: &AtomicCommand) now -> Result<Option<AtomicReply>>;
        drive_atomic() now;
        mark_writes() -> WriteMark;
        // Primary mode
        execute_as_primary(command: &AtomicCommand) now -> Result<AtomicReply>;
        confirm_round() -> Confirmation;
        order_after_primary();
        become_primary_candidate();
        set_redis_address(address: SocketAddr, host: Option<(String, u16)>);
        // Topics
        publish(topic: &[u8], payload: &[u8]) -> Result<usize>;
        notify_keyspace_event(class: NotificationFlags, event: &str, key: Key<'_>);
        listen(kind: SubscriptionKind, names: Names<'_>, listener: &Arc<dyn MessageListener>)
            -> Result<Vec<SubscriptionId>>;
        unsubscribe(kind: SubscriptionKind, name: &[u8], id: SubscriptionId);
        // Requests
        register_receiver(topic: &[u8]) -> Result<u64>;
        end_receiver_wait(topic: &[u8], now: WallMs);
        unregister_receiver(topic: &[u8]);
        route_message(topic: &[u8], now: WallMs) -> Vec<Route>;
        broadcast_early(message: &DirectMessage) -> bool;
        publish_to(peer: Origin, message: &DirectMessage, delivery: Delivery) -> SendOutcome;
    }
}

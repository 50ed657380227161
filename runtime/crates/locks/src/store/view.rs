//! What the users of a `Store` can read and write while they hold the node's lock.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin, WallMs};
use headcount_presence::api::batch;
use headcount_presence::internal::Table;
use headcount_presence::protocol::State;
use headcount_presence::{Error, Limits, Owner};

/// The replica, and what the node knows of the cluster, at one instant.
#[derive(Clone, Copy)]
pub struct View<'a> {
    state: &'a State,
    now: WallMs,
}

/// Exposes these getters of [`State`], which documents them.
macro_rules! getters {
    ($($name:ident($($arg:ident: $type:ty),*) -> $reply:ty;)*) => {$(
        pub fn $name(self, $($arg: $type),*) -> $reply {
            self.state.$name($($arg),*)
        }
    )*};
}

/// Exposes these commands of the replica.
macro_rules! read_commands {
    ($($name:ident($($arg:ident),*) -> $reply:ty;)*) => {$(
        pub fn $name(self, $($arg: &[u8]),*) -> Result<$reply, Error> {
            self.state.$name($($arg,)* self.now)
        }
    )*};
}

impl<'a> View<'a> {
    pub(super) fn new(state: &'a State, now: WallMs) -> Self {
        Self { state, now }
    }

    /// Whether the node has loaded the cluster's data.
    pub fn is_ready(self) -> bool {
        self.state.ready().is_some()
    }

    /// When a leaderboard was last deleted, if that was recently.
    pub fn season_end(self, leaderboard: &str) -> Option<WallMs> {
        self.state.season_end(leaderboard.as_bytes(), self.now)
    }

    /// Whether the memory and the voters' volumes have room for writes that add data.
    pub fn has_room(self) -> bool {
        self.state.replica.check_memory().is_ok()
    }

    getters! {
        // This node
        origin() -> Origin;
        limits() -> &'a Limits;
        memory_bytes() -> usize;
        is_closed() -> bool;
        is_incomplete() -> bool;

        // Membership and partitions
        running_nodes() -> BTreeSet<NodeId>;
        lagging_nodes() -> Vec<NodeId>;
        linked_peers() -> Vec<Origin>;
        is_linked(node: &NodeId) -> Option<bool>;
        has_exited(origin: Origin) -> bool;
        may_be_rejoining(node: &NodeId) -> bool;
        merged_peers() -> BTreeSet<Origin>;
        has_merged_all_peers() -> bool;

        // Consensus
        is_leader() -> bool;
        lacks_majority() -> bool;
        check_majority() -> Result<(), Error>;
        lost_writes_at() -> Option<WallMs>;
        proceeded_at() -> Option<WallMs>;

        // Data files
        has_persistence() -> bool;
        is_registered_as_persistent(node: &NodeId) -> bool;
        is_missing_files() -> bool;
        awaited_files() -> &'a BTreeSet<NodeId>;
        disk_lag() -> Duration;

        // Keys and topics
        has_concurrent_values(key: &[u8]) -> bool;
        conflicting_values(key: &[u8], field: Option<&[u8]>) -> Vec<Bytes>;
        has_award_keys() -> bool;
        scan_stored_keys(cursor: u32, visit: impl FnMut(&[u8])) -> u32;
        subscribers(topic: &[u8]) -> usize;
    }

    read_commands! {
        get(key) -> Option<Bytes>;
        expected_value(key) -> Option<Bytes>;
        hash(key) -> Table<'a>;
        hget(key, field) -> Option<Bytes>;
        hexists(key, field) -> bool;
        hlen(key) -> usize;
        members_of(key) -> Table<'a>;
        sismember(key, member) -> bool;
    }
}

/// A batch of writes, whose entries have the store's owner.
pub struct Writer<'a> {
    batch: batch::Writer<'a>,
    owner: Owner,
}

impl<'a> Writer<'a> {
    pub(super) fn new(batch: batch::Writer<'a>, owner: Owner) -> Self {
        Self { batch, owner }
    }

    pub fn view(&self) -> View<'_> {
        View::new(self.batch.state(), self.batch.now)
    }

    /// Lets writes succeed although memory or the voters' volumes are full.
    pub fn beyond_memory_limit<R>(&mut self, write: impl FnOnce(&mut Self) -> R) -> R {
        let ignored = self.batch.ignore_memory_limit(true);
        let result = write(self);
        self.batch.ignore_memory_limit(ignored);
        result
    }

    /// Makes writes that every replica applies either all or not at all.
    pub fn transaction(
        &mut self,
        write: impl FnOnce(&mut Writer<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let owner = self.owner;
        (self.batch).transaction(|batch| write(&mut Writer::new(batch.reborrow(), owner)))
    }

    pub fn hset(&mut self, key: &[u8], pair: [&[u8]; 2]) -> Result<(), Error> {
        self.batch.hset(self.owner, key, &pair).map(drop)
    }

    pub fn hdel(&mut self, key: &[u8], field: &[u8]) -> Result<(), Error> {
        self.batch.hdel(key, &[field]).map(drop)
    }

    pub fn setex(&mut self, key: &[u8], value: &[u8], seconds: i64) -> Result<(), Error> {
        self.batch.set(self.owner, key, value, Some(seconds))
    }

    pub fn sadd(&mut self, key: &[u8], member: &[u8]) -> Result<(), Error> {
        self.batch.sadd(self.owner, key, &[member]).map(drop)
    }

    /// Writes a player's score. Unlike `hset`, it never changes the player's award record.
    pub fn copy_award_total(&mut self, key: &[u8], pair: [&[u8]; 2]) -> Result<(), Error> {
        self.batch.copy_award_total(key, pair)
    }
}

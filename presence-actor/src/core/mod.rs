//! The core state machine: one node's state and the rules that change it.
//!
//! The core has no I/O, clock or task. Its inputs are commands, frames, link events, membership changes and time. Its
//! outputs are frames ([`State::poll_stream`], [`State::poll_bulk`]) and events ([`State::poll_event`]). After every
//! input, the shell polls for outputs until there are none.
//!
//! - `replica/`: the data and its commands. A [`Replica`] cannot access any other part
//! - `topics/`: pub/sub, and direct messages to single nodes
//! - `homed/`: atomic commands, which run on a key's home node
//! - `peer/`: replication, anti-entropy, snapshots and readiness
//! - `disk/`: writing and restoring the data file
//! - [`State`]: the type that combines them

mod disk;
mod event;
pub(crate) mod homed;
mod invariants;
mod members;
pub(crate) mod notices;
pub(crate) mod peer;
mod progress;
pub(crate) mod replica;
#[cfg(test)]
mod tests;
mod time;
mod topics;
mod write_mark;

use std::collections::VecDeque;
use std::ops::Deref;

use bytes::Bytes;
use headcount_cluster::{Member, NodeId, Origin, WallMs};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use self::disk::Disk;
pub use self::disk::{Checkpoint, Restore};
pub use self::event::StateEvent;
use self::homed::Homed;
use self::notices::Notices;
use self::peer::comparison::Comparison;
use self::peer::confirmations::Confirmations;
pub use self::peer::fleet::Shortfall;
use self::peer::forgetting::Forgetting;
use self::peer::load::Loading;
use self::peer::peers::Peers;
use self::peer::pulls::Pulls;
use self::peer::readiness::Readiness;
use self::peer::receive::Arriving;
use self::replica::inspect::{Inspected, Most};
pub use self::replica::{KEEPERS_KEY, Replica};
use self::time::ClockCheck;
use self::topics::early::Early;
use self::topics::gaps::Gaps;
pub use self::write_mark::WriteMark;
use crate::busiest::Busiest;
use crate::dot::Owner;
pub use crate::journal::Journal;
use crate::limits::Limits;
use crate::op::Action;
use crate::portions::Portions;
use crate::pubsub::direct::Direct;
use crate::pubsub::interest::Interest;
use crate::pubsub::topics::{Family, Topics};
use crate::stats::Stats;

/// The complete state of one node.
#[derive(Debug)]
pub struct State {
    /// The data, and the commands on it.
    pub replica: Replica,
    portions: Portions,
    suspicions: u64,
    topics: Topics,
    interest: Interest,
    direct: Direct,
    interest_version: u64,
    homed: Homed,
    peers: Peers,
    /// The last local operation that any peer has acknowledged. That peer may be Gone by now.
    heard_by_somebody: u64,
    forgetting: Forgetting,
    pulls: Pulls,
    arriving: Arriving,
    /// Messages that arrived before the writes that preceded them.
    early: Early,
    loading: Loading,
    comparison: Comparison,
    readiness: Readiness,
    clock_check: ClockCheck,
    disk: Disk,
    gaps: Gaps,
    events: VecDeque<StateEvent>,
    /// Whether something may be waiting to be sent.
    output: bool,
    /// A peer with a queued call or message. A second such peer sets `output`.
    addressee: Option<Origin>,
    confirmations: Confirmations,
    rng: SmallRng,
    stats: Stats,
    notices: Notices,
    /// Counts only messages published on this node, so that the numbers of several nodes can be summed.
    busiest_topics: Busiest,
}

/// Gives every part read access to the replica. Writes must go through `self.replica` explicitly.
impl Deref for State {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl State {
    /// Creates a standalone node that never has peers. `seed` seeds the hashing of names.
    pub fn local(limits: Limits, seed: u64) -> Self {
        Self::with_origin(Origin(0), None, limits, WallMs(0), seed)
    }

    /// Creates a cluster node. `seed` seeds the hashing of names and the choice of peers for anti-entropy. Keep it
    /// secret if names come from untrusted input.
    pub fn clustered(me: &Member, limits: Limits, now: WallMs, seed: u64) -> Self {
        Self::with_origin(me.origin(), Some(me.node.clone()), limits, now, seed)
    }

    fn with_origin(origin: Origin, node: Option<NodeId>, limits: Limits, now: WallMs, seed: u64) -> Self {
        Self {
            replica: Replica::new(origin, node, limits, now, seed),
            suspicions: 0,
            portions: Portions::default(),
            topics: Topics::new(seed),
            interest: Interest::new(seed),
            direct: Direct::default(),
            interest_version: 0,
            homed: Homed::default(),
            peers: Peers::default(),
            heard_by_somebody: 0,
            forgetting: Forgetting::default(),
            arriving: Arriving::default(),
            early: Early::default(),
            loading: Loading::default(),
            comparison: Comparison::default(),
            pulls: Pulls::default(),
            readiness: Readiness::default(),
            clock_check: ClockCheck::default(),
            disk: Disk::default(),
            gaps: Gaps::default(),
            events: VecDeque::new(),
            output: false,
            addressee: None,
            confirmations: Confirmations::default(),
            rng: SmallRng::seed_from_u64(seed),
            stats: Stats::default(),
            notices: Notices::default(),
            busiest_topics: Busiest::default(),
        }
    }

    /// How many times a member has been marked Down. While this is unchanged, every node that was Up is still Up or is
    /// Gone.
    pub fn suspicions(&self) -> u64 {
        self.suspicions
    }

    /// Returns the next event for the shell.
    pub fn poll_event(&mut self) -> Option<StateEvent> {
        self.events.pop_front()
    }

    /// Returns whether there may be something to send, and clears that flag.
    pub fn take_output(&mut self) -> bool {
        self.tell_peers_of_writes();
        std::mem::take(&mut self.output) | self.addressee.take().is_some()
    }

    /// Takes the peer for which the last input queued a frame, if it is the only such peer and nothing else is queued
    /// for it. The caller must send the frame.
    pub(crate) fn take_addressee(&mut self) -> Option<Origin> {
        self.addressee.take_if(|to| !self.output && self.peers.get(to).is_some_and(|peer| peer.outbox.len() == 1))
    }

    fn tell_peers_of_writes(&mut self) {
        if std::mem::take(&mut self.replica.has_logged) {
            self.peers.touch_all();
            self.output = true;
        }
    }

    /// Describes the visible contents of a key. Returns `None` if the key does not exist.
    pub fn inspect(&self, key: &[u8], most: Most, now: WallMs) -> Option<Inspected> {
        self.look_at(key, self.home_of(key), most, now)
    }

    /// The keys that this node recently wrote most and the topics that it published to most, each with its approximate
    /// rate per second.
    pub fn busiest(&self, most: usize) -> [Vec<(Bytes, f64)>; 2] {
        [&self.busiest_keys, &self.busiest_topics].map(|busiest| busiest.first(most, self.limits.gossip_interval))
    }

    /// Whether a snapshot is being loaded. Its entries become visible before the version vector covers them.
    pub fn is_loading(&self) -> bool {
        self.loading.is_under_way()
    }

    /// Allocates the identifier of a new handle family.
    pub(crate) fn open_family(&mut self) -> Family {
        self.topics.open_family()
    }

    /// Ends a session and removes its entries and subscriptions on all nodes.
    pub fn end_session(&mut self, session: Owner, now: WallMs) {
        if self.closed {
            return;
        }
        if self.keyspace.ledger.owns_any(self.me, session) {
            self.replica.commit(now, Action::EndSession { session });
        }
        for (kind, name) in self.topics.remove_session(session) {
            self.interest_changed(kind, &name);
        }
    }

    /// Closes the node: all further commands fail and subscriptions end. Entries are left unchanged.
    pub fn close(&mut self) {
        self.replica.closed = true;
        self.await_confirmations();
        self.topics.close();
        self.close_homed();
        self.replica.keyspace.watches.close();
    }

    /// Takes data that is expensive to drop. The caller should drop it where that blocks nothing else.
    pub fn take_litter(&mut self) -> Option<impl Send + use<>> {
        self.loading.take_litter()
    }

    /// Does one bounded slice of background work. Returns whether more remains.
    pub fn work(&mut self, now: WallMs) -> bool {
        self.work_on_rest(now);
        self.replica.drop_doomed(self.portions.slice_rows);
        self.merge_slice(now);
        self.replica.tell_watchers(None, now);
        self.handle_time(now);
        self.settle(now);
        let due = self.keyspace.deadlines.is_due(now) || self.homed_has_work(now);
        due || self.has_rest() || !self.doomed.is_empty() || self.loading.is_merging()
    }

    /// Returns the node's metrics.
    pub fn stats(&self) -> Stats {
        let mine = self.origins.get(self.me);
        let mut owned_rows: Vec<(Origin, usize)> = vec![(mine.origin, 0)];
        for (ix, places) in self.keyspace.ledger.owned_by_origin() {
            match self.origins.name(ix) {
                origin if ix == self.me => owned_rows[0] = (origin, places),
                origin => owned_rows.push((origin, places)),
            }
        }
        Stats {
            keys: self.keyspace.keys.len(),
            rows: self.keyspace.ledger.rows(),
            memory_bytes: self.keyspace.ledger.bytes_with_indexes(),
            memory_limit: self.limits.max_memory_bytes,
            owned_rows,
            type_conflicts: self.keyspace.type_conflicts(),
            origins: self.origins.len(),
            subscriptions: self.topics.count(),
            open_calls: self.open_calls(),
            watches: self.keyspace.watches.count(),
            oplog_bytes: self.origins.iter().map(|(_, state)| state.log.bytes()).sum(),
            queued_bytes: self.peers.values().map(|peer| peer.outbox.message_bytes()).max().unwrap_or(0),
            unconfirmed_ops: self.unconfirmed(),
            disk_behind_seconds: self.disk_behind().as_secs(),
            disks_absent: self.absent_keepers().len(),
            counter_tombstones: self.keyspace.spent.len(),
            local_ops: self.local_ops,
            changes_missed: self.changes_missed,
            ..self.stats.clone()
        }
    }
}

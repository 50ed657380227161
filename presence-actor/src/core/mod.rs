//! The core: everything one node knows, and the rules by which it changes.
//!
//! A plain value without IO, clock or task. Inputs are commands (`commands/`), frames and link events (`peer/`),
//! membership, and time; outputs are frames ([`State::poll_stream`], [`State::poll_bulk`]) and
//! [`State::poll_event`]. After any input a shell asks for outputs until there are none. Every write, local or remote,
//! goes through `Keyspace::apply`, so that all nodes compute alike; only what an author writes over his own row does
//! not have to (`commands/again.rs`).

pub(crate) mod commands;
mod event;
pub(crate) mod homed;
mod invariants;
mod members;
pub(crate) mod notices;
pub(crate) mod peer;
mod progress;
#[cfg(test)]
mod tests;
mod time;
mod write;

use std::collections::{BTreeSet, VecDeque};

use headcount_cluster::{HlcClock, Member, NodeId, Origin, WallMs};
use rand::SeedableRng;
use rand::rngs::SmallRng;

pub use self::event::StateEvent;
use self::homed::Homed;
use self::notices::Notices;
use self::peer::early::Early;
use self::peer::forgetting::Forgetting;
use self::peer::gaps::Gaps;
use self::peer::load::Loading;
use self::peer::peers::Peers;
use self::peer::pulls::Pulls;
use self::peer::readiness::Readiness;
use self::peer::receive::Arriving;
use self::write::EarlyErasure;
use crate::busiest::Busiest;
use crate::dot::{OriginIx, Owner};
use crate::life::Life;
use crate::limits::Limits;
use crate::op::Action;
use crate::origin::Origins;
use crate::portions::Portions;
use crate::pubsub::direct::Direct;
use crate::pubsub::interest::Interest;
use crate::pubsub::topics::{Family, Topics};
use crate::stats::Stats;
use crate::store::authors::Standing;
use crate::store::entry::Entry;
use crate::store::keyspace::Keyspace;

/// All that a node knows.
#[derive(Debug)]
pub struct State {
    me: OriginIx,
    /// This node's name; `None` for one that will never have peers.
    node: Option<NodeId>,
    limits: Limits,
    portions: Portions,
    clock: HlcClock,
    life: Life,
    suspicions: u64,
    origins: Origins,
    keyspace: Keyspace,
    topics: Topics,
    interest: Interest,
    direct: Direct,
    interest_version: u64,
    homed: Homed,
    peers: Peers,
    /// Up to where some peer, which may be Gone since, has said to have this node's operations.
    heard_by_somebody: u64,
    /// Own operations that erased what this node's vector does not cover yet.
    early_erasures: Vec<EarlyErasure>,
    /// Origins that are Gone and whose rows are still being dropped.
    doomed: VecDeque<OriginIx>,
    forgetting: Forgetting,
    pulls: Pulls,
    arriving: Arriving,
    /// Messages that came before what was written before them.
    early: Early,
    loading: Loading,
    readiness: Readiness,
    gaps: Gaps,
    events: VecDeque<StateEvent>,
    /// Whether something may be waiting to be sent.
    output: bool,
    closed: bool,
    rng: SmallRng,
    stats: Stats,
    notices: Notices,
    /// Of this node's own writes and messages, so that those of several nodes add up.
    busiest_keys: Busiest,
    busiest_topics: Busiest,
    last_session: u32,
}

impl State {
    /// A node without peers, now and for ever. With `seed` names are hashed.
    pub fn local(limits: Limits, seed: u64) -> Self {
        Self::with_origin(Origin(0), None, limits, WallMs(0), seed)
    }

    /// A node of a cluster. `seed` decides how names are hashed, and which peers it chooses for anti-entropy; where
    /// names come from outside, nobody there should know it.
    pub fn clustered(me: &Member, limits: Limits, now: WallMs, seed: u64) -> Self {
        Self::with_origin(me.origin(), Some(me.node.clone()), limits, now, seed)
    }

    fn with_origin(origin: Origin, node: Option<NodeId>, limits: Limits, now: WallMs, seed: u64) -> Self {
        let mut origins = Origins::default();
        let life = Life::new(now, limits.gossip_interval);
        let me = origins.intern(origin, life.age());
        origins.set_standing(me, Standing::Up);
        origins.get_mut(me).member = true;
        Self {
            me,
            node,
            clock: HlcClock::new(limits.max_clock_skew.as_millis() as u64),
            life,
            suspicions: 0,
            limits,
            portions: Portions::default(),
            origins,
            keyspace: Keyspace::new(seed),
            topics: Topics::new(seed),
            interest: Interest::new(seed),
            direct: Direct::default(),
            interest_version: 0,
            homed: Homed::default(),
            peers: Peers::default(),
            heard_by_somebody: 0,
            early_erasures: Vec::new(),
            doomed: VecDeque::new(),
            forgetting: Forgetting::default(),
            arriving: Arriving::default(),
            early: Early::default(),
            loading: Loading::default(),
            pulls: Pulls::default(),
            readiness: Readiness::default(),
            gaps: Gaps::default(),
            events: VecDeque::new(),
            output: false,
            closed: false,
            rng: SmallRng::seed_from_u64(seed),
            stats: Stats::default(),
            notices: Notices::default(),
            busiest_keys: Busiest::default(),
            busiest_topics: Busiest::default(),
            last_session: 0,
        }
    }

    /// This node's origin.
    pub fn origin(&self) -> Origin {
        self.origins.name(self.me)
    }

    /// This node's name, for the log; empty for one that will never have peers.
    pub(crate) fn name(&self) -> &str {
        self.node.as_ref().map_or("", NodeId::whole)
    }

    /// The caps in force.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// A number that is equal on two nodes exactly when they hold the same rows. Walks all rows.
    pub fn digest(&self) -> u64 {
        self.keyspace.digest(&self.origins)
    }

    /// How often rows here may have changed: while it stands still, so does [`digest`](Self::digest).
    pub fn changes(&self) -> u64 {
        self.keyspace.changes
    }

    /// How often members have gone Down here: while it stands still, every node that was Up has stayed so or is Gone.
    pub fn suspicions(&self) -> u64 {
        self.suspicions
    }

    /// The version vector: per origin the last operation that was applied here.
    pub fn vector(&self) -> crdts::VClock<Origin> {
        self.origins.vector()
    }

    /// What is remembered of origins that have left the vector: per origin the last operation that was applied here
    /// before.
    pub fn forgotten(&self) -> crdts::VClock<Origin> {
        let mut forgotten = crdts::VClock::new();
        forgotten.dots.extend(self.origins.forgotten.iter());
        forgotten
    }

    /// The origins of all rows that are held here, hidden ones included. It goes through all rows.
    pub fn authors(&self) -> BTreeSet<Origin> {
        let tags = self.keyspace.keys.values().flat_map(Entry::tags);
        let authors: BTreeSet<OriginIx> = tags.map(|tag| tag.origin).collect();
        authors.into_iter().map(|ix| self.origins.name(ix)).collect()
    }

    /// The next thing that the shell should know.
    pub fn poll_event(&mut self) -> Option<StateEvent> {
        self.events.pop_front()
    }

    /// Whether there may be something to send; asking clears it.
    pub fn take_output(&mut self) -> bool {
        std::mem::take(&mut self.output)
    }

    /// Whether a snapshot is being loaded. Readers see rows of it before the vector covers them.
    pub fn is_loading(&self) -> bool {
        self.loading.is_under_way()
    }

    /// Whether any key has a deadline, so that reading needs to know the time.
    pub fn needs_time(&self) -> bool {
        !self.keyspace.deadlines.is_empty()
    }

    /// A session's number, never used before by this node.
    pub(crate) fn open_session(&mut self) -> Owner {
        self.last_session += 1;
        Owner::session(self.last_session - 1)
    }

    /// A handle family's number.
    pub(crate) fn open_family(&mut self) -> Family {
        self.topics.open_family()
    }

    /// Ends a session: its rows and subscriptions go, here and everywhere.
    pub fn end_session(&mut self, session: Owner, now: WallMs) {
        if self.closed {
            return;
        }
        if self.keyspace.ledger.owns_any(self.me, session) {
            self.commit(now, Action::EndSession { session });
        }
        for (kind, name) in self.topics.remove_session(session) {
            self.interest_changed(kind, &name);
        }
    }

    /// Ends the node: all commands fail from now on and subscriptions end. Rows stay as they are.
    pub fn close(&mut self) {
        self.closed = true;
        self.topics.close();
        self.close_homed();
        self.keyspace.watches.close();
    }

    /// What the caller should drop once nobody waits for it.
    pub fn take_litter(&mut self) -> Option<impl Send + use<>> {
        self.loading.take_litter()
    }

    /// Works on what must not hold others up, one slice at a time. Returns whether there is more to do.
    pub fn work(&mut self, now: WallMs) -> bool {
        self.work_on_rest(now);
        self.drop_doomed();
        self.merge_slice(now);
        self.tell_watchers(None, now);
        self.handle_time(now);
        self.settle(now);
        let due = self.keyspace.deadlines.is_due(now) || self.homed_has_work(now);
        due || self.has_rest() || !self.doomed.is_empty() || self.loading.is_merging()
    }

    /// Counts and gauges.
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
            memory_bytes: self.keyspace.ledger.bytes(),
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
            ..self.stats.clone()
        }
    }
}

//! A model of chitchat's gossip: the members that a node knows, and which of them it considers
//! alive.
//!
//! In each round a node sends its table (the latest known heartbeat of each incarnation) to three
//! peers, which reply with theirs, as chitchat does with digests. Each message also counts as a
//! heartbeat. A failure detector with chitchat's algorithm and settings computes the live set. The
//! state that nodes publish is not transmitted: a node that knows a heartbeat is taken to know what
//! the heartbeat's sender had published by then. The heartbeat's lowest bit says whether the sender
//! has left. The datagram size limit is not modelled. The model is deterministic because
//! incarnations are indexes, not hash map keys.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use headcount_cluster::core::membership::LiveNode;
use headcount_cluster::primitives::probe::Probe;
use headcount_cluster::{ClusterConfig, Member, Origin};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt};

/// The number of peers contacted in each round.
const FANOUT: usize = 3;

/// The number of heartbeat intervals that the failure detector averages.
const WINDOW: f32 = 100.0;

/// The weight of the prior, as a number of intervals of the expected length.
const PRIOR_INTERVALS: f32 = 5.0;

/// How long a dead incarnation is remembered, in microseconds. It is no longer gossiped after half
/// of that.
const FORGET_AFTER_MICROS: u64 = 30_000_000;

/// The size of a datagram's header and of each entry, as in chitchat.
const DATAGRAM_BYTES: usize = 20;
const ENTRY_BYTES: usize = 50;

/// An odd multiplier for hashing.
const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A node's heartbeat table, as sent to peers. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Table(Rc<TableData>);

#[derive(Debug)]
struct TableData {
    /// Heartbeats by incarnation index, with 0 for unknown ones. The lowest bit says whether it has
    /// left.
    heartbeats: Vec<u32>,
    entries: usize,
    hash: u64,
}

impl Table {
    fn new(heartbeats: impl Iterator<Item = u32>) -> Self {
        let (mut entries, mut hash) = (0, 0);
        let accumulate = |heartbeat: &u32| {
            entries += usize::from(*heartbeat > 0);
            hash = u64::wrapping_add(
                u64::wrapping_mul(hash, HASH_MULTIPLIER),
                u64::from(*heartbeat),
            );
        };
        let heartbeats = heartbeats.inspect(accumulate).collect();
        Self(Rc::new(TableData {
            heartbeats,
            entries,
            hash,
        }))
    }
}

/// An incarnation that has taken part in gossip.
#[derive(Debug)]
pub(crate) struct Incarnation {
    pub(crate) member: Member,
    origin: Origin,
    /// Each report that it published, with its heartbeat at the time.
    published: Vec<(u32, LinkReport)>,
}

/// What a node publishes about its links.
#[derive(Debug, Clone, Default)]
pub(crate) struct LinkReport {
    pub(crate) broken: BTreeSet<Origin>,
    pub(crate) working: BTreeSet<Origin>,
}

impl Incarnation {
    pub(crate) fn new(member: Member) -> Self {
        Self {
            origin: member.origin(),
            member,
            published: Vec::new(),
        }
    }

    /// How many of its publications are known to a node that knows this heartbeat.
    fn publications_at(&self, heartbeat: u32) -> usize {
        self.published
            .partition_point(|(published_at, _)| *published_at <= heartbeat)
    }

    fn sighting(&self, live: LiveMember) -> LiveNode {
        let last = live
            .publications
            .checked_sub(1)
            .and_then(|last| self.published.get(last));
        let report = last.map_or_default(|(_, it)| it.clone());
        LiveNode {
            member: self.member.clone(),
            left: live.left,
            broken_links: Some(report.broken),
            working_links: report.working,
            version: Some(headcount_cluster::VERSION.to_owned()),
            zone: None,
        }
    }
}

/// The known state of a live incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LiveMember {
    id: u32,
    left: bool,
    publications: usize,
}

/// A datagram.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    Syn(Table),
    SynAck(Table),
    Ack,
    /// A liveness probe, which is for the cluster core.
    Probe(Probe),
}

impl Message {
    /// Its size on the wire.
    pub(crate) fn bytes(&self) -> usize {
        DATAGRAM_BYTES
            + self
                .table()
                .map_or(0, |table| ENTRY_BYTES * table.0.entries)
    }

    /// A hash of the message.
    pub(crate) fn hash(&self) -> u64 {
        let kind = match self {
            Self::Syn(_) => 1,
            Self::SynAck(_) => 2,
            Self::Ack => 3,
            Self::Probe(probe) => 4 + u64::from(probe.is_reply),
        };
        self.table().map_or(0, |table| table.0.hash) ^ kind
    }

    fn table(&self) -> Option<&Table> {
        match self {
            Self::Syn(table) | Self::SynAck(table) => Some(table),
            Self::Ack | Self::Probe(_) => None,
        }
    }
}

/// The gossip state of one incarnation of a node. Times are in microseconds.
#[derive(Debug)]
pub(crate) struct Gossip {
    me: u32,
    heartbeats: Vec<u32>,
    detectors: Vec<FailureDetector>,
    phi_threshold: f32,
    expected_interval: f32,
    max_interval: u64,
    /// The live incarnations, as last reported.
    live: Vec<LiveMember>,
    dead: Vec<u32>,
    scratch: Vec<u32>,
}

/// The failure detector's state for one incarnation.
#[derive(Debug, Clone, Copy, Default)]
struct FailureDetector {
    last: u64,
    dead_since: Option<u64>,
    intervals: f32,
    interval_sum: f32,
    /// The heartbeat at which it was forgotten.
    forgotten_at: u32,
    is_live: bool,
}

impl Gossip {
    /// Creates the gossip state for the incarnation with index `me`.
    pub(crate) fn new(me: u32, config: &ClusterConfig) -> Self {
        let micros = |span: Duration| span.as_micros() as u64;
        let mut gossip = Self {
            me,
            heartbeats: Vec::new(),
            detectors: Vec::new(),
            phi_threshold: config.phi_threshold as f32,
            expected_interval: micros(config.gossip_interval) as f32 / 2.0,
            max_interval: micros(config.max_heartbeat_interval),
            live: Vec::new(),
            dead: Vec::new(),
            scratch: Vec::new(),
        };
        gossip.grow(me as usize + 1);
        gossip.bump_heartbeat();
        gossip
    }

    /// Announces from now on that this node has left.
    pub(crate) fn announce_left(&mut self) {
        self.heartbeats[self.me as usize] |= 1;
    }

    /// Publishes a change of this node's report.
    pub(crate) fn announce_links(
        &mut self,
        change: impl FnOnce(&mut LinkReport),
        incarnations: &mut [Incarnation],
    ) {
        self.bump_heartbeat();
        let published = &mut incarnations[self.me as usize].published;
        let mut report = published.last().map_or_default(|it| it.1.clone());
        change(&mut report);
        published.push((self.heartbeats[self.me as usize], report));
    }

    /// The message that opens an exchange, with this node's table.
    pub(crate) fn syn(&self, now: u64) -> Message {
        Message::Syn(self.table(now))
    }

    /// Handles a message and returns the reply.
    pub(crate) fn handle(&mut self, now: u64, message: &Message) -> Option<Message> {
        self.bump_heartbeat();
        if let Some(Table(data)) = message.table() {
            self.merge(now, &data.heartbeats);
        }
        match message {
            Message::Syn(_) => Some(Message::SynAck(self.table(now))),
            Message::SynAck(_) => Some(Message::Ack),
            Message::Ack | Message::Probe(_) => None,
        }
    }

    /// The latest heartbeat of each known incarnation.
    pub(crate) fn heartbeats(&self, incarnations: &[Incarnation]) -> Vec<(Origin, u64)> {
        let known = self.heartbeats.iter().zip(incarnations);
        known
            .filter(|(heartbeat, _)| **heartbeat > 0)
            .map(|(heartbeat, incarnation)| (incarnation.origin, u64::from(*heartbeat)))
            .collect()
    }

    /// Starts a round, and returns the indexes of the incarnations to contact.
    pub(crate) fn round(&mut self, rng: &mut SmallRng) -> impl Iterator<Item = u32> {
        self.bump_heartbeat();
        let mut pool = std::mem::take(&mut self.scratch);
        pool.clear();
        if self.live.is_empty() {
            pool.extend(
                (0..self.heartbeats.len() as u32)
                    .filter(|id| *id != self.me && self.heartbeats[*id as usize] > 0),
            );
        } else {
            pool.extend(self.live.iter().map(|live| live.id));
        }
        let mut chosen = [None; FANOUT + 1];
        for slot in chosen.iter_mut().take(FANOUT) {
            if !pool.is_empty() {
                *slot = Some(pool.swap_remove(rng.next_u64() as usize % pool.len()));
            }
        }
        self.scratch = pool;
        let share = self.dead.len() as f64 / (self.live.len() + 1) as f64;
        if share > rng.random::<f64>() {
            chosen[FANOUT] = Some(self.dead[rng.next_u64() as usize % self.dead.len()]);
        }
        chosen.into_iter().flatten()
    }

    /// Runs the failure detector. Returns all live incarnations if anything has changed.
    pub(crate) fn detect_failures(
        &mut self,
        now: u64,
        incarnations: &[Incarnation],
    ) -> Option<Vec<LiveNode>> {
        let mut changed = false;
        let mut alive = 0;
        self.dead.clear();
        for id in 0..self.heartbeats.len() as u32 {
            if id == self.me || self.heartbeats[id as usize] == 0 {
                continue;
            }
            if self.is_alive(now, id) {
                let heartbeat = self.heartbeats[id as usize];
                let state = LiveMember {
                    id,
                    left: heartbeat & 1 == 1,
                    publications: incarnations[id as usize].publications_at(heartbeat),
                };
                changed |= self.live.get(alive) != Some(&state);
                if changed {
                    self.live.truncate(alive);
                    self.live.push(state);
                }
                alive += 1;
            } else if self.is_expired(now, id) {
                let detector = &mut self.detectors[id as usize];
                *detector = FailureDetector {
                    forgotten_at: self.heartbeats[id as usize],
                    ..FailureDetector::default()
                };
                self.heartbeats[id as usize] = 0;
            } else {
                self.dead.push(id);
            }
        }
        changed |= self.live.len() > alive;
        self.live.truncate(alive);
        changed.then(|| {
            self.live
                .iter()
                .map(|live| incarnations[live.id as usize].sighting(*live))
                .collect()
        })
    }

    fn is_alive(&mut self, now: u64, id: u32) -> bool {
        let (threshold, expected) = (self.phi_threshold, self.expected_interval);
        let detector = &mut self.detectors[id as usize];
        let mean = (detector.interval_sum + PRIOR_INTERVALS * expected)
            / (detector.intervals + PRIOR_INTERVALS);
        detector.is_live =
            detector.intervals > 0.0 && (now - detector.last) as f32 / mean <= threshold;
        if detector.is_live {
            detector.dead_since = None;
        } else {
            detector.dead_since.get_or_insert(now);
            // Discard the old intervals, so that they do not count if it returns.
            (detector.intervals, detector.interval_sum) = (0.0, 0.0);
        }
        detector.is_live
    }

    fn is_expired(&self, now: u64, id: u32) -> bool {
        self.detectors[id as usize]
            .dead_since
            .is_some_and(|since| now >= since + FORGET_AFTER_MICROS)
    }

    fn bump_heartbeat(&mut self) {
        self.heartbeats[self.me as usize] += 2;
    }

    fn grow(&mut self, count: usize) {
        if self.heartbeats.len() < count {
            self.heartbeats.resize(count, 0);
            self.detectors.resize(count, FailureDetector::default());
        }
    }

    fn table(&self, now: u64) -> Table {
        let is_gossiped = |detector: &FailureDetector| {
            detector.is_live
                || detector
                    .dead_since
                    .is_none_or(|since| now <= since + FORGET_AFTER_MICROS / 2)
        };
        let data = |(heartbeat, detector): (&u32, &FailureDetector)| {
            if is_gossiped(detector) { *heartbeat } else { 0 }
        };
        Table::new(self.heartbeats.iter().zip(&self.detectors).map(data))
    }

    fn merge(&mut self, now: u64, table: &[u32]) {
        self.grow(table.len());
        for (id, theirs) in table.iter().enumerate() {
            let mine = &mut self.heartbeats[id];
            if *theirs <= *mine || id as u32 == self.me {
                continue;
            }
            let detector = &mut self.detectors[id];
            if *mine > 0 {
                detector.record_heartbeat(now, self.max_interval);
                *mine = *theirs;
            } else if *theirs > detector.forgotten_at {
                // The first heartbeat proves nothing: it may be an old one from a dead node.
                *mine = *theirs;
            }
        }
    }
}

impl FailureDetector {
    fn record_heartbeat(&mut self, now: u64, max_interval: u64) {
        let interval = now - self.last;
        if self.last > 0 && interval <= max_interval {
            self.intervals += 1.0;
            self.interval_sum += interval as f32;
            if self.intervals > WINDOW {
                // Decay the older intervals instead of keeping a list of recent ones.
                self.intervals -= 1.0;
                self.interval_sum *= (WINDOW) / (WINDOW + 1.0);
            }
        }
        self.last = now;
    }
}

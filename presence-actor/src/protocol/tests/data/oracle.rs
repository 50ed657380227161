//! Differential tests against `crdts::Orswot` and `PNCounter`, under the same deliveries.
//!
//! Each node has a core and an oracle. An operation is applied to the oracle when the core applies
//! it, and both must agree after each step. There are two deliberate differences: a field returns
//! one of the concurrent values that the oracle keeps, and counters are compared without removals,
//! which a `PNCounter` does not support.
//!
//! When a core merges a snapshot, its oracle applies the operations that the snapshot covers.

use std::collections::{BTreeMap, BTreeSet};

use crdts::{CmRDT, Orswot, PNCounter};
use proptest::prelude::*;

use crate::format::dot::Owner;
use crate::protocol::tests::world::World;
use crate::types::limits::Limits;

const NODES: usize = 3;
const SET: &[u8] = b"set";
const HASH: &[u8] = b"hash";
const COUNTER: &[u8] = b"counter";
const SHARED: Owner = Owner::SHARED;

type Set = Orswot<u8, usize>;
/// A field, its value, and the author and number that make the write unique.
type Write = (u8, u8, usize, u64);
/// A `crdts::Map` cannot remove exactly the writes that a node sees.
type Hash = Orswot<Write, usize>;
type HashOp = crdts::orswot::Op<Write, usize>;
type Counter = PNCounter<usize>;

#[derive(Debug, Clone)]
enum Step {
    Sadd(usize, u8),
    Srem(usize, u8),
    Hset(usize, u8, u8),
    Hdel(usize, u8),
    Incrby(usize, i64),
    Transmit(usize, usize),
    Deliver(usize, usize),
    Cut(usize, usize),
    Link(usize, usize),
    Gossip(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let node = 0..NODES;
    prop_oneof![
        3 => (node.clone(), 0_u8..4).prop_map(|(n, m)| Step::Sadd(n, m)),
        2 => (node.clone(), 0_u8..4).prop_map(|(n, m)| Step::Srem(n, m)),
        3 => (node.clone(), 0_u8..4, any::<u8>()).prop_map(|(n, f, v)| Step::Hset(n, f, v)),
        2 => (node.clone(), 0_u8..4).prop_map(|(n, f)| Step::Hdel(n, f)),
        2 => (node.clone(), -5_i64..6).prop_map(|(n, by)| Step::Incrby(n, by)),
        5 => (node.clone(), 1_usize..3).prop_map(|(n, max_frames)| Step::Transmit(n, max_frames)),
        9 => (node.clone(), node.clone()).prop_map(|(a, b)| Step::Deliver(a, b)),
        1 => (node.clone(), node.clone()).prop_map(|(a, b)| Step::Cut(a, b)),
        1 => (node.clone(), node.clone()).prop_map(|(a, b)| Step::Link(a, b)),
        1 => node.prop_map(Step::Gossip),
    ]
}

#[derive(Debug, Clone)]
enum Op {
    Set(crdts::orswot::Op<u8, usize>),
    Hash(Vec<HashOp>),
    Counter(crdts::pncounter::Op<usize>),
}

#[derive(Debug, Default)]
struct Oracle {
    set: Set,
    hash: Hash,
    counter: Counter,
    /// Per author, how many of its operations were applied.
    applied: [u64; NODES],
}

impl Oracle {
    fn apply(&mut self, op: Op) {
        match op {
            Op::Set(op) => self.set.apply(op),
            Op::Hash(ops) => ops.into_iter().for_each(|op| self.hash.apply(op)),
            Op::Counter(op) => self.counter.apply(op),
        }
    }
}

fn remove_field(hash: &Hash, field: u8) -> Vec<HashOp> {
    let writes = hash.iter().filter(|it| it.val.0 == field);
    writes
        .map(|it| hash.rm(*it.val, it.derive_rm_ctx()))
        .collect()
}

struct Harness {
    world: World,
    oracles: Vec<Oracle>,
    /// Per author, its operations in order: operation `n` of the core's stream is at `n - 1`.
    written: [Vec<Op>; NODES],
}

impl Harness {
    fn new(limits: &Limits) -> Self {
        Self {
            world: World::with_limits(NODES, limits),
            oracles: (0..NODES).map(|_| Oracle::default()).collect(),
            written: Default::default(),
        }
    }

    fn write(&mut self, node: usize, op: Op) {
        self.written[node].push(op);
    }

    fn run(&mut self, step: &Step) {
        let now = self.world.now;
        match step {
            Step::Sadd(node, member) => {
                self.world.nodes[*node]
                    .replica
                    .sadd(SHARED, SET, &[&[*member]], now)
                    .unwrap();
                let set = &self.oracles[*node].set;
                let op = set.add(*member, set.read_ctx().derive_add_ctx(*node));
                self.write(*node, Op::Set(op));
            }
            Step::Srem(node, member) => {
                let removed = self.world.nodes[*node]
                    .replica
                    .srem(SET, &[&[*member]], now)
                    .unwrap();
                let current = self.oracles[*node].set.contains(member);
                assert_eq!(removed == 1, current.val);
                if current.val {
                    let op = self.oracles[*node].set.rm(*member, current.derive_rm_ctx());
                    self.write(*node, Op::Set(op));
                }
            }
            Step::Hset(node, field, value) => {
                self.world.nodes[*node]
                    .replica
                    .hset(SHARED, HASH, &[&[*field], &[*value]], now)
                    .unwrap();
                let hash = &self.oracles[*node].hash;
                let context = hash.read_ctx().derive_add_ctx(*node);
                let write = (*field, *value, *node, context.dot.counter);
                let mut ops = remove_field(hash, *field);
                ops.push(hash.add(write, context));
                self.write(*node, Op::Hash(ops));
            }
            Step::Hdel(node, field) => {
                let removed = self.world.nodes[*node]
                    .replica
                    .hdel(HASH, &[&[*field]], now)
                    .unwrap();
                let ops = remove_field(&self.oracles[*node].hash, *field);
                assert_eq!(removed == 1, !ops.is_empty());
                if !ops.is_empty() {
                    self.write(*node, Op::Hash(ops));
                }
            }
            Step::Incrby(node, by) => {
                self.world.nodes[*node]
                    .replica
                    .incrby(SHARED, COUNTER, *by, now)
                    .unwrap();
                let counter = &self.oracles[*node].counter;
                let steps = by.unsigned_abs();
                let op = if *by < 0 {
                    counter.dec_many(*node, steps)
                } else {
                    counter.inc_many(*node, steps)
                };
                self.write(*node, Op::Counter(op));
            }
            Step::Transmit(node, max_frames) => self.world.transmit(*node, *max_frames),
            Step::Deliver(from, to) => drop(self.world.deliver(*from, *to, false)),
            Step::Cut(a, b) if a != b => self.world.cut(*a, *b),
            Step::Link(a, b) if a != b => self.world.link(*a, *b),
            Step::Cut(..) | Step::Link(..) => {}
            Step::Gossip(node) => self.world.gossip(*node),
        }
        self.check();
    }

    fn check(&mut self) {
        self.complete_snapshots();
        self.sync_oracles();
        self.compare();
    }

    /// Transfers and merges each snapshot as soon as it is requested. Its entries could otherwise be
    /// newer than its vector, or visible before it, and no oracle would match them.
    fn complete_snapshots(&mut self) {
        let now = self.world.now;
        for (from, to) in pairs() {
            let (sender, receiver) = (self.world.origin(from), self.world.origin(to));
            while let Some(chunk) = self.world.nodes[from].poll_bulk(receiver) {
                let node = &mut self.world.nodes[to];
                node.handle_frame(sender, &chunk, now).unwrap();
                while node.work(now) {}
            }
        }
    }

    /// Links all nodes, and delivers one frame at a time until they have the same vector.
    fn heal(&mut self) {
        pairs().for_each(|(a, b)| self.run(&Step::Link(a, b)));
        for _ in 0..100 {
            let nodes = &self.world.nodes;
            if nodes.iter().all(|node| node.vector() == nodes[0].vector()) {
                return;
            }
            (0..NODES).for_each(|node| self.run(&Step::Gossip(node)));
            for (from, to) in pairs().chain(pairs()) {
                self.run(&Step::Transmit(from, usize::MAX));
                while self.world.deliver(from, to, false) {
                    self.check();
                }
            }
        }
        panic!("the nodes do not catch up");
    }

    fn snapshots_loaded(&self) -> u64 {
        let nodes = self.world.nodes.iter();
        nodes.map(|node| node.stats().snapshots_loaded).sum()
    }

    fn assert_converges(&mut self) {
        pairs().for_each(|(a, b)| self.world.link(a, b));
        self.world.settle();
        self.check();
        self.world.assert_converged();
        let oracles = &self.oracles;
        assert!(oracles.iter().all(|it| it.applied == oracles[0].applied));
    }

    /// Applies to each oracle the operations that its node has applied since the last call.
    fn sync_oracles(&mut self) {
        for node in 0..NODES {
            for author in 0..NODES {
                let applied = self.world.nodes[node]
                    .vector()
                    .get(&self.world.origin(author));
                let oracle = &mut self.oracles[node];
                while oracle.applied[author] < applied {
                    oracle.apply(self.written[author][oracle.applied[author] as usize].clone());
                    oracle.applied[author] += 1;
                }
            }
        }
    }

    fn compare(&self) {
        let now = self.world.now;
        for (node, oracle) in self.world.nodes.iter().zip(&self.oracles) {
            let actual: BTreeSet<u8> = node
                .smembers(SET, now)
                .unwrap()
                .iter()
                .map(|member| member[0])
                .collect();
            assert_eq!(
                actual,
                oracle.set.read().val.into_iter().collect(),
                "the set"
            );
            let actual: BTreeMap<u8, u8> = node
                .hgetall(HASH, now)
                .unwrap()
                .iter()
                .map(|(f, v)| (f[0], v[0]))
                .collect();
            let mut expected = BTreeMap::<u8, Vec<u8>>::new();
            for (field, value, ..) in oracle.hash.read().val {
                expected.entry(field).or_default().push(value);
            }
            assert!(
                actual.keys().eq(expected.keys()),
                "the fields: {actual:?} {expected:?}"
            );
            for (field, value) in actual {
                assert!(
                    expected[&field].contains(&value),
                    "field {field}: {value} of {:?}",
                    expected[&field]
                );
            }
            let actual = node
                .get(COUNTER, now)
                .unwrap()
                .map_or("0".to_owned(), |sum| String::from_utf8_lossy(&sum).into());
            assert_eq!(actual, oracle.counter.read().to_string(), "the counter");
        }
    }
}

/// Each node with each other node, in both directions.
fn pairs() -> impl Iterator<Item = (usize, usize)> {
    let all = (0..NODES).flat_map(|a| (0..NODES).map(move |b| (a, b)));
    all.filter(|(a, b)| a != b)
}

proptest! {
    #[test]
    fn sets_hashes_and_counters_match_the_reference_crdts(steps in prop::collection::vec(step(), 1..150)) {
        let mut pair = Harness::new(&Limits::default());
        for step in &steps {
            pair.run(step);
        }
        pair.assert_converges();
    }

    #[test]
    fn they_also_match_when_nodes_catch_up_by_snapshots(
        partitions in prop::collection::vec((0..NODES, prop::collection::vec(step(), 20..60)), 3..6),
    ) {
        let mut pair = Harness::new(&Limits { oplog_bytes: 0, ..Limits::default() });
        for (isolated, steps) in &partitions {
            let loaded = pair.snapshots_loaded();
            pair.world.isolate(*isolated);
            for step in steps.iter().filter(|step| !matches!(step, Step::Link(..))) {
                pair.run(step);
            }
            // Each side misses at least one operation, which the gossip round prunes.
            for node in 0..NODES {
                pair.run(&Step::Incrby(node, 1));
                pair.run(&Step::Gossip(node));
            }
            pair.heal();
            prop_assert!(pair.snapshots_loaded() >= loaded + 2);
        }
        pair.assert_converges();
    }
}

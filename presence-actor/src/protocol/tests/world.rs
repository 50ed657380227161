//! The test harness: several cores with a manual network and a manual clock.
//!
//! A link has two frame queues in each direction, one for each class. Cutting it loses the frames
//! in flight, as a broken TCP connection does. Nothing happens unless a test drives it;
//! [`World::settle`] runs until nothing changes.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{GoneReason, Incarnation, Member, NodeId, Origin, WallMs};

use crate::format::dot::Owner;
use crate::format::subscription_kind::SubscriptionKind;
use crate::format::term_origin;
use crate::protocol::State;
use crate::pubsub::Reader;
use crate::pubsub::{Event, Mailbox};
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::Limits;

/// Milliseconds between two gossip rounds.
pub(super) const ROUND_MS: u64 = 200;

pub(super) struct World {
    pub(super) nodes: Vec<State>,
    pub(super) members: Vec<Member>,
    pub(super) now: WallMs,
    pub(super) batch_sizes: BatchSizes,
    links: BTreeMap<(usize, usize), LinkQueues>,
}

#[derive(Default)]
struct LinkQueues {
    stream: VecDeque<Bytes>,
    bulk: VecDeque<Bytes>,
}

pub(super) fn member(index: usize, incarnation: u64) -> Member {
    Member {
        node: NodeId::new(format!("n{index}")).unwrap(),
        incarnation: Incarnation(incarnation),
        addr: SocketAddr::from(([10, 0, 0, index as u8], 7946)),
    }
}

impl World {
    /// Nodes that know each other and are linked. The first is the leader.
    pub(super) fn new(count: usize) -> Self {
        Self::with_limits(count, &Limits::default())
    }

    pub(super) fn with_limits(count: usize, limits: &Limits) -> Self {
        Self::with_batch_sizes(count, limits, BatchSizes::default())
    }

    /// Like the other constructors, with batch sizes that also apply to nodes added later.
    pub(super) fn with_batch_sizes(count: usize, limits: &Limits, batch_sizes: BatchSizes) -> Self {
        let now = WallMs(1_000_000);
        let mut world = Self {
            nodes: vec![],
            members: vec![],
            now,
            batch_sizes,
            links: BTreeMap::new(),
        };
        for index in 0..count {
            world.add(member(index, 1), limits.clone());
        }
        world.settle();
        world
    }

    /// Adds a node that is linked to all others.
    pub(super) fn add(&mut self, member: Member, limits: Limits) -> usize {
        let peers: Vec<usize> = (0..self.nodes.len()).collect();
        self.add_with_peers(member, limits, &peers)
    }

    /// Adds a node that knows only the given peers.
    pub(super) fn add_with_peers(
        &mut self,
        member: Member,
        limits: Limits,
        peers: &[usize],
    ) -> usize {
        let index = self.nodes.len();
        let state = self.start(&member, limits, index as u64);
        self.nodes.push(state);
        self.members.push(member);
        for other in peers {
            self.introduce(index, *other);
        }
        self.nodes[index].handle_seeds_tried(peers.len());
        if index == 0 {
            self.nodes[0].handle_alone(vec![]);
        }
        index
    }

    fn start(&self, member: &Member, limits: Limits, seed: u64) -> State {
        let mut state = State::clustered(member, limits, self.now, seed);
        state.batch_sizes = self.batch_sizes;
        state
    }

    /// Restarts a node under the same name, without data, and links it to the given peers.
    pub(super) fn restart_with_peers(&mut self, node: usize, peers: &[usize]) {
        self.isolate(node);
        let old = self.members[node].clone();
        let new = member(node, old.incarnation.0 + 1);
        for other in peers {
            self.nodes[*other].handle_member_gone(&old, GoneReason::Superseded, self.now);
        }
        let limits = self.nodes[node].limits.clone();
        self.nodes[node] = self.start(&new, limits, new.incarnation.0);
        self.members[node] = new;
        for other in peers {
            self.introduce(node, *other);
        }
        self.nodes[node].handle_seeds_tried(peers.len());
    }

    /// Restarts a node under the same name, without data, and links it to all others.
    pub(super) fn restart(&mut self, node: usize) {
        let others: Vec<usize> = (0..self.nodes.len())
            .filter(|other| *other != node)
            .collect();
        self.restart_with_peers(node, &others);
    }

    /// Gives a running node a new incarnation, as when its peers have declared the old one Gone.
    pub(super) fn reincarnate(&mut self, node: usize) {
        self.isolate(node);
        self.members[node] = member(node, self.members[node].incarnation.0 + 1);
        let (me, now) = (self.members[node].clone(), self.now);
        self.nodes[node].handle_reincarnated(&me, now);
    }

    pub(super) fn introduce(&mut self, a: usize, b: usize) {
        let (first, second) = (self.members[a].clone(), self.members[b].clone());
        self.nodes[a].handle_member_up(&second, self.now);
        self.nodes[b].handle_member_up(&first, self.now);
        self.link(a, b);
    }

    pub(super) fn link(&mut self, a: usize, b: usize) {
        if self.is_linked(a, b) {
            return;
        }
        self.links.insert((a, b), LinkQueues::default());
        self.links.insert((b, a), LinkQueues::default());
        let (first, second) = (self.members[a].clone(), self.members[b].clone());
        self.nodes[a].handle_link_up(&second);
        self.nodes[b].handle_link_up(&first);
    }

    pub(super) fn cut(&mut self, a: usize, b: usize) {
        if self.links.remove(&(a, b)).is_some() {
            self.links.remove(&(b, a));
            let (first, second) = (self.origin(a), self.origin(b));
            self.nodes[a].handle_link_down(second, self.now);
            self.nodes[b].handle_link_down(first, self.now);
        }
    }

    pub(super) fn is_linked(&self, a: usize, b: usize) -> bool {
        self.links.contains_key(&(a, b))
    }

    /// Cuts all links of a node, without any membership event.
    pub(super) fn isolate(&mut self, node: usize) {
        (0..self.nodes.len())
            .filter(|other| *other != node)
            .for_each(|other| self.cut(node, other));
    }

    /// Isolates a node and marks it Down on all others.
    pub(super) fn mark_down(&mut self, node: usize) {
        self.isolate(node);
        let member = self.members[node].clone();
        for (index, state) in self.nodes.iter_mut().enumerate() {
            if index != node {
                state.handle_member_down(&member, self.now);
            }
        }
    }

    /// Marks `node` as Gone on node `at`.
    pub(super) fn mark_gone_at(&mut self, at: usize, node: usize) {
        let member = self.members[node].clone();
        self.nodes[at].handle_member_gone(&member, GoneReason::GraceOver, self.now);
    }

    pub(super) fn origin(&self, node: usize) -> Origin {
        self.members[node].origin()
    }

    /// How many origins a node tracks, other than those of Raft's terms.
    pub(super) fn node_origins(&self, node: usize) -> usize {
        let origins = self.nodes[node].origins.iter();
        origins
            .filter(|(_, it)| !term_origin::is_term(it.origin))
            .count()
    }

    pub(super) fn advance(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
        self.work();
    }

    /// Moves a node's pending frames onto its links, up to the given number for each link and
    /// class.
    pub(super) fn transmit(&mut self, from: usize, max_frames: usize) {
        for ((_, to), queues) in self
            .links
            .iter_mut()
            .filter(|((source, _), _)| *source == from)
        {
            let to = self.members[*to].origin();
            let node = &mut self.nodes[from];
            queues.stream.extend(
                (0..max_frames).map_while(|_| node.poll_stream(to).or_else(|| node.poll_part(to))),
            );
            queues
                .bulk
                .extend((0..max_frames).map_while(|_| self.nodes[from].poll_bulk(to)));
        }
    }

    /// Delivers the oldest frame of a class on a link. Returns whether there was one.
    pub(super) fn deliver(&mut self, from: usize, to: usize, bulk: bool) -> bool {
        let Some(queues) = self.links.get_mut(&(from, to)) else {
            return false;
        };
        let Some(frame) = (if bulk {
            queues.bulk.pop_front()
        } else {
            queues.stream.pop_front()
        }) else {
            return false;
        };
        let origin = self.members[from].origin();
        self.nodes[to]
            .handle_frame(origin, &frame, self.now)
            .expect("a frame from another core is valid");
        true
    }

    pub(super) fn work(&mut self) {
        let now = self.now;
        self.nodes
            .iter_mut()
            .for_each(|node| while node.work(now) {});
    }

    /// One slice of every node's work.
    pub(super) fn work_one_slice(&mut self) {
        let now = self.now;
        for node in &mut self.nodes {
            node.work(now);
        }
    }

    pub(super) fn gossip(&mut self, node: usize) {
        self.nodes[node].handle_gossip(self.now);
    }

    /// Delivers one node's frames to another. The replies stay in flight, so nothing is fetched.
    pub(super) fn flush_one_way(&mut self, from: usize, to: usize) {
        self.transmit(from, usize::MAX);
        while self.deliver(from, to, false) || self.deliver(from, to, true) {}
        self.work();
    }

    /// Delivers frames until none is in flight. No time passes.
    pub(super) fn flush(&mut self) {
        for node in &mut self.nodes {
            node.drive_atomic(self.now);
        }
        loop {
            for node in 0..self.nodes.len() {
                self.transmit(node, usize::MAX);
            }
            let mut moved = false;
            for (from, to) in self.links.keys().copied().collect::<Vec<_>>() {
                while self.deliver(from, to, false) || self.deliver(from, to, true) {
                    moved = true;
                }
            }
            self.work();
            if !moved {
                return;
            }
        }
    }

    /// Lets time pass in gossip rounds until nothing changes any more.
    pub(super) fn settle(&mut self) {
        let mut quiet = 0;
        let mut before = Vec::new();
        for _ in 0..200 {
            self.advance(ROUND_MS);
            (0..self.nodes.len()).for_each(|node| self.gossip(node));
            self.flush();
            let after: Vec<u64> = self.nodes.iter().map(|node| node.digest()).collect();
            quiet = if after == before { quiet + 1 } else { 0 };
            before = after;
            if quiet > 4 * self.nodes.len() {
                return;
            }
        }
        panic!("the world does not settle: {before:?}");
    }

    /// Runs gossip rounds on all nodes, and delivers all frames after each.
    pub(super) fn run_rounds(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.now = self.now.plus_ms(ROUND_MS);
            (0..self.nodes.len()).for_each(|node| self.gossip(node));
            self.flush();
        }
    }

    /// Simulates hours or days of uptime, in rounds of one minute.
    pub(super) fn run_for(&mut self, span: Duration) {
        for _ in 0..=span.as_secs() / 60 {
            self.now = self.now.plus_ms(60_000);
            for node in 0..self.nodes.len() {
                self.nodes[node]
                    .replica
                    .uptime
                    .advance(Duration::from_mins(1));
                self.gossip(node);
            }
            self.flush();
        }
    }

    /// Settles, then runs until fully replicated operations are pruned from the logs.
    pub(super) fn settle_and_prune(&mut self) {
        self.settle();
        for _ in 0..30 {
            (0..self.nodes.len()).for_each(|node| self.gossip(node));
            self.flush();
        }
    }

    pub(super) fn check_invariants(&self) {
        self.nodes.iter().for_each(State::check_invariants);
    }

    pub(super) fn sadd(&mut self, node: usize, key: &str, member: &str) -> usize {
        self.sadd_as(Owner::SHARED, node, key, member)
    }

    pub(super) fn sadd_as(&mut self, owner: Owner, node: usize, key: &str, member: &str) -> usize {
        self.nodes[node]
            .replica
            .sadd(owner, key.as_bytes(), &[member.as_bytes()], self.now)
            .unwrap()
    }

    /// Adds that many members, named by their numbers.
    pub(super) fn fill(&mut self, node: usize, key: &str, members: usize) {
        for n in 0..members {
            self.sadd(node, key, &n.to_string());
        }
    }

    pub(super) fn srem(&mut self, node: usize, key: &str, member: &str) -> usize {
        self.nodes[node]
            .replica
            .srem(key.as_bytes(), &[member.as_bytes()], self.now)
            .unwrap()
    }

    /// Subscribes a node to a topic.
    pub(super) fn subscribe(&mut self, node: usize, topic: &str) -> Arc<Mailbox<Event>> {
        let handle_id = self.nodes[node].pubsub.new_handle_id();
        let (_, mailbox, _) = self.nodes[node]
            .subscribe(
                SubscriptionKind::Topic,
                topic.as_bytes(),
                handle_id,
                Owner::SHARED,
                Reader::Application,
            )
            .unwrap();
        mailbox
    }

    pub(super) fn set(&mut self, node: usize, key: &str, value: &str) {
        self.nodes[node]
            .replica
            .set(
                Owner::SHARED,
                key.as_bytes(),
                value.as_bytes(),
                None,
                self.now,
            )
            .unwrap();
    }

    pub(super) fn incrby(&mut self, node: usize, key: &str, by: i64) -> i64 {
        self.nodes[node]
            .replica
            .incrby(Owner::SHARED, key.as_bytes(), by, self.now)
            .unwrap()
    }

    pub(super) fn del(&mut self, node: usize, key: &str) -> usize {
        self.nodes[node]
            .replica
            .del(&[key.as_bytes()], self.now)
            .unwrap()
    }

    pub(super) fn get(&self, node: usize, key: &str) -> Option<String> {
        let value = self.nodes[node].get(key.as_bytes(), self.now).unwrap();
        value.map(|value| String::from_utf8(value.to_vec()).unwrap())
    }

    pub(super) fn smembers(&self, node: usize, key: &str) -> Vec<String> {
        let members = self.nodes[node].smembers(key.as_bytes(), self.now).unwrap();
        let mut members: Vec<String> = members
            .into_iter()
            .map(|m| String::from_utf8(m.to_vec()).unwrap())
            .collect();
        members.sort();
        members
    }

    /// The value of a string on all nodes. Panics if they differ.
    pub(super) fn get_on_all(&self, key: &str) -> Option<String> {
        let values: Vec<_> = (0..self.nodes.len())
            .map(|node| self.get(node, key))
            .collect();
        assert!(
            values.windows(2).all(|pair| pair[0] == pair[1]),
            "{key}: {values:?}"
        );
        values[0].clone()
    }

    /// The members of a set on all nodes. Panics if they differ.
    pub(super) fn smembers_on_all(&self, key: &str) -> Vec<String> {
        let values: Vec<_> = (0..self.nodes.len())
            .map(|node| self.smembers(node, key))
            .collect();
        assert!(
            values.windows(2).all(|pair| pair[0] == pair[1]),
            "{key}: {values:?}"
        );
        values[0].clone()
    }

    /// Panics if two nodes hold different entries or version vectors.
    pub(super) fn assert_converged(&self) {
        let digests: Vec<u64> = self.nodes.iter().map(|node| node.digest()).collect();
        assert!(
            digests.windows(2).all(|pair| pair[0] == pair[1]),
            "{digests:?}\n{:#?}",
            self.dump()
        );
        let vectors: Vec<_> = self.nodes.iter().map(|node| node.vector()).collect();
        assert!(
            vectors.windows(2).all(|pair| pair[0] == pair[1]),
            "{vectors:?}"
        );
    }

    fn dump(&self) -> Vec<Vec<String>> {
        let describe_node = |node: &State| {
            let entries = node.keyspace.keys.iter().map(|(key, entry)| {
                let tags: Vec<String> = entry
                    .tags()
                    .map(|tag| {
                        format!(
                            "{}/{:?}/{}",
                            node.origins.name(tag.origin),
                            tag.owner,
                            tag.seq
                        )
                    })
                    .collect();
                format!("{key:?} {tags:?} {entry:?}")
            });
            let mut entries: Vec<String> = entries.collect();
            entries.sort();
            entries
        };
        self.nodes.iter().map(describe_node).collect()
    }
}

/// Takes all events from a subscriber's queue.
pub(super) fn drain(mailbox: &Mailbox<Event>) -> Vec<Event> {
    let mut context = Context::from_waker(Waker::noop());
    let mut next = || {
        if let Poll::Ready(event) = mailbox.poll_next(&mut context) {
            event
        } else {
            None
        }
    };
    std::iter::from_fn(&mut next).collect()
}

//! Garbage collection of dead origins, which must neither resurrect nor lose data.

use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::primitives::codec;
use headcount_cluster::{GoneReason, Hlc, Origin};
use proptest::prelude::*;

use super::convergence::{Step, assert_same_view, perform, step};
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::dot::Owner;
use crate::format::op::{Action, Op};
use crate::format::wire;
use crate::format::wire::{Frame, KnownVersions};
use crate::protocol::tests::world::{World, member};
use crate::protocol::{State, StateEvent};
use crate::replica::store::authors::OriginStatus;
use crate::types::limits::{Limits, MAX_FORGOTTEN_ORIGINS, TOMBSTONE_RETENTION};

/// Gossip rounds after which every eligible origin is forgotten: the log is pruned, a batch begins,
/// and its log is pruned.
const FORGET_ROUNDS: usize = 90;

fn origin_counts(world: &World) -> Vec<usize> {
    (0..world.nodes.len())
        .map(|node| world.node_origins(node))
        .collect()
}

/// The total repair traffic so far: bytes and snapshots.
fn repair_totals(world: &World) -> (u64, u64) {
    let stats = world.nodes.iter().map(State::stats);
    stats.fold((0, 0), |(bytes, snapshots), stats| {
        (
            bytes + stats.repaired_bytes,
            snapshots + stats.snapshots_served,
        )
    })
}

fn assert_same_digest(world: &World) {
    let digests: Vec<u64> = world.nodes.iter().map(|node| node.digest()).collect();
    assert!(
        digests.windows(2).all(|pair| pair[0] == pair[1]),
        "{digests:?}"
    );
}

/// The length of the longest version vector that node 0 sends to a peer.
fn longest_vector(world: &World) -> usize {
    let vector_len = |peer: &Origin| world.nodes[0].vector_report_for(*peer).iter().count();
    world.nodes[0]
        .linked_peers()
        .iter()
        .map(vector_len)
        .max()
        .unwrap_or(0)
}

/// The data that a single Redis would hold.
#[derive(Default)]
struct Model {
    strings: BTreeMap<String, String>,
    roster: BTreeSet<String>,
    count: i64,
}

impl Model {
    /// One incarnation of node 2: it overwrites its predecessors' values, increments, adds and
    /// removes.
    fn run_incarnation(&mut self, world: &mut World, incarnation: usize) {
        let (slot, value) = (format!("slot{}", incarnation % 5), incarnation.to_string());
        world.set(2, &slot, &value);
        self.strings.insert(slot, value);
        let (joining, leaving) = (
            format!("player{}", incarnation % 8),
            format!("player{}", (incarnation + 4) % 8),
        );
        world.sadd(2, "roster", &joining);
        world.srem(2, "roster", &leaving);
        self.roster.insert(joining);
        self.roster.remove(&leaving);
        world.sadd_as(Owner::NODE, 2, "online", &format!("life{incarnation}"));
        world.incrby(2, "count", 2);
        self.count += 2;
        if incarnation.is_multiple_of(10) {
            world.flush();
            world.del(incarnation / 10 % 3, "count");
            self.count = 0;
        }
    }

    fn check(&self, world: &World, incarnation: usize) {
        for (key, value) in &self.strings {
            assert_eq!(world.get_on_all(key).as_ref(), Some(value));
        }
        assert!(world.smembers_on_all("roster").iter().eq(&self.roster));
        assert_eq!(
            world.smembers_on_all("online"),
            [format!("life{incarnation}")]
        );
        let count = (self.count != 0).then(|| self.count.to_string());
        assert_eq!(world.get_on_all("count"), count);
    }
}

#[test]
#[ignore = "slow"]
fn ten_thousand_restarts_keep_the_vector_bounded_and_resurrect_nothing() {
    let mut world = World::new(3);
    let mut model = Model::default();
    for incarnation in 0..10_000 {
        world.restart(2);
        world.flush();
        model.run_incarnation(&mut world, incarnation);
        world.run_rounds(4);
        let max_origins = origin_counts(&world).into_iter().max().unwrap_or(0);
        assert!(
            max_origins <= 3 + 30 && longest_vector(&world) <= 3 + 30,
            "after {incarnation}: {max_origins}"
        );
        if incarnation % 100 == 0 {
            world.check_invariants();
            model.check(&world, incarnation);
            assert_same_digest(&world);
        }
    }
    for key in [
        "slot0", "slot1", "slot2", "slot3", "slot4", "roster", "count",
    ] {
        world.del(0, key);
    }
    world.run_rounds(FORGET_ROUNDS);
    assert_eq!(origin_counts(&world), [3, 3, 3]);
    assert_eq!(longest_vector(&world), 3, "dead origins are no longer sent");
    let before = repair_totals(&world);
    world.run_rounds(50);
    assert_eq!(
        repair_totals(&world),
        before,
        "an idle cluster repairs nothing"
    );
    assert_same_digest(&world);
}

/// Three nodes. Node 2 wrote entries and removed another node's entry before it was restarted.
fn with_one_dead(limits: &Limits) -> (World, Origin) {
    let mut world = World::with_limits(3, limits);
    world.sadd(0, "lobby", "removed by the dead");
    world.sadd(0, "lobby", "stays");
    world.sadd(2, "lobby", "added by the dead");
    world.sadd_as(Owner::NODE, 2, "lobby", "owned by the dead");
    world.incrby(2, "count", 5);
    world.flush();
    assert_eq!(world.srem(2, "lobby", "removed by the dead"), 1);
    world.flush();
    let dead = world.origin(2);
    world.restart(2);
    world.flush();
    (world, dead)
}

fn has_forgotten(world: &World, node: usize, dead: Origin) -> bool {
    world.nodes[node].origins.find(dead).is_none()
}

#[test]
fn an_origin_is_forgotten_while_its_shared_entries_remain() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    world.run_rounds(FORGET_ROUNDS);
    assert_eq!(origin_counts(&world), [3; 3]);
    assert!((0..3).all(|node| has_forgotten(&world, node, dead)));
    world.add(member(3, 1), Limits::default());
    world.settle();
    assert_eq!(
        world.smembers_on_all("lobby"),
        ["added by the dead", "stays"]
    );
    assert_eq!(world.get_on_all("count").unwrap(), "5");
    world.srem(0, "lobby", "added by the dead");
    world.del(1, "count");
    world.run_rounds(FORGET_ROUNDS);
    assert_eq!(world.smembers_on_all("lobby"), ["stays"]);
    assert!(world.nodes.iter().all(|it| !it.origins.has_dormant()));
    assert!(
        !world.nodes[0].origins.may_hide_entries(),
        "the dead origin no longer slows down reads"
    );
    world.check_invariants();
}

fn contribution_count(world: &World, node: usize) -> usize {
    let counter = world.nodes[node].keyspace.keys.get(b"count").unwrap();
    counter.register(None).unwrap().entries.iter().count()
}

#[test]
fn a_lasting_counter_keeps_neither_origins_nor_contributions() {
    let mut world = World::new(3);
    for restart in 0..30 {
        world.restart(restart % 3);
        world.settle();
        world.incrby(restart % 3, "count", 1);
        world.run_rounds(FORGET_ROUNDS);
    }
    assert_eq!(world.get_on_all("count").unwrap(), "30");
    assert_eq!(origin_counts(&world), [3; 3]);
    assert!(contribution_count(&world, 0) <= 5);
    world.check_invariants();
}

/// Each hold begins before the previous one ends, and no node runs for a whole day.
#[test]
fn origins_level_off_although_a_machine_is_lost_every_day() {
    let mut world = World::new(3);
    let mut sizes = Vec::new();
    for period in 1..=24 {
        let lost = vec![(Origin(period), TOMBSTONE_RETENTION.as_millis() as u64)];
        let frame = wire::encode(&Frame::Gone {
            gone: lost,
            reason: GoneReason::GraceOver,
        });
        let (from, now) = (world.origin(1), world.now);
        world.nodes[0]
            .handle_frame(from, &frame.into(), now)
            .unwrap();
        for node in [1, 2, 0] {
            world.restart(node);
            world.settle();
            world.incrby(node, "count", 1);
            world.flush();
        }
        world.run_for(TOMBSTONE_RETENTION * 3 / 4);
        assert!(world.nodes.iter().all(State::is_gc_held));
        sizes.push([
            longest_vector(&world),
            contribution_count(&world, 0),
            world.nodes[0].keyspace.tombstones.len(),
        ]);
    }
    assert_eq!(world.get_on_all("count").unwrap(), "72");
    // Contributions are kept for ten days, which are fourteen periods.
    let is_level = |[origins, contributions, tombstones]: &[usize; 3]| {
        *origins <= 12 && *contributions <= 3 * 15 && *tombstones <= 12
    };
    assert!(sizes[18..].iter().all(is_level), "{sizes:?}");
    world.check_invariants();
}

#[test]
fn a_forgotten_node_that_was_only_cut_off_counts_nothing_twice() {
    let mut world = World::new(3);
    world.incrby(2, "count", 100);
    world.flush();
    world.incrby(1, "count", 10);
    world.settle();
    world.mark_down(2);
    world.incrby(2, "count", 1);
    // A snapshot has only the sum of its increments.
    world.nodes[2].replica.limits.oplog_bytes = 0;
    world.nodes[0].forget_node(&member(2, 1).node).unwrap();
    for node in [0, 1] {
        let now = world.now;
        world.nodes[node].handle_member_gone(&member(2, 1), GoneReason::Forgotten, now);
    }
    world.flush();
    for (node, other) in [(1, 0), (0, 1), (1, 0)] {
        world.restart_with_peers(node, &[other]);
        world.run_rounds(2 * FORGET_ROUNDS);
        world.set(node, "first", "write");
        world.incrby(node, "count", 1_000);
        world.run_rounds(FORGET_ROUNDS);
    }
    for node in 0..2 {
        world.nodes[2].handle_member_gone(&member(node, 1), GoneReason::Superseded, world.now);
    }
    world.reincarnate(2);
    (0..2).for_each(|other| world.introduce(2, other));
    world.settle();
    assert_eq!(world.get_on_all("count").unwrap(), "3111");
}

#[test]
fn restarts_do_not_prolong_the_wait_for_a_lost_node() {
    let mut world = World::new(3);
    world.settle();
    world.mark_down(2);
    (0..2).for_each(|node| world.mark_gone_at(node, 2));
    for is_awaited in [true, false] {
        world.run_for(TOMBSTONE_RETENTION * 2 / 3);
        for (node, other) in [(0, 1), (1, 0)] {
            world.restart_with_peers(node, &[other]);
            world.settle();
        }
        assert_eq!(world.nodes[0].may_absent_node_return(), is_awaited);
    }
}

/// One cluster has the other's contributions, and increments the counter while its own are in transit.
#[test]
fn clusters_that_merge_do_not_fold_a_counter_differently() {
    let mut world = World::new(0);
    for (node, increments) in [(0, &[100][..]), (1, &[10, 1])] {
        world.add_with_peers(member(node, 1), Limits::default(), &[]);
        world.nodes[node].handle_alone(vec![]);
        for by in increments {
            world.set(node, "first", "write");
            world.incrby(node, "count", *by);
            world.reincarnate(node);
            world.run_rounds(1);
        }
    }
    world.run_rounds(2 * FORGET_ROUNDS);
    world.introduce(0, 1);
    while world.get(0, "count").unwrap() != "111" {
        world.gossip(0);
        (0..2).for_each(|node| world.transmit(node, usize::MAX));
        while world.deliver(0, 1, false) || world.deliver(1, 0, false) || world.deliver(1, 0, true)
        {
        }
        world.work();
        assert!(world.nodes[0].uptime.round() < 1_000);
    }
    assert_eq!(world.get(1, "count").unwrap(), "11");
    world.incrby(0, "count", 1_000);
    world.incrby(1, "count", 1_000);
    world.settle();
    assert_eq!(world.get_on_all("count").unwrap(), "2111");
}

/// Replaying node 0's log would give the joiner the entry, but no node could send it the removal.
#[test]
fn a_joiner_does_not_see_what_a_forgotten_origin_had_removed() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    world.del(1, "count");
    world.srem(1, "lobby", "added by the dead");
    for round in 0..2 * FORGET_ROUNDS {
        world.sadd(0, "busy", &round.to_string()); // so that its log is never empty
        world.run_rounds(1);
    }
    assert!(has_forgotten(&world, 0, dead) && world.nodes[0].stats().oplog_bytes > 0);
    let joiner = world.add(member(3, 1), Limits::default());
    world.settle();
    assert!(world.nodes[joiner].ready().is_some());
    assert_eq!(world.smembers_on_all("lobby"), ["stays"]);
    assert_same_digest(&world);
    assert!(
        origin_counts(&world)[joiner] == 4,
        "the joiner never learns of the dead origin"
    );
}

/// The server may crash before the snapshot arrives. Operations sent ahead of it could then be all
/// the joiner gets.
#[test]
fn a_joiner_gets_no_operations_before_the_removals_of_dead_origins() {
    let (mut world, _) = with_one_dead(&Limits::default());
    world.del(1, "count");
    world.srem(1, "lobby", "added by the dead");
    let holds_gone = |node: &State| {
        let mut origins = node.origins.iter();
        origins.any(|(ix, state)| {
            node.origins.status(ix) == OriginStatus::Gone && state.log.bytes() > 0
        })
    };
    while holds_gone(&world.nodes[0]) {
        world.sadd(0, "busy", "x");
        world.run_rounds(1);
    }
    let joiner = world.add_with_peers(member(3, 1), Limits::default(), &[0]);
    while world.nodes[0].stats().snapshots_served == 0 {
        world.transmit(joiner, usize::MAX);
        world.transmit(0, usize::MAX);
        while world.deliver(joiner, 0, false) || world.deliver(0, joiner, false) {}
    }
    assert_eq!(
        world.nodes[joiner].stats().remote_ops,
        0,
        "the snapshot is in flight, and no operation has arrived"
    );
    while world.deliver(0, joiner, true) {}
    world.work();
    assert_eq!(world.smembers(joiner, "lobby"), ["stays"]);
}

#[test]
fn a_joiner_that_loads_while_others_forget_becomes_ready_and_resurrects_nothing() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    world.del(1, "count");
    world.srem(1, "lobby", "added by the dead");
    world.fill(0, "many", 3_000);
    // Node 0 is about to forget the origin, and nodes 1 and 2 do not know the joiner yet.
    while !(0..3).any(|node| has_forgotten(&world, node, dead)) {
        world.run_rounds(1);
    }
    let server = (0..3)
        .find(|node| !has_forgotten(&world, *node, dead))
        .unwrap_or(0);
    let joiner = world.add_with_peers(member(3, 1), Limits::default(), &[server]);
    for _ in 0..3 {
        world.transmit(server, 1);
        world.transmit(joiner, 1);
        while world.deliver(server, joiner, false) || world.deliver(joiner, server, false) {}
    }
    for _ in 0..FORGET_ROUNDS {
        (0..3).for_each(|node| world.gossip(node));
        for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            world.transmit(from, usize::MAX);
            while world.deliver(from, to, false) {}
        }
    }
    (0..3)
        .filter(|other| *other != server)
        .for_each(|other| world.introduce(joiner, other));
    world.settle();
    assert!(world.nodes[joiner].ready().is_some());
    assert_eq!(world.smembers_on_all("lobby"), ["stays"]);
    world.run_rounds(FORGET_ROUNDS);
    assert_eq!(origin_counts(&world), [4; 4]);
    assert_same_digest(&world);
    world.check_invariants();
}

/// Without a log, only the version vector shows that a peer lacks the dead origin's operations.
#[test]
fn an_origin_is_not_forgotten_while_a_peer_lacks_its_operations() {
    let mut world = World::with_limits(
        3,
        &Limits {
            oplog_bytes: 0,
            ..Limits::default()
        },
    );
    world.sadd(0, "lobby", "removed by the dead");
    world.settle();
    world.isolate(1);
    world.srem(2, "lobby", "removed by the dead");
    world.flush();
    let (dead, leaver) = (world.origin(2), world.members[2].clone());
    world.cut(0, 2);
    let now = world.now;
    (0..2).for_each(|node| world.nodes[node].handle_member_gone(&leaver, GoneReason::Left, now));
    (0..FORGET_ROUNDS).for_each(|_| {
        world.gossip(0);
        world.work();
    });
    assert!(!has_forgotten(&world, 0, dead));
    world.link(0, 1);
    (0..FORGET_ROUNDS).for_each(|_| {
        (0..2).for_each(|node| world.gossip(node));
        world.flush();
    });
    assert!(world.smembers(0, "lobby").is_empty() && world.smembers(1, "lobby").is_empty());
    assert!(has_forgotten(&world, 0, dead) && has_forgotten(&world, 1, dead));
}

/// A node that has forgotten a dead origin says so in its hello. Otherwise a peer that has not
/// forgotten it would push nothing, until gossip showed the node that it lacks something.
#[test]
fn a_node_that_forgot_an_origin_before_its_peer_is_pushed_operations_at_once() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    world.srem(0, "lobby", "added by the dead");
    world.del(1, "count");
    let has_split = |world: &World| has_forgotten(world, 1, dead) && !has_forgotten(world, 0, dead);
    for turn in 0..3 * FORGET_ROUNDS {
        world.gossip([1, 2, 0][turn % 3]);
        world.flush();
        if has_split(&world) {
            break;
        }
    }
    assert!(has_split(&world), "one has forgotten before the other");
    let late = world.add_with_peers(member(3, 1), Limits::default(), &[1]);
    world.flush();
    world.introduce(late, 0);
    world.flush();
    world.sadd(0, "lobby", "pushed");
    world.flush();
    assert_eq!(world.smembers(late, "lobby"), ["pushed", "stays"]);
    assert!(has_split(&world), "no gossip round has run");
}

#[test]
fn a_node_that_is_down_keeps_the_others_from_forgetting_until_it_is_back() {
    let mut world = World::new(4);
    world.sadd(2, "lobby", "added by the dead");
    world.settle();
    let dead = world.origin(2);
    world.mark_down(3);
    world.restart_with_peers(2, &[0, 1]);
    world.srem(0, "lobby", "added by the dead");
    world.run_rounds(3 * FORGET_ROUNDS);
    assert!(
        !has_forgotten(&world, 0, dead) && !has_forgotten(&world, 1, dead),
        "node 3 still has its entry"
    );
    assert_eq!(world.smembers(3, "lobby"), ["added by the dead"]);
    (0..3).for_each(|other| world.introduce(3, other)); // they report the dead origin as Gone, but not as timed out
    world.settle();
    assert!(world.smembers_on_all("lobby").is_empty());
    world.run_rounds(FORGET_ROUNDS);
    assert_eq!(origin_counts(&world), [4; 4], "without a day's wait");
    assert_same_digest(&world);
}

#[test]
fn a_joiner_forgets_nothing_while_an_author_that_it_never_met_may_return() {
    let mut world = World::new(2);
    world.sadd(1, "lobby", "alice");
    world.settle_and_prune();
    world.mark_down(1);
    assert_eq!(world.srem(0, "lobby", "alice"), 1);
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
    world.run_rounds(5);
    let (leaver, now) = (world.members[0].clone(), world.now);
    world.isolate(0);
    world.nodes[joiner].handle_member_gone(&leaver, GoneReason::Left, now);
    world.nodes[1].handle_member_gone(&leaver, GoneReason::Left, now);
    world.run_rounds(FORGET_ROUNDS);
    assert!(!has_forgotten(&world, joiner, leaver.origin()));
    world.introduce(1, joiner);
    world.run_rounds(5);
    assert!(world.smembers(1, "lobby").is_empty());
    world.run_rounds(2 * FORGET_ROUNDS);
    assert!(has_forgotten(&world, joiner, leaver.origin()));
}

/// Node 3 of four has timed out. It still holds an entry of the dead node 2, which the others have
/// since removed.
fn with_stale_timed_out_node() -> (World, Origin) {
    let mut world = World::new(4);
    world.sadd(2, "lobby", "added by the dead");
    world.sadd(0, "lobby", "removed by the dead");
    world.settle();
    let dead = world.origin(2);
    world.mark_down(3);
    world.srem(2, "lobby", "removed by the dead");
    world.flush();
    (0..2).for_each(|node| world.mark_gone_at(node, 3));
    world.restart_with_peers(2, &[0, 1]);
    world.flush();
    world.srem(0, "lobby", "added by the dead");
    world.run_rounds(FORGET_ROUNDS);
    (world, dead)
}

fn rejoin(world: &mut World) {
    let (old, now) = (member(2, 1), world.now);
    world.nodes[3].handle_member_gone(&old, GoneReason::Superseded, now);
    world.reincarnate(3);
    (0..3).for_each(|other| world.introduce(3, other));
    world.settle();
}

#[test]
fn nothing_is_forgotten_for_a_day_after_a_peer_timed_out() {
    let (mut world, dead) = with_stale_timed_out_node();
    world.run_rounds(FORGET_ROUNDS);
    assert!(
        (0..3).all(|node| !has_forgotten(&world, node, dead)),
        "not even node 2, which does not know why"
    );
    rejoin(&mut world);
    assert!(world.smembers_on_all("lobby").is_empty());
    assert_same_digest(&world);
    world.run_for(TOMBSTONE_RETENTION);
    world.run_rounds(2 * FORGET_ROUNDS);
    assert_eq!(
        origin_counts(&world),
        [4; 4],
        "after a day, the dead origin and node 3's former incarnation are forgotten"
    );
    assert_same_digest(&world);
    world.check_invariants();
}

/// All nodes that saw a peer time out may restart. Their successors must continue the hold instead
/// of forgetting it.
#[test]
fn a_joiner_inherits_the_remaining_hold_of_its_peers() {
    let mut world = World::new(3);
    world.sadd(0, "lobby", "alice");
    world.settle();
    let silent = world.origin(0);
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.mark_gone_at(2, 0);
    world.run_for(TOMBSTONE_RETENTION / 2);
    for (node, other) in [(1, 2), (2, 1)] {
        world.restart_with_peers(node, &[other]);
        world.settle();
        world.run_rounds(FORGET_ROUNDS);
    }
    assert!(
        [1, 2]
            .iter()
            .all(|node| !has_forgotten(&world, *node, silent) && world.nodes[*node].is_gc_held())
    );
    world.run_for(TOMBSTONE_RETENTION / 2);
    assert!(
        [1, 2].iter().all(|node| !world.nodes[*node].is_gc_held()),
        "restarts do not make it longer"
    );
}

/// The hold protects against data that a timed-out node may bring back, so it also applies to nodes
/// that never met it.
#[test]
fn a_reported_timeout_of_an_unknown_node_starts_a_hold() {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "alice");
    world.settle();
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[1]);
    world.settle();
    let (from, now, unknown) = (world.origin(1), world.now, Origin(1_000));
    for (reason, holds) in [(GoneReason::Left, false), (GoneReason::GraceOver, true)] {
        let gone = vec![(
            Origin(unknown.0 + u64::from(holds)),
            if holds { 60_000 } else { 0 },
        )];
        let frame = wire::encode(&Frame::Gone { gone, reason });
        world.nodes[joiner]
            .handle_frame(from, &frame.into(), now)
            .unwrap();
        assert_eq!(world.nodes[joiner].is_gc_held(), holds, "{reason:?}");
    }
}

/// Node 1 has seen node 0 time out, has forgotten its origin, and has pruned its log.
fn with_one_forgotten() -> World {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "goes");
    world.sadd(1, "lobby", "stays");
    world.settle();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.srem(1, "lobby", "goes");
    world.run_for(TOMBSTONE_RETENTION);
    world.run_rounds(FORGET_ROUNDS);
    assert!(has_forgotten(&world, 1, world.origin(0)));
    world
}

fn events(world: &mut World, node: usize) -> Vec<StateEvent> {
    std::iter::from_fn(|| world.nodes[node].poll_event()).collect()
}

/// A joiner may know a forgotten origin only from a snapshot. If that origin reconnects, the joiner
/// must declare it Gone, or their link stays open and idle forever.
#[test]
fn a_returning_forgotten_origin_is_declared_gone_by_a_node_that_never_met_it() {
    let mut world = with_one_forgotten();
    let returning = world.origin(0);
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[1]);
    world.settle();
    let declare_gone = StateEvent::DeclareGone(returning, GoneReason::Reported);
    assert!(!events(&mut world, joiner).contains(&declare_gone));
    world.introduce(joiner, 0);
    assert!(events(&mut world, joiner).contains(&declare_gone));
}

#[test]
fn a_peer_that_a_snapshot_lists_as_forgotten_is_declared_gone() {
    let mut world = with_one_forgotten();
    let returning = world.origin(0);
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[0, 1]);
    world.settle();
    let declare_gone = StateEvent::DeclareGone(returning, GoneReason::Reported);
    assert!(events(&mut world, joiner).contains(&declare_gone));
}

#[test]
fn a_clock_jump_of_more_than_a_day_does_not_end_the_hold() {
    let (mut world, dead) = with_stale_timed_out_node();
    world.now = world
        .now
        .plus_ms(2 * TOMBSTONE_RETENTION.as_millis() as u64);
    world.run_rounds(2 * FORGET_ROUNDS);
    assert!((0..3).all(|node| !has_forgotten(&world, node, dead)));
    rejoin(&mut world);
    assert!(world.smembers_on_all("lobby").is_empty());
    assert_same_digest(&world);
}

#[test]
#[ignore = "slow"]
fn a_node_that_returns_after_the_hold_drops_entries_of_forgotten_origins() {
    let (mut world, dead) = with_stale_timed_out_node();
    world.run_for(TOMBSTONE_RETENTION);
    world.run_rounds(2 * FORGET_ROUNDS);
    assert!((0..3).all(|node| has_forgotten(&world, node, dead)));
    assert_eq!(
        world.smembers(3, "lobby"),
        ["added by the dead", "removed by the dead"]
    );
    rejoin(&mut world);
    assert!(world.smembers_on_all("lobby").is_empty());
    assert_same_digest(&world);
    let before = repair_totals(&world);
    world.run_for(TOMBSTONE_RETENTION);
    world.run_rounds(2 * FORGET_ROUNDS);
    assert_eq!(repair_totals(&world), before);
    assert_eq!(origin_counts(&world), [4; 4]);
    world.check_invariants();
}

#[test]
fn a_nodes_own_former_incarnations_are_forgotten_too() {
    let mut world = World::new(2);
    world.sadd_as(Owner::NODE, 0, "lobby", "alice");
    world.settle();
    for _ in 0..20 {
        let (old, now) = (world.members[0].clone(), world.now);
        world.nodes[1].handle_member_gone(&old, GoneReason::Superseded, now);
        world.reincarnate(0);
        world.introduce(0, 1);
        world.settle();
    }
    world.run_rounds(FORGET_ROUNDS);
    assert_eq!(origin_counts(&world), [2, 2]);
    assert_eq!(world.smembers_on_all("lobby"), ["alice"]);
}

#[test]
fn late_frames_about_a_forgotten_origin_change_nothing() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    let log = &world.nodes[0]
        .origins
        .get(world.nodes[0].origins.find(dead).unwrap())
        .log;
    let run = log.run(1, 4, usize::MAX).unwrap();
    let mut late_ops = wire::encode(&Frame::Ops {
        origin: dead,
        first: 1,
        count: run.count,
    });
    late_ops.extend_from_slice(run.bytes);
    world.del(1, "count");
    world.srem(1, "lobby", "added by the dead");
    world.run_rounds(FORGET_ROUNDS);
    assert!(has_forgotten(&world, 0, dead));
    let peer_vector = BTreeMap::from([(dead, 1)]);
    assert!(
        world.nodes[0].is_missing_gone_history(&peer_vector),
        "a peer that lacks some of its operations needs a snapshot"
    );
    let (digest, before) = (world.nodes[0].digest(), repair_totals(&world));
    let peer_known = KnownVersions {
        vector: vec![(dead, 3)],
        ..KnownVersions::default()
    };
    let late_frames = [
        late_ops,
        wire::encode(&Frame::Gone {
            gone: vec![(dead, 60_000)],
            reason: GoneReason::GraceOver,
        }),
        wire::encode(&Frame::Vector {
            known: peer_known,
            ready: true,
            resync: false,
        }),
    ];
    let (from, now, dead_member) = (world.origin(1), world.now, member(2, 1));
    for frame in late_frames {
        world.nodes[0]
            .handle_frame(from, &frame.into(), now)
            .unwrap();
        world.run_rounds(1);
    }
    world.nodes[0].handle_member_up(&dead_member, now);
    world.nodes[0].handle_member_gone(&dead_member, GoneReason::GraceOver, now);
    assert!(!world.nodes[0].peers.contains_key(&dead));
    world.run_rounds(FORGET_ROUNDS);
    assert_eq!(
        (world.nodes[0].digest(), repair_totals(&world)),
        (digest, before)
    );
    assert_eq!(
        origin_counts(&world),
        [3; 3],
        "and it is forgotten again, without a day's wait"
    );
}

#[test]
fn origins_unknown_to_the_membership_are_forgotten_after_the_grace_period() {
    let mut world = World::new(2);
    let (from, now) = (world.origin(1), world.now);
    for unknown in 1_000..1_010 {
        let frame = wire::encode(&Frame::Ops {
            origin: Origin(unknown),
            first: 1,
            count: 0,
        });
        world.nodes[0]
            .handle_frame(from, &frame.into(), now)
            .unwrap();
    }
    assert_eq!(origin_counts(&world), [12, 2]);
    world.run_for(Limits::default().grace);
    world.run_for(TOMBSTONE_RETENTION);
    world.run_rounds(FORGET_ROUNDS);
    assert_eq!(origin_counts(&world), [2, 2]);
}

/// Three nodes that know many dead origins, none of which has any entries left.
fn with_many_dead(origin_count: usize) -> World {
    let mut world = World::new(3);
    let dead: Vec<Origin> = (1_000..1_000 + origin_count as u64).map(Origin).collect();
    let action = Action::Sadd {
        key: Raw(b"k"),
        members: RawList([Raw(b"m")].into_iter().collect()),
        owner: Owner::SHARED,
    };
    let op = codec::encode(&Op {
        stamp: Hlc::default(),
        result: None,
        action,
    });
    for (from, to) in [(0, 1), (1, 2), (2, 0)] {
        let (from, now) = (world.origin(from), world.now);
        for origin in &dead {
            let mut frame = wire::encode(&Frame::Ops {
                origin: *origin,
                first: 1,
                count: 1,
            });
            frame.extend_from_slice(&op[1..]); // without the codec's version
            world.nodes[to]
                .handle_frame(from, &frame.into(), now)
                .unwrap();
        }
        let gone = wire::encode(&Frame::Gone {
            gone: dead.iter().map(|origin| (*origin, 0)).collect(),
            reason: GoneReason::Left,
        });
        world.nodes[to]
            .handle_frame(from, &gone.into(), now)
            .unwrap();
    }
    world.settle();
    world.del(0, "k");
    world.flush();
    world
}

/// There are far more origins than the long-term list holds. A node that has forgotten them keeps
/// reporting them until its last peer has forgotten them too.
#[test]
#[ignore = "slow"]
fn nodes_forget_many_dead_origins_at_different_times_without_repair_traffic() {
    let origin_count = 2 * MAX_FORGOTTEN_ORIGINS;
    let mut world = with_many_dead(origin_count);
    let before = repair_totals(&world);
    for _ in 0..FORGET_ROUNDS {
        for node in 0..3 {
            world.gossip(node);
            world.transmit(node, usize::MAX);
        }
        for (from, to) in [(0, 2), (2, 0), (1, 0), (1, 2)] {
            while world.deliver(from, to, false) {}
        }
        world.work();
    }
    assert_eq!(
        origin_counts(&world),
        [3, 3 + origin_count, 3],
        "node 1 sends but does not receive"
    );
    assert!(
        world.nodes[0]
            .peers
            .vector_for(&world.nodes[0].replica, world.origin(1))
            .len()
            >= origin_count,
        "node 1 is still sent the forgotten origins"
    );
    world.run_rounds(FORGET_ROUNDS);
    assert_eq!(origin_counts(&world), [3; 3]);
    assert_eq!(repair_totals(&world), before);
    let remembered: Vec<usize> = world
        .nodes
        .iter()
        .map(|node| node.origins.forgotten.iter().count())
        .collect();
    assert!(
        remembered
            .iter()
            .all(|count| *count <= MAX_FORGOTTEN_ORIGINS),
        "{remembered:?}"
    );
}

#[test]
fn a_deleted_key_leaves_no_state_once_all_peers_have_the_deletion() {
    let mut world = World::new(3);
    let now = world.now;
    world.fill(0, "set", 50);
    world.nodes[1]
        .replica
        .hset(Owner::SHARED, b"hash", &[b"f", b"v"], now)
        .unwrap();
    world.nodes[1]
        .replica
        .hincrby(Owner::SHARED, b"hash", b"n", 5, now)
        .unwrap();
    world.nodes[2]
        .replica
        .incrby(Owner::NODE, b"count", 3, now)
        .unwrap();
    world.incrby(1, "count", 3);
    world.nodes[2]
        .replica
        .set(Owner::SHARED, b"string", b"v", Some(100), now)
        .unwrap();
    world.nodes[0].replica.expire(b"set", 50, now).unwrap();
    world.settle();
    let now = world.now;
    for (node, key) in ["set", "hash", "count", "string"].into_iter().enumerate() {
        world.nodes[node % 3]
            .replica
            .del(&[key.as_bytes()], now)
            .unwrap();
    }
    world.run_rounds(FORGET_ROUNDS);
    for node in &world.nodes {
        let (keyspace, stats) = (&node.keyspace, node.stats());
        assert_eq!((stats.keys, stats.rows, stats.oplog_bytes), (0, 0, 0));
        assert_eq!(keyspace.ledger.owned().origin_counts().len(), 0);
        assert!(
            node.origins
                .indices()
                .into_iter()
                .all(|ix| keyspace.ledger.entries_of(ix) == 0)
        );
        assert_eq!(
            keyspace.tombstones.after(None).count(),
            0,
            "counter tombstones"
        );
        assert!(keyspace.orphans.is_empty() && keyspace.deadlines.is_empty());
        assert!(
            node.early_erasures.is_empty()
                && node.incoming.blocked().next().is_none()
                && node.pending_purge.is_empty()
        );
        assert!(
            node.origins
                .iter()
                .all(|(_, state)| state.buffer.is_empty())
        );
    }
}

#[derive(Debug, Clone)]
enum Input {
    Step(Step),
    /// Restores all links and runs this many gossip rounds.
    Rounds(usize),
    /// Delivers all frames in flight, then restarts a node.
    Restart(usize),
}

fn input() -> impl Strategy<Value = Input> {
    prop_oneof![
        40 => step(3).prop_map(Input::Step),
        2 => (1_usize..70).prop_map(Input::Rounds),
        2 => (0_usize..3).prop_map(Input::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 5_000, ..ProptestConfig::default() })]

    #[test]
    fn nodes_converge_across_restarts(
        inputs in prop::collection::vec(input(), 1..150),
        keeps_log in any::<bool>(),
    ) {
        let mut limits = Limits::default();
        if !keeps_log {
            limits.oplog_bytes = 0; // every repair is a snapshot
        }
        let mut world = World::with_limits(3, &limits);
        let link_all = |world: &mut World| {
            for (a, b) in [(0, 1), (0, 2), (1, 2)] {
                world.link(a, b);
            }
        };
        for turn in &inputs {
            match turn {
                Input::Step(step) => perform(&mut world, step),
                Input::Rounds(rounds) => {
                    link_all(&mut world);
                    world.run_rounds(*rounds);
                }
                Input::Restart(node) => {
                    link_all(&mut world);
                    world.settle();
                    world.restart(*node);
                }
            }
            world.check_invariants();
        }
        link_all(&mut world);
        world.settle();
        assert_same_digest(&world);
        assert_same_view(&world);
        for k in 0_u8..4 {
            let now = world.now;
            world.nodes[0].replica.del(&[&[b'k', k]], now).unwrap();
        }
        world.run_rounds(2 * FORGET_ROUNDS);
        prop_assert!(world.nodes.iter().all(|node| node.stats().rows == 0));
        prop_assert_eq!(origin_counts(&world), [3; 3]);
        world.check_invariants();
    }
}

/// Node 2 leaves while the link between 0 and 1 is down, and notifies only 0. Node 1 learns of it
/// from 0's hello.
fn leave_during_link_flap(world: &mut World) {
    world.cut(0, 1);
    let (leaver, now) = (world.members[2].clone(), world.now);
    world.isolate(2);
    world.nodes[0].handle_member_gone(&leaver, GoneReason::Left, now);
    world.link(0, 1);
    world.flush();
}

/// A node may learn of a graceful leave from the hello of a node that holds for a timed-out peer.
/// It must inherit the remaining hold, and not start a new day with each leave.
#[test]
fn a_graceful_leave_does_not_extend_a_hold() {
    let mut world = World::new(4);
    world.settle();
    world.isolate(3);
    (0..3).for_each(|node| world.mark_gone_at(node, 3));
    world.run_for(TOMBSTONE_RETENTION * 23 / 24);
    let minutes_left = |world: &World, node: usize| {
        let gone = world.nodes[node].gone_and_held();
        gone.into_iter()
            .map(|it| it.held_ms / 60_000)
            .max()
            .unwrap_or(0)
    };
    assert!(
        minutes_left(&world, 0) <= 60 && minutes_left(&world, 1) <= 60,
        "an hour is left"
    );
    leave_during_link_flap(&mut world);
    let after_leave = (minutes_left(&world, 0), minutes_left(&world, 1));
    // After another link flap, node 1 reports the hold back to node 0.
    world.cut(0, 1);
    world.link(0, 1);
    world.flush();
    let at_last = (minutes_left(&world, 0), minutes_left(&world, 1));
    assert!(
        [after_leave, at_last].iter().all(|(a, b)| a.max(b) <= &60),
        "minutes: {after_leave:?} {at_last:?}"
    );
}

/// A hello states how long a timed-out peer may still return. A node that relays this must send the
/// remaining time, not a whole day.
#[test]
fn relaying_a_timeout_does_not_extend_its_hold() {
    let mut world = World::new(4);
    world.settle();
    world.isolate(3);
    world.isolate(0);
    world.mark_gone_at(0, 3);
    world.run_for(TOMBSTONE_RETENTION * 23 / 24);
    world.link(0, 1);
    world.settle();
    let held = [1, 2].map(|node| world.nodes[node].gc_hold_ms(world.origin(3)) / 60_000);
    assert!(
        held.iter().all(|minutes| (1..=60).contains(minutes)),
        "minutes: {held:?}"
    );
}

/// A node may learn of a graceful leave from a hello that also names a timed-out peer. It must not
/// treat the leaver as timed out too, or garbage collection pauses for a day.
#[test]
fn a_leave_that_is_learned_late_does_not_count_as_a_timeout() {
    let mut world = World::new(4);
    world.isolate(3);
    (0..3).for_each(|node| world.mark_gone_at(node, 3));
    world.run_rounds(5);
    leave_during_link_flap(&mut world);
    assert!(!world.nodes[1].peers.contains_key(&world.origin(2)));
    for node in &world.nodes[..2] {
        assert_eq!(node.peers.absent_nodes(), [world.members[3].node.clone()]);
    }
}

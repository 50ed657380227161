//! Dead incarnations are forgotten, and nothing that they wrote or removed comes back for it.

use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::{GoneReason, Hlc, Origin, codec};
use proptest::prelude::*;

use super::convergence::{Step, assert_same_view, perform, step};
use super::world::{World, member};
use crate::core::{State, StateEvent};
use crate::dot::Owner;
use crate::limits::{Limits, MAX_FORGOTTEN_ORIGINS, SPENT_HOLD};
use crate::op::{Action, Op};
use crate::raw::{Raw, Several};
use crate::store::authors::Standing;
use crate::wire;
use crate::wire::{Frame, Known};

/// Rounds after which all that can be forgotten is: history is pruned, a batch begins, and its history is pruned.
const ENOUGH_ROUNDS: usize = 90;

fn origins(world: &World) -> Vec<usize> {
    world.nodes.iter().map(|node| node.stats().origins).collect()
}

/// What it has cost so far to bring nodes up to date.
fn repaired(world: &World) -> (u64, u64) {
    let stats = world.nodes.iter().map(State::stats);
    stats.fold((0, 0), |(bytes, snapshots), stats| (bytes + stats.repaired_bytes, snapshots + stats.snapshots_served))
}

fn assert_same_digest(world: &World) {
    let digests: Vec<u64> = world.nodes.iter().map(|node| node.digest()).collect();
    assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "{digests:?}");
}

/// The most entries that one frame with a vector has had, told by node 0.
fn longest_vector(world: &World) -> usize {
    let told = |peer: &Origin| world.nodes[0].known_to(*peer).iter().count();
    world.nodes[0].linked_peers().iter().map(told).max().unwrap_or(0)
}

/// What one Redis would hold.
#[derive(Default)]
struct Model {
    strings: BTreeMap<String, String>,
    roster: BTreeSet<String>,
    count: i64,
}

impl Model {
    /// One life of node 2: it overwrites what its predecessors wrote, counts, adds and removes.
    fn live(&mut self, world: &mut World, life: usize) {
        let (slot, value) = (format!("slot{}", life % 5), life.to_string());
        world.set(2, &slot, &value);
        self.strings.insert(slot, value);
        let (comes, goes) = (format!("player{}", life % 8), format!("player{}", (life + 4) % 8));
        world.sadd(2, "roster", &comes);
        world.srem(2, "roster", &goes);
        self.roster.insert(comes);
        self.roster.remove(&goes);
        world.sadd_as(Owner::NODE, 2, "online", &format!("life{life}"));
        world.incrby(2, "count", 2);
        self.count += 2;
        if life.is_multiple_of(10) {
            world.flush();
            world.del(life / 10 % 3, "count");
            self.count = 0;
        }
    }

    fn check(&self, world: &World, life: usize) {
        for (key, value) in &self.strings {
            assert_eq!(world.everywhere(key).as_ref(), Some(value));
        }
        assert!(world.members_everywhere("roster").iter().eq(&self.roster));
        assert_eq!(world.members_everywhere("online"), [format!("life{life}")]);
        let count = (self.count != 0).then(|| self.count.to_string());
        assert_eq!(world.everywhere("count"), count);
    }
}

#[test]
fn ten_thousand_restarts_leave_a_bounded_vector_and_bring_nothing_back() {
    let mut world = World::new(3);
    let mut model = Model::default();
    for life in 0..10_000 {
        world.restart(2);
        world.flush();
        model.live(&mut world, life);
        world.rounds(4);
        let most = origins(&world).into_iter().max().unwrap_or(0);
        assert!(most <= 3 + 30 && longest_vector(&world) <= 3 + 30, "after {life}: {most}");
        if life % 100 == 0 {
            world.check_invariants();
            model.check(&world, life);
            assert_same_digest(&world);
        }
    }
    for key in ["slot0", "slot1", "slot2", "slot3", "slot4", "roster", "count"] {
        world.del(0, key);
    }
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [3, 3, 3]);
    assert_eq!(longest_vector(&world), 3, "and nobody speaks of the others");
    let before = repaired(&world);
    world.rounds(50);
    assert_eq!(repaired(&world), before, "nothing is repaired at rest");
    assert_same_digest(&world);
}

/// A world of three whose node 2 wrote, and removed what others wrote, before it was restarted.
fn with_one_dead(limits: &Limits) -> (World, Origin) {
    let mut world = World::with(3, limits);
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

fn forgot(world: &World, node: usize, dead: Origin) -> bool {
    world.nodes[node].origins.find(dead).is_none()
}

#[test]
fn an_origin_is_forgotten_when_its_last_row_is_gone_and_not_before() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [4; 3], "it has rows");
    world.srem(0, "lobby", "added by the dead");
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [4; 3], "it has a contribution");
    world.del(1, "count");
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [3; 3]);
    assert!((0..3).all(|node| forgot(&world, node, dead)));
    assert_eq!(world.members_everywhere("lobby"), ["stays"]);
    assert!(!world.nodes[0].origins.any_veiled(), "reading is as fast as without the dead");
    world.check_invariants();
}

/// The trap: node 0's log would give the joiner the row, and nobody would tell it of the removal.
#[test]
fn a_joiner_does_not_see_what_a_forgotten_origin_had_removed() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    world.del(1, "count");
    world.srem(1, "lobby", "added by the dead");
    for round in 0..2 * ENOUGH_ROUNDS {
        world.sadd(0, "busy", &round.to_string()); // so that its log is never empty
        world.rounds(1);
    }
    assert!(forgot(&world, 0, dead) && world.nodes[0].stats().oplog_bytes > 0);
    let joiner = world.add(member(3, 1), Limits::default());
    world.settle();
    assert!(world.nodes[joiner].ready().is_some());
    assert_eq!(world.members_everywhere("lobby"), ["stays"]);
    assert_same_digest(&world);
    assert!(origins(&world)[joiner] == 4, "the joiner hears nothing of the dead");
}

/// What a peer that needs a snapshot gets from the logs of one that may die could be all that it ever gets.
#[test]
fn a_joiner_gets_no_operations_before_it_knows_what_the_dead_removed() {
    let (mut world, _) = with_one_dead(&Limits::default());
    world.del(1, "count");
    world.srem(1, "lobby", "added by the dead");
    let holds_gone = |node: &State| {
        let mut origins = node.origins.iter();
        origins.any(|(ix, state)| node.origins.standing(ix) == Standing::Gone && state.log.bytes() > 0)
    };
    while holds_gone(&world.nodes[0]) {
        world.sadd(0, "busy", "x");
        world.rounds(1);
    }
    let joiner = world.add_knowing(member(3, 1), Limits::default(), &[0]);
    while world.nodes[0].stats().snapshots_served == 0 {
        world.transmit(joiner, usize::MAX);
        world.transmit(0, usize::MAX);
        while world.deliver(joiner, 0, false) || world.deliver(0, joiner, false) {}
    }
    assert_eq!(world.nodes[joiner].stats().remote_ops, 0, "the snapshot is under way, and nothing else came");
    while world.deliver(0, joiner, true) {}
    world.work();
    assert_eq!(world.smembers(joiner, "lobby"), ["stays"]);
}

#[test]
fn a_joiner_that_loads_while_others_forget_gets_ready_and_brings_nothing_back() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    world.del(1, "count");
    world.srem(1, "lobby", "added by the dead");
    world.fill(0, "many", 3_000);
    // Node 0 is about to forget, and nodes 1 and 2 have heard nothing of the joiner.
    while !(0..3).any(|node| forgot(&world, node, dead)) {
        world.rounds(1);
    }
    let server = (0..3).find(|node| !forgot(&world, *node, dead)).unwrap_or(0);
    let joiner = world.add_knowing(member(3, 1), Limits::default(), &[server]);
    for _ in 0..3 {
        world.transmit(server, 1);
        world.transmit(joiner, 1);
        while world.deliver(server, joiner, false) || world.deliver(joiner, server, false) {}
    }
    for _ in 0..ENOUGH_ROUNDS {
        (0..3).for_each(|node| world.gossip(node));
        for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            world.transmit(from, usize::MAX);
            while world.deliver(from, to, false) {}
        }
    }
    (0..3).filter(|other| *other != server).for_each(|other| world.introduce(joiner, other));
    world.settle();
    assert!(world.nodes[joiner].ready().is_some());
    assert_eq!(world.members_everywhere("lobby"), ["stays"]);
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [4; 4]);
    assert_same_digest(&world);
    world.check_invariants();
}

/// Without history nothing but the vector says that a peer lacks what the dead wrote.
#[test]
fn an_origin_of_which_a_peer_lacks_something_is_not_forgotten() {
    let mut world = World::with(3, &Limits { oplog_bytes: 0, ..Limits::default() });
    world.sadd(0, "lobby", "removed by the dead");
    world.settle();
    world.isolate(1);
    world.srem(2, "lobby", "removed by the dead");
    world.flush();
    let (dead, last_words) = (world.origin(2), world.members[2].clone());
    world.cut(0, 2);
    let now = world.now;
    (0..2).for_each(|node| world.nodes[node].handle_member_gone(&last_words, GoneReason::Left, now));
    (0..ENOUGH_ROUNDS).for_each(|_| {
        world.gossip(0);
        world.work();
    });
    assert!(!forgot(&world, 0, dead));
    world.link(0, 1);
    (0..ENOUGH_ROUNDS).for_each(|_| {
        (0..2).for_each(|node| world.gossip(node));
        world.flush();
    });
    assert!(world.smembers(0, "lobby").is_empty() && world.smembers(1, "lobby").is_empty());
    assert!(forgot(&world, 0, dead) && forgot(&world, 1, dead));
}

/// A node that has forgotten a dead origin says so in its hello. Otherwise a peer that has not forgotten it would push
/// nothing, until gossip showed the node that it lacks something.
#[test]
fn who_has_forgotten_what_a_peer_has_not_is_pushed_operations_at_once() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    world.srem(0, "lobby", "added by the dead");
    world.del(1, "count");
    let has_split = |world: &World| forgot(world, 1, dead) && !forgot(world, 0, dead);
    for turn in 0..3 * ENOUGH_ROUNDS {
        world.gossip([1, 2, 0][turn % 3]);
        world.flush();
        if has_split(&world) {
            break;
        }
    }
    assert!(has_split(&world), "one has forgotten before the other");
    let late = world.add_knowing(member(3, 1), Limits::default(), &[1]);
    world.flush();
    world.introduce(late, 0);
    world.flush();
    world.sadd(0, "lobby", "pushed");
    world.flush();
    assert_eq!(world.smembers(late, "lobby"), ["pushed", "stays"]);
    assert!(has_split(&world), "no gossip has told anybody anything");
}

#[test]
fn a_node_that_is_down_keeps_the_others_from_forgetting_until_it_is_back() {
    let mut world = World::new(4);
    world.sadd(2, "lobby", "added by the dead");
    world.settle();
    let dead = world.origin(2);
    world.down(3);
    world.restart_knowing(2, &[0, 1]);
    world.srem(0, "lobby", "added by the dead");
    world.rounds(3 * ENOUGH_ROUNDS);
    assert!(!forgot(&world, 0, dead) && !forgot(&world, 1, dead), "node 3 still has its row");
    assert_eq!(world.smembers(3, "lobby"), ["added by the dead"]);
    (0..3).for_each(|other| world.introduce(3, other)); // they say that the dead is Gone, and not for its silence
    world.settle();
    assert!(world.members_everywhere("lobby").is_empty());
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [4; 4], "without a day's wait");
    assert_same_digest(&world);
}

/// Node 3 of four was given up for its silence, with a row of node 2, which is dead, and whose row was removed
/// meanwhile.
fn given_up_with_a_row_of_the_dead() -> (World, Origin) {
    let mut world = World::new(4);
    world.sadd(2, "lobby", "added by the dead");
    world.sadd(0, "lobby", "removed by the dead");
    world.settle();
    let dead = world.origin(2);
    world.down(3);
    world.srem(2, "lobby", "removed by the dead");
    world.flush();
    (0..2).for_each(|node| world.gone_at(node, 3));
    world.restart_knowing(2, &[0, 1]);
    world.flush();
    world.srem(0, "lobby", "added by the dead");
    world.rounds(ENOUGH_ROUNDS);
    (world, dead)
}

fn come_back(world: &mut World) {
    let (old, now) = (member(2, 1), world.now);
    world.nodes[3].handle_member_gone(&old, GoneReason::Superseded, now);
    world.reincarnate(3);
    (0..3).for_each(|other| world.introduce(3, other));
    world.settle();
}

#[test]
fn nothing_is_forgotten_for_a_day_after_a_peer_was_given_up_for_its_silence() {
    let (mut world, dead) = given_up_with_a_row_of_the_dead();
    world.rounds(ENOUGH_ROUNDS);
    assert!((0..3).all(|node| !forgot(&world, node, dead)), "not even node 2, which does not know why");
    come_back(&mut world);
    assert!(world.members_everywhere("lobby").is_empty());
    assert_same_digest(&world);
    world.live(SPENT_HOLD);
    world.rounds(2 * ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [4; 4], "then it and node 3's former incarnation are");
    assert_same_digest(&world);
    world.check_invariants();
}

/// All nodes that gave a peer up may restart. Their successors must go on holding for it, and not forget it at once.
#[test]
fn who_joins_holds_for_as_long_as_those_it_meets() {
    let mut world = World::new(3);
    world.sadd(0, "lobby", "alice");
    world.settle();
    let silent = world.origin(0);
    world.down(0);
    world.gone_at(1, 0);
    world.gone_at(2, 0);
    world.live(SPENT_HOLD / 2);
    for (node, other) in [(1, 2), (2, 1)] {
        world.restart_knowing(node, &[other]);
        world.settle();
        world.rounds(ENOUGH_ROUNDS);
    }
    assert!([1, 2].iter().all(|node| !forgot(&world, *node, silent) && world.nodes[*node].is_held()));
    world.live(SPENT_HOLD / 2);
    assert!([1, 2].iter().all(|node| !world.nodes[*node].is_held()), "restarts do not make it longer");
}

/// Nobody that was given up is silent for whoever has not met it: the hold is there for what it may bring.
#[test]
fn who_hears_that_a_node_it_never_met_was_given_up_holds_too() {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "alice");
    world.settle();
    let joiner = world.add_knowing(member(2, 1), Limits::default(), &[1]);
    world.settle();
    let (from, now, stranger) = (world.origin(1), world.now, Origin(1_000));
    for (reason, holds) in [(GoneReason::Left, false), (GoneReason::GraceOver, true)] {
        let gone = vec![(Origin(stranger.0 + u64::from(holds)), if holds { 60_000 } else { 0 })];
        let frame = wire::encode(&Frame::Gone { gone, reason });
        world.nodes[joiner].handle_frame(from, &frame.into(), now).unwrap();
        assert_eq!(world.nodes[joiner].is_held(), holds, "{reason:?}");
    }
}

/// A node that gave node 0 up for its silence and has forgotten it, and keeps no history of what it holds.
fn with_one_forgotten() -> World {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "goes");
    world.sadd(1, "lobby", "stays");
    world.settle();
    world.down(0);
    world.gone_at(1, 0);
    world.srem(1, "lobby", "goes");
    world.live(SPENT_HOLD);
    world.rounds(ENOUGH_ROUNDS);
    assert!(forgot(&world, 1, world.origin(0)));
    world
}

fn events(world: &mut World, node: usize) -> Vec<StateEvent> {
    std::iter::from_fn(|| world.nodes[node].poll_event()).collect()
}

/// A joiner may know of a forgotten origin from a snapshot alone. When that origin turns up alive, the joiner must tell
/// it so, or their link stands for ever without a word on it.
#[test]
fn a_forgotten_origin_that_turns_up_is_told_that_it_is_gone_also_by_who_never_met_it() {
    let mut world = with_one_forgotten();
    let returns = world.origin(0);
    let joiner = world.add_knowing(member(2, 1), Limits::default(), &[1]);
    world.settle();
    let fence = StateEvent::DeclareGone(returns, GoneReason::Reported);
    assert!(!events(&mut world, joiner).contains(&fence));
    world.introduce(joiner, 0);
    assert!(events(&mut world, joiner).contains(&fence));
}

#[test]
fn who_learns_from_a_snapshot_that_a_peer_is_gone_lets_it_go() {
    let mut world = with_one_forgotten();
    let returns = world.origin(0);
    let joiner = world.add_knowing(member(2, 1), Limits::default(), &[0, 1]);
    world.settle();
    let fence = StateEvent::DeclareGone(returns, GoneReason::Reported);
    assert!(events(&mut world, joiner).contains(&fence));
}

#[test]
fn a_clock_that_is_set_ahead_by_more_than_a_day_does_not_make_a_day() {
    let (mut world, dead) = given_up_with_a_row_of_the_dead();
    world.now = world.now.plus_ms(2 * SPENT_HOLD.as_millis() as u64);
    world.rounds(2 * ENOUGH_ROUNDS);
    assert!((0..3).all(|node| !forgot(&world, node, dead)));
    come_back(&mut world);
    assert!(world.members_everywhere("lobby").is_empty());
    assert_same_digest(&world);
}

#[test]
fn who_comes_back_after_more_than_a_day_with_rows_of_a_forgotten_origin_lets_them_go() {
    let (mut world, dead) = given_up_with_a_row_of_the_dead();
    world.live(SPENT_HOLD);
    world.rounds(2 * ENOUGH_ROUNDS);
    assert!((0..3).all(|node| forgot(&world, node, dead)));
    assert_eq!(world.smembers(3, "lobby"), ["added by the dead", "removed by the dead"]);
    come_back(&mut world);
    assert!(world.members_everywhere("lobby").is_empty());
    assert_same_digest(&world);
    let before = repaired(&world);
    world.live(SPENT_HOLD);
    world.rounds(2 * ENOUGH_ROUNDS);
    assert_eq!(repaired(&world), before);
    assert_eq!(origins(&world), [4; 4]);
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
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [2, 2]);
    assert_eq!(world.members_everywhere("lobby"), ["alice"]);
}

#[test]
fn what_comes_late_of_a_forgotten_origin_changes_nothing() {
    let (mut world, dead) = with_one_dead(&Limits::default());
    let log = &world.nodes[0].origins.get(world.nodes[0].origins.find(dead).unwrap()).log;
    let run = log.run(1, 4, usize::MAX).unwrap();
    let mut late_ops = wire::encode(&Frame::Ops { origin: dead, first: 1, count: run.count });
    late_ops.extend_from_slice(run.bytes);
    world.del(1, "count");
    world.srem(1, "lobby", "added by the dead");
    world.rounds(ENOUGH_ROUNDS);
    assert!(forgot(&world, 0, dead));
    let told = BTreeMap::from([(dead, 1)]);
    assert!(world.nodes[0].lacks_dead(&told), "who had less of it needs a snapshot");
    let (digest, before) = (world.nodes[0].digest(), repaired(&world));
    let speaks = Known { vector: vec![(dead, 3)], ..Known::default() };
    let late_frames = [
        late_ops,
        wire::encode(&Frame::Gone { gone: vec![(dead, 60_000)], reason: GoneReason::GraceOver }),
        wire::encode(&Frame::Vector { known: speaks, ready: true, resync: false }),
    ];
    let (from, now, ghost) = (world.origin(1), world.now, member(2, 1));
    for frame in late_frames {
        world.nodes[0].handle_frame(from, &frame.into(), now).unwrap();
        world.rounds(1);
    }
    world.nodes[0].handle_member_up(&ghost, now);
    world.nodes[0].handle_member_gone(&ghost, GoneReason::GraceOver, now);
    assert!(!world.nodes[0].peers.contains_key(&dead));
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!((world.nodes[0].digest(), repaired(&world)), (digest, before));
    assert_eq!(origins(&world), [3; 3], "and it is forgotten again, without a day's wait");
}

#[test]
fn origins_that_no_membership_has_named_are_forgotten_after_the_grace_time() {
    let mut world = World::new(2);
    let (from, now) = (world.origin(1), world.now);
    for stranger in 1_000..1_010 {
        let frame = wire::encode(&Frame::Ops { origin: Origin(stranger), first: 1, count: 0 });
        world.nodes[0].handle_frame(from, &frame.into(), now).unwrap();
    }
    assert_eq!(origins(&world), [12, 2]);
    world.live(Limits::default().grace);
    world.live(SPENT_HOLD);
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [2, 2]);
}

/// A world of three that knows many origins, all dead, with nothing left of them.
fn with_many_dead(many: usize) -> World {
    let mut world = World::new(3);
    let dead: Vec<Origin> = (1_000..1_000 + many as u64).map(Origin).collect();
    let action =
        Action::Sadd { key: Raw(b"k"), members: Several([Raw(b"m")].into_iter().collect()), owner: Owner::SHARED };
    let op = codec::encode(&Op { stamp: Hlc::default(), answers: None, action });
    for (from, to) in [(0, 1), (1, 2), (2, 0)] {
        let (from, now) = (world.origin(from), world.now);
        for origin in &dead {
            let mut frame = wire::encode(&Frame::Ops { origin: *origin, first: 1, count: 1 });
            frame.extend_from_slice(&op[1..]); // without the codec's version
            world.nodes[to].handle_frame(from, &frame.into(), now).unwrap();
        }
        let gone = wire::encode(&Frame::Gone {
            gone: dead.iter().map(|origin| (*origin, 0)).collect(),
            reason: GoneReason::Left,
        });
        world.nodes[to].handle_frame(from, &gone.into(), now).unwrap();
    }
    world.settle();
    world.del(0, "k");
    world.flush();
    world
}

/// Far more than are remembered for long: who has forgotten them answers until the last peer has.
#[test]
fn many_dead_origins_are_forgotten_by_one_after_the_other_and_cost_no_repair() {
    let many = 2 * MAX_FORGOTTEN_ORIGINS;
    let mut world = with_many_dead(many);
    let before = repaired(&world);
    for _ in 0..ENOUGH_ROUNDS {
        for node in 0..3 {
            world.gossip(node);
            world.transmit(node, usize::MAX);
        }
        for (from, to) in [(0, 2), (2, 0), (1, 0), (1, 2)] {
            while world.deliver(from, to, false) {}
        }
        world.work();
    }
    assert_eq!(origins(&world), [3, 3 + many, 3], "node 1 is heard and does not hear");
    assert!(world.nodes[0].vector_for(world.origin(1)).len() >= many, "and would not be asked for what all know");
    world.rounds(ENOUGH_ROUNDS);
    assert_eq!(origins(&world), [3; 3]);
    assert_eq!(repaired(&world), before);
    let remembered: Vec<usize> = world.nodes.iter().map(|node| node.origins.forgotten.iter().count()).collect();
    assert!(remembered.iter().all(|count| *count <= MAX_FORGOTTEN_ORIGINS), "{remembered:?}");
}

#[test]
fn a_key_that_is_gone_costs_nothing_once_all_peers_know() {
    let mut world = World::new(3);
    let now = world.now;
    world.fill(0, "set", 50);
    world.nodes[1].replica.hset(Owner::SHARED, b"hash", &[b"f", b"v"], now).unwrap();
    world.nodes[1].replica.hincrby(Owner::SHARED, b"hash", b"n", 5, now).unwrap();
    world.nodes[2].replica.incrby(Owner::NODE, b"count", 3, now).unwrap();
    world.incrby(1, "count", 3);
    world.nodes[2].replica.set(Owner::SHARED, b"string", b"v", Some(100), now).unwrap();
    world.nodes[0].replica.expire(b"set", 50, now).unwrap();
    world.settle();
    let now = world.now;
    for (node, key) in ["set", "hash", "count", "string"].into_iter().enumerate() {
        world.nodes[node % 3].replica.del(&[key.as_bytes()], now).unwrap();
    }
    world.rounds(ENOUGH_ROUNDS);
    for node in &world.nodes {
        let (keyspace, stats) = (&node.keyspace, node.stats());
        assert_eq!((stats.keys, stats.rows, stats.oplog_bytes), (0, 0, 0));
        assert_eq!(keyspace.ledger.owned_by_origin().len(), 0);
        assert!(node.origins.indices().into_iter().all(|ix| keyspace.ledger.rows_of(ix) == 0));
        assert_eq!(keyspace.spent.after(None).count(), 0, "spent contributions");
        assert!(keyspace.orphans.is_empty() && keyspace.deadlines.is_empty());
        assert!(node.early_erasures.is_empty() && node.arriving.blocked().next().is_none() && node.doomed.is_empty());
        assert!(node.origins.iter().all(|(_, state)| state.inbox.is_empty()));
    }
}

#[derive(Debug, Clone)]
enum Turn {
    Step(Step),
    /// All links are up, and so many gossip rounds pass.
    Rounds(usize),
    /// What is under way arrives, and a node is restarted.
    Restart(usize),
}

fn turn() -> impl Strategy<Value = Turn> {
    prop_oneof![
        40 => step(3).prop_map(Turn::Step),
        2 => (1_usize..70).prop_map(Turn::Rounds),
        2 => (0_usize..3).prop_map(Turn::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 5_000, ..ProptestConfig::default() })]

    #[test]
    fn nodes_that_are_restarted_hold_the_same_rows_in_the_end(
        turns in prop::collection::vec(turn(), 1..150),
        keeps_history in any::<bool>(),
    ) {
        let mut limits = Limits::default();
        if !keeps_history {
            limits.oplog_bytes = 0; // every repair is a snapshot
        }
        let mut world = World::with(3, &limits);
        let link_all = |world: &mut World| {
            for (a, b) in [(0, 1), (0, 2), (1, 2)] {
                world.link(a, b);
            }
        };
        for turn in &turns {
            match turn {
                Turn::Step(step) => perform(&mut world, step),
                Turn::Rounds(rounds) => {
                    link_all(&mut world);
                    world.rounds(*rounds);
                }
                Turn::Restart(node) => {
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
        world.rounds(2 * ENOUGH_ROUNDS);
        prop_assert!(world.nodes.iter().all(|node| node.stats().rows == 0));
        prop_assert_eq!(origins(&world), [3; 3]);
        world.check_invariants();
    }
}

/// Node 2 leaves while there is no link between 0 and 1, and says goodbye to 0: 1 hears of that by the hello of 0.
fn leaves_while_a_link_flaps(world: &mut World) {
    world.cut(0, 1);
    let (leaver, now) = (world.members[2].clone(), world.now);
    world.isolate(2);
    world.nodes[0].handle_member_gone(&leaver, GoneReason::Left, now);
    world.link(0, 1);
    world.flush();
}

/// Nodes hear of a goodbye by the hello of a node that waits for a silent peer. They must take over what is left of its
/// wait, and not begin a whole day anew with each goodbye.
#[test]
fn a_goodbye_does_not_make_a_hold_longer() {
    let mut world = World::new(4);
    world.settle();
    world.isolate(3);
    (0..3).for_each(|node| world.gone_at(node, 3));
    world.live(SPENT_HOLD * 23 / 24);
    let left = |world: &World, node: usize| {
        let gone = world.nodes[node].gone_and_held();
        gone.into_iter().map(|(_, held_ms)| held_ms / 60_000).max().unwrap_or(0)
    };
    assert!(left(&world, 0) <= 60 && left(&world, 1) <= 60, "an hour is left");
    leaves_while_a_link_flaps(&mut world);
    let after_goodbye = (left(&world, 0), left(&world, 1));
    // And another flap hands it back.
    world.cut(0, 1);
    world.link(0, 1);
    world.flush();
    let at_last = (left(&world, 0), left(&world, 1));
    assert!([after_goodbye, at_last].iter().all(|(a, b)| a.max(b) <= &60), "minutes: {after_goodbye:?} {at_last:?}");
}

/// A hello says for how long a silent peer may still come back. A node that passes this on must pass on what is left,
/// not a whole day.
#[test]
fn news_of_who_fell_silent_does_not_make_a_hold_longer_when_it_is_passed_on() {
    let mut world = World::new(4);
    world.settle();
    world.isolate(3);
    world.isolate(0);
    world.gone_at(0, 3);
    world.live(SPENT_HOLD * 23 / 24);
    world.link(0, 1);
    world.settle();
    let held = [1, 2].map(|node| world.nodes[node].held_ms(world.origin(3)) / 60_000);
    assert!(held.iter().all(|minutes| (1..=60).contains(minutes)), "minutes: {held:?}");
}

/// A node may hear of a goodbye by a hello that also names a silent peer. It must not count the node that left as
/// silent too, or there is no majority for a day.
#[test]
fn who_said_goodbye_is_not_counted_by_who_hears_of_it_late() {
    let limits = Limits { home_requires: crate::home_requires::HomeRequires::Majority, ..Limits::default() };
    let mut world = World::with(4, &limits);
    world.isolate(3);
    (0..3).for_each(|node| world.gone_at(node, 3));
    world.rounds(5);
    leaves_while_a_link_flaps(&mut world);
    assert!(!world.nodes[1].peers.contains_key(&world.origin(2)));
    assert_eq!(world.nodes[0].known_nodes(), 3);
    assert_eq!(world.nodes[1].check_majority(), Ok(()), "of {}", world.nodes[1].known_nodes());
}

//! Slow nodes: they give up the lead, and may lead again when they recover.

use std::collections::BTreeSet;

use super::faults::ROUND_MS;
use super::*;
use crate::protocol::{State, StateEvent};
use crate::telemetry::health::{Condition, SlowCause};

/// A link is down for this many gossip rounds, and then up for as many.
const FLAP_ROUNDS: usize = 8;

/// Enough for a node to be found slow, and for it to recover.
const FLAPS: usize = 6;
const RECOVERY_ROUNDS: usize = 220;

fn cluster(count: usize, limits: impl Fn(usize) -> Limits) -> World {
    let mut world = World::new(0);
    for index in 0..count {
        world.add(member(index, 1000 * (1 + index as u64)), limits(index));
        world.run_rounds(2);
    }
    world.settle();
    world
}

fn defaults(_: usize) -> Limits {
    Limits::default()
}

impl World {
    /// One gossip round in which the frames from and to some nodes wait.
    fn run_round_without(&mut self, cut_off: &[usize]) {
        (0..4).for_each(|_| self.advance(ROUND_MS / 4));
        self.gossip_without(cut_off);
    }

    /// Like one flap, but the node's timer is late too.
    fn starve(&mut self, node: usize) {
        for _ in 0..FLAP_ROUNDS {
            self.advance(ROUND_MS);
            self.gossip_without(&[node]);
        }
        (0..FLAP_ROUNDS).for_each(|_| self.run_round_without(&[]));
    }

    fn gossip_without(&mut self, cut_off: &[usize]) {
        let all = 0..self.nodes.len();
        all.clone().for_each(|node| self.gossip(node));
        let linked: Vec<usize> = all.filter(|it| !cut_off.contains(it)).collect();
        let mut has_delivered = true;
        while std::mem::take(&mut has_delivered) {
            self.work();
            for from in &linked {
                self.transmit(*from, usize::MAX);
                for to in &linked {
                    while self.deliver(*from, *to, false) {
                        has_delivered = true;
                    }
                }
            }
        }
    }

    fn flap(&mut self, nodes: &[usize], times: usize) {
        for cut_off in [nodes, &[]].repeat(times) {
            (0..FLAP_ROUNDS).for_each(|_| self.run_round_without(cut_off));
        }
    }

    /// The slow nodes, on which all nodes must agree.
    fn slow(&self) -> Vec<String> {
        let names = |at: usize| {
            let slow = self.nodes[at].slow_nodes().into_keys();
            slow.map(ToString::to_string).collect::<Vec<_>>()
        };
        (1..self.nodes.len()).for_each(|at| assert_eq!(names(at), names(0), "on node {at}"));
        names(0)
    }

    fn leader_changes(&self) -> u64 {
        self.nodes[2].stats().leader_changes
    }

    fn is_served_without(&mut self, cut_off: &[usize], caller: usize, key: &str) -> bool {
        (0..FLAP_ROUNDS).for_each(|_| self.run_round_without(cut_off));
        let mut call = self.call(caller, incr(key));
        self.run_round_without(cut_off);
        call.outcome().is_some_and(|it| it.is_ok())
    }
}

#[test]
#[ignore = "slow"]
fn a_flapping_leader_loses_the_lead_once() {
    for count in [3, 5] {
        let mut world = cluster(count, defaults);
        let before = world.leader_changes();
        assert!(world.nodes[0].is_leader());
        world.flap(&[0], FLAPS);
        assert_eq!(world.slow(), ["n0"]);
        let causes = world.nodes[1].slow_nodes().into_values();
        assert_eq!(causes.collect::<Vec<_>>(), [SlowCause::Network]);
        let health = world.nodes[1].health(true, false);
        assert_eq!(health.conditions, [Condition::NodeSlow]);
        assert!(world.is_served_without(&[0], 2, "ticket"));

        world.flap(&[0], 4 * FLAPS);
        world.run_rounds(RECOVERY_ROUNDS);
        assert_eq!(world.slow(), [""; 0]);
        assert_eq!(world.leader_changes(), before + 1);
    }
}

/// On a saturated link, each further trip takes longer than the one before.
#[test]
fn a_verdict_does_not_wait_for_the_reply_to_a_probe() {
    let mut world = cluster(3, defaults);
    world.settle();
    world.flap(&[0], 1);
    for _ in 0..3 * FLAP_ROUNDS {
        world.run_round_without(&[0]);
        for peer in [1, 2] {
            while world.deliver(peer, 0, false) {}
        }
    }
    assert_eq!(world.nodes[0].slow_nodes().len(), 1);
}

#[test]
fn the_lead_stays_if_all_voters_are_equally_slow() {
    let mut world = cluster(3, defaults);
    let before = world.leader_changes();
    world.flap(&[0, 1, 2], 2 * FLAPS);
    for cut_off in [0, 1, 2].repeat(FLAPS) {
        world.flap(&[cut_off], 1);
    }
    assert_eq!(world.slow(), [""; 0]);
    assert_eq!(world.leader_changes(), before);
}

#[test]
fn the_next_leader_loses_the_lead_if_it_becomes_slow_too() {
    let mut world = cluster(3, defaults);
    world.flap(&[0], FLAPS);
    assert!(world.nodes[1].is_leader());
    world.flap(&[1], 3 * FLAPS);
    assert_eq!(world.slow(), ["n1"]);
    assert!(!world.nodes[1].is_leader());
}

#[test]
fn a_load_that_slows_down_any_leader_moves_the_lead_once() {
    let mut world = cluster(3, defaults);
    let before = world.leader_changes();
    let starve_the_leader = |world: &mut World, times| {
        for _ in 0..times {
            let leader = world.nodes.iter().position(State::is_leader).unwrap();
            world.starve(leader);
        }
    };
    starve_the_leader(&mut world, 6 * FLAPS);
    assert_eq!(world.leader_changes(), before + 1);
    let leader = world.nodes.iter().position(State::is_leader).unwrap();
    let conditions = |world: &World| {
        let conditions = world.nodes[leader].health(true, false).conditions;
        conditions
            .into_iter()
            .map(Condition::name)
            .collect::<Vec<_>>()
    };
    assert_eq!(conditions(&world), ["overloaded"]);
    world.run_rounds(RECOVERY_ROUNDS);
    assert_eq!(conditions(&world), [""; 0]);
    let events = std::iter::from_fn(|| world.nodes[leader].poll_event());
    let reports = events.filter_map(|event| match event {
        StateEvent::Overloaded(is_overloaded) => Some(is_overloaded),
        _ => None,
    });
    assert_eq!(reports.collect::<Vec<_>>(), [true, false]);
    starve_the_leader(&mut world, FLAPS);
    assert_eq!(world.leader_changes(), before + 2);
}

#[test]
fn a_slow_node_is_not_elected_when_the_leader_crashes() {
    let mut world = cluster(3, defaults);
    world.flap(&[0], FLAPS);
    world.mark_down(1);
    world.run_rounds_on(&[0, 2], 10);
    assert!(world.nodes[2].is_leader());
}

#[test]
fn a_flapping_leader_hands_over_and_no_ticket_repeats() {
    let mut world = cluster(3, defaults);
    assert!(!world.is_served_without(&[0], 1, KEY));
    let mut calls = Vec::new();
    for cut_off in [&[][..], &[0]].repeat(FLAPS) {
        for _ in 0..FLAP_ROUNDS {
            calls.extend((0..3).map(|node| world.call(node, incr(KEY))));
            world.run_round_without(cut_off);
        }
    }
    world.run_rounds(2);
    assert_eq!(world.slow(), ["n0"]);
    let tickets = calls.iter_mut().map(|it| it.outcome().unwrap().unwrap());
    let tickets: BTreeSet<i64> = tickets.map(AtomicReply::into_number).collect();
    assert_eq!(tickets.len(), calls.len());
    assert!(world.is_served_without(&[0], 1, KEY));

    world.run_rounds(RECOVERY_ROUNDS);
    assert_eq!(world.slow(), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn slow_voters_are_found_among_many_nodes() {
    let mut world = cluster(12, defaults);
    world.flap(&[1, 3], 2 * FLAPS);
    assert_eq!(world.slow(), ["n1", "n3"]);
}

#[test]
fn slow_nodes_serve_again_when_no_other_remains() {
    let mut world = cluster(5, defaults);
    world.flap(&[0, 1], FLAPS);
    assert_eq!(world.slow(), ["n0", "n1"]);
    for node in 2..5 {
        world.mark_down(node);
        let origin = world.origin(node);
        (0..2).for_each(|survivor| world.nodes[survivor].handle_member_exited(origin));
    }
    world.run_rounds_on(&[0, 1], 2);
    assert_eq!(
        ticket(&mut world, 0, &[0, 1]),
        Some(Ok(AtomicReply::Number(1)))
    );
}

#[test]
fn the_only_node_in_primary_mode_remains_the_primary() {
    for (candidates, primary) in [(1, "n0"), (2, "n1")] {
        let mut world = cluster(3, |index| Limits {
            is_primary_candidate: index < candidates,
            ..Limits::default()
        });
        world.flap(&[0], FLAPS);
        assert_eq!(world.nodes[2].primary().unwrap().as_str(), primary);
    }
}

#[test]
fn a_node_remains_slow_through_a_rolling_restart_of_the_others() {
    let mut world = cluster(3, defaults);
    world.flap(&[0], FLAPS);
    while world.nodes[0].poll_event().is_some() {}
    for node in [1, 2] {
        world.restart(node);
        world.run_rounds(3);
    }
    world.flap(&[0], FLAPS);
    assert_eq!(world.slow(), ["n0"]);
    let mut events = std::iter::from_fn(|| world.nodes[0].poll_event());
    assert!(!events.any(|it| matches!(it, StateEvent::SlowNode { .. })));
}

#[test]
fn a_new_link_learns_what_was_announced_meanwhile() {
    let mut world = cluster(5, defaults);
    world.cut(0, 4);
    world.flap(&[0], FLAPS);
    world.link(0, 4);
    world.flush();
    assert_eq!(world.slow(), ["n0"]);
    world.cut(0, 4);
    world.run_rounds(RECOVERY_ROUNDS);
    world.link(0, 4);
    world.flush();
    assert_eq!(world.slow(), [""; 0]);
}

//! Atomic commands under diverging views: broken links, paused processes, slow links, partitions
//! and joiners.
//!
//! Each test checks either safety or liveness. Safety: no result goes to two callers, and a new leader
//! knows what its predecessor did. Liveness: some node serves whenever enough nodes can agree.

use std::collections::VecDeque;

use headcount_cluster::{GoneReason, WallMs};

use super::faults::{InFlightFrame, ROUND_MS};
use super::*;
use crate::protocol::State;
use crate::types::limits::TOMBSTONE_RETENTION;

/// One-way latency of a slow link, in milliseconds. A round trip takes longer than a gossip round.
const SLOW_MS: u64 = 120;

fn count_finished(calls: &mut [CallHandle]) -> usize {
    calls.iter_mut().filter_map(CallHandle::outcome).count()
}

#[test]
fn one_broken_link_delivers_no_element_twice_while_a_third_node_talks_to_both() {
    let mut world = World::new(3);
    world.push(1, KEY, &["a"]);
    world.settle();
    world.cut(0, 2); // all stay Up for all; 1 is linked to both
    let mut calls = [world.call(0, pop(KEY)), world.call(2, pop(KEY))];
    for _ in 0..25 {
        // Rounds first, delivery afterwards: frames take a moment.
        world.advance(ROUND_MS);
        world.gossip_undelivered(&[0, 1, 2]);
        world.flush();
    }
    let got = calls
        .each_mut()
        .map(|call| call.outcome() == Some(Ok(value("a"))));
    assert_eq!(got, [true, false]);
}

#[test]
fn one_broken_link_of_three_does_not_stop_the_majority() {
    let mut world = World::new(3);
    world.settle();
    world.cut(0, 2);
    let requests = (0..3).flat_map(|node| (0..20).map(move |n| (node, format!("c{n}"))));
    let mut calls: Vec<CallHandle> = requests
        .map(|(node, name)| world.call(node, incr(&name)))
        .collect();
    world.run_rounds_on(&[0, 1, 2], 25);
    assert!(
        count_finished(&mut calls) > 0,
        "none of {} answered in 5 s though 1 talks to both",
        calls.len()
    );
}

/// A leader that continues without an unresponsive node must not wait for that node again before each
/// command.
#[test]
fn a_leader_that_continues_without_a_paused_node_serves_all_commands() {
    let mut world = World::new(3);
    world.settle();
    // Node 2 is paused: its links stay up, it sends nothing, and the others consider it Up.
    let mut calls: Vec<CallHandle> = Vec::new();
    for _ in 0..25 {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip_undelivered(&[0, 1]);
        calls.extend([(); 2].map(|()| world.call(1, incr(KEY))));
        world.exchange(&[0, 1]);
    }
    let done = count_finished(&mut calls);
    assert!(done >= calls.len() - 2, "{done} of {} in 5 s", calls.len());
}

/// Links that delay every frame.
#[derive(Default)]
struct SlowLinks(VecDeque<(WallMs, InFlightFrame)>);

impl SlowLinks {
    /// Queues the nodes' pending frames, and delivers those that are due.
    fn deliver_due(&mut self, world: &mut World) {
        let due = world.now.plus_ms(SLOW_MS);
        for (from, to) in world.pairs() {
            self.0.extend(
                world
                    .take_sent(from, to)
                    .into_iter()
                    .map(|sent| (due, sent)),
            );
        }
        while let Some((_, sent)) = self.0.pop_front_if(|(due, _)| *due <= world.now) {
            world.deliver_frame(&sent);
        }
    }
}

#[test]
fn commands_are_served_when_a_round_trip_takes_longer_than_a_gossip_round() {
    let mut world = World::new(3);
    world.settle();
    let (mut links, mut calls) = (SlowLinks::default(), Vec::new());
    for ms in (20..=6_000).step_by(20) {
        world.advance(20);
        if ms % ROUND_MS == 0 {
            world.gossip_undelivered(&[0, 1, 2]);
        }
        (0..3).for_each(|node| world.settle_calls(node));
        links.deliver_due(&mut world);
        if ms % 500 == 0 && ms < 5_000 {
            calls.push(world.call(1, incr(KEY)));
        }
    }
    let done = count_finished(&mut calls);
    assert!(
        done + 1 >= calls.len(),
        "{done} of {} answered in 6 s",
        calls.len()
    );
}

/// The leader is paused and marked Down, and the next one pops the first element.
fn pop_while_leader_is_paused(world: &mut World) {
    world.push(0, KEY, &["a", "b"]);
    world.settle();
    world.run_rounds_on(&[0, 1, 2], 1);
    // The links stay up.
    for node in [1, 2] {
        world.set_status(node, 0, false);
    }
    let mut taken = world.call(1, pop(KEY));
    for _ in 0..20 {
        world.now = world.now.plus_ms(ROUND_MS);
        for node in [1, 2] {
            world.gossip(node);
        }
        world.exchange(&[1, 2]);
    }
    assert_eq!(taken.outcome(), Some(Ok(value("a"))));
}

/// A leader that was paused must not serve stale data.
#[test]
fn a_leader_that_was_paused_catches_up_before_it_serves() {
    let mut world = World::new(3);
    pop_while_leader_is_paused(&mut world);
    // Node 0 resumes, and the others mark it Up.
    for node in [1, 2] {
        world.set_status(node, 0, true);
    }
    world.gossip_undelivered(&[1, 2]);
    world.exchange(&[1, 2]);
    // Its timers fire at once. Only operations are delayed.
    world.gossip_undelivered(&[0]);
    let mut held = Vec::new();
    for _ in 0..2 {
        for node in [1, 2] {
            world.deliver_all(0, node);
        }
        held.extend([1, 2].map(|node| world.deliver_all_but_ops(node, 0)));
    }
    let mut again = world.call(0, pop(KEY));
    for sent in held.iter().flatten() {
        world.deliver_frame(sent);
    }
    world.settle_and_prune();
    assert_eq!(again.outcome(), Some(Ok(value("b"))));
}

/// Nodes that timed out after the grace period still count. Otherwise each side of a partition
/// would have a majority.
#[test]
fn only_one_side_of_a_long_partition_has_a_majority() {
    let mut world = World::new(5);
    world.push(0, "q", &["a"]);
    world.settle_and_prune();
    let across: Vec<_> = world
        .pairs()
        .into_iter()
        .filter(|(a, b)| (*a < 2) != (*b < 2))
        .collect();
    for (a, b) in &across {
        world.cut(*a, *b);
        world.set_status(*a, *b, false);
    }
    let mut early = world.call(0, pop("q"));
    assert!(matches!(
        early.outcome(),
        Some(Err(Error::TryAgain(TryAgain::NoMajority { .. })))
    ));
    // The grace period is over.
    for (a, b) in &across {
        world.mark_gone_at(*a, *b);
    }
    // A clock jump does not end the hold either.
    world.now = world
        .now
        .plus_ms(2 * TOMBSTONE_RETENTION.as_millis() as u64);
    world.run_rounds_on(&[0, 1, 2, 3, 4], 20);
    let mut calls = [world.call(0, pop("q")), world.call(2, pop("q"))];
    world.run_rounds_on(&[0, 1, 2, 3, 4], 20);
    let got = calls
        .each_mut()
        .map(|call| call.outcome() == Some(Ok(value("a"))));
    assert_ne!(got, [true, true], "delivered on both sides");
}

/// A node that has met no peer yet has no data, and must not elect itself.
#[test]
fn a_joiner_does_not_serve_before_it_is_ready() {
    let mut world = World::new(2);
    world.set(0, "lock", "held");
    world.settle();
    // Started with seeds, which have not responded yet.
    let mut joiner = State::clustered(&member(2, 1), Limits::default(), world.now, 2);
    assert!(joiner.ready().is_none());
    let lock = AtomicCommand::SetNx {
        key: key("lock"),
        value: key("mine"),
        seconds: None,
    };
    let Ok(CallStart::Pending { mut outcome, .. }) = joiner.call(lock, world.now) else {
        panic!("the call does not wait");
    };
    joiner.handle_gossip(world.now);
    joiner.drive_atomic(world.now);
    assert_eq!(outcome.try_recv(), Ok(None));
}

#[test]
fn a_command_that_waited_long_is_executed_once_the_followers_resume() {
    let mut world = World::new(3);
    let mut call = world.call(0, incr(KEY));
    // The others are paused for three seconds, and stay Up.
    for _ in 0..15 {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip_undelivered(&[0]);
    }
    assert_eq!(call.outcome(), None);
    world.run_rounds_on(&[0, 1, 2], 30);
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(1))));
}

/// A joiner that counted only the nodes that it has met would take a minority for a majority.
#[test]
fn a_joiner_counts_those_that_are_down() {
    let mut world = World::new(3);
    let limits = world.nodes[0].limits.clone();
    for down in [0, 1] {
        world.isolate(down);
        world.set_status(2, down, false);
    }
    let joiner = world.add_with_peers(member(3, 1), limits, &[2]);
    world.run_rounds_on(&[2, joiner], 30);
    assert!(world.nodes[joiner].ready().is_some());
    for node in [2, joiner] {
        let refused = world.call(node, pop("q")).outcome();
        let expected = Err(Error::TryAgain(TryAgain::NoMajority {
            up: 1,
            known: 3,
            absent: vec!["n0".into(), "n1".into()],
        }));
        assert_eq!(refused, Some(expected), "node {node}");
    }
}

/// A joiner also counts a node that died just before it could meet it.
#[test]
fn a_joiner_counts_those_that_it_never_met() {
    let mut world = World::new(3);
    let limits = world.nodes[0].limits.clone();
    // Both nodes are paused, and node 2 has not noticed yet when the joiner arrives.
    let joiner = world.add_with_peers(member(3, 1), limits, &[2]);
    world.run_rounds_on(&[2, joiner], 40);
    for paused in [0, 1] {
        world.set_status(2, paused, false);
    }
    world.flush();
    assert!(world.nodes[joiner].ready().is_some());
    assert_eq!(
        world.call(joiner, pop("q")).outcome(),
        Some(Err(Error::TryAgain(TryAgain::NoMajority {
            up: 1,
            known: 3,
            absent: vec!["n0".into(), "n1".into()]
        })))
    );
}

/// A node that left before the joiner could meet it is not counted.
#[test]
fn a_joiner_does_not_count_those_that_left() {
    let mut world = World::new(3);
    let limits = world.nodes[0].limits.clone();
    let joiner = world.add_with_peers(member(3, 1), limits, &[2]);
    world.run_rounds_on(&[2, joiner], 1);
    let (now, members) = (world.now, world.members.clone());
    for leaver in [0, 1] {
        world.nodes[2].handle_member_gone(&members[leaver], GoneReason::Left, now);
    }
    world.run_rounds_on(&[2, joiner], 40);
    let outcome = world.call(joiner, incr("q")).outcome();
    assert!(
        !matches!(
            outcome,
            Some(Err(Error::TryAgain(TryAgain::NoMajority { known: 4, .. })))
        ),
        "{outcome:?}"
    );
    world.run_rounds_on(&[2, joiner], 5);
    assert_eq!(world.nodes[joiner].peers.timed_out_count(), 0);
}

/// No other node has received the call, so it must not time out after ten seconds with an unknown
/// outcome.
#[test]
fn a_call_that_was_never_executed_fails_when_the_majority_is_lost() {
    for caller in [0, 1] {
        let mut world = World::new(3);
        // Both others are dead, and no node has detected it yet.
        world.isolate(caller);
        world.settle_calls(caller);
        let mut call = world.call(caller, incr("n"));
        world.run_rounds_on(&[caller], 3);
        assert_eq!(call.outcome(), None);
        for dead in [1 - caller, 2] {
            world.set_status(caller, dead, false);
        }
        let expected = Err(Error::TryAgain(TryAgain::NoMajority {
            up: 1,
            known: 3,
            absent: vec![format!("n{}", 1 - caller), "n2".into()],
        }));
        assert_eq!(call.outcome(), Some(expected), "caller {caller}");
        for back in [1 - caller, 2] {
            world.introduce(caller, back);
        }
        world.settle_and_prune();
        assert_eq!(world.get(0, "n"), None, "caller {caller}");
    }
}

/// A node that has not sent its call to any leader knows that the call had no effect.
#[test]
fn a_former_leader_knows_that_it_has_not_executed_its_own_call() {
    let mut world = World::new(3);
    world.isolate(0);
    world.settle_calls(0);
    let call = world.call(0, incr(KEY));
    assert_eq!(
        world.abandon_call(0, call),
        Error::TryAgain(TryAgain::NoAnswer)
    );
    (1..3).for_each(|node| world.link(0, node));
    world.settle_and_prune();
    assert_eq!(world.get_on_all(KEY), None);
}

/// An impossible expiry is refused by the node that was called, with its own error, and not by the
/// leader.
#[test]
fn an_invalid_expiry_is_rejected_on_the_calling_node() {
    let mut world = World::new(2);
    for caller in [0, 1] {
        for seconds in [0, -1, i64::MAX] {
            let command = AtomicCommand::SetNx {
                key: key(KEY),
                value: key("v"),
                seconds: Some(seconds),
            };
            let refused = world.call(caller, command).outcome();
            assert_eq!(
                refused,
                Some(Err(Error::InvalidExpiry { command: "set" })),
                "{seconds} at {caller}"
            );
        }
    }
}

//! Leases under diverging views: broken links, paused processes, slow links, partitions and
//! joiners.
//!
//! Each test checks either safety or liveness. Safety: a key never has two serving homes, and a new
//! home knows what its predecessor did. Liveness: some home serves whenever enough nodes can agree.

use std::collections::VecDeque;

use headcount_cluster::{GoneReason, WallMs};

use super::faults::{InFlightFrame, ROUND_MS, key_where};
use super::*;
use crate::atomic::Rejection;
use crate::core::State;
use crate::dot::Owner;
use crate::limits::TOMBSTONE_RETENTION;
use crate::wire::Frame;

/// One-way latency of a slow link, in milliseconds. A round trip takes longer than a gossip round.
const SLOW_MS: u64 = 120;

fn count_finished(calls: &mut [CallHandle]) -> usize {
    calls.iter_mut().filter_map(CallHandle::outcome).count()
}

/// A node must not leave its view when a link breaks. Otherwise a node that is linked to both sides
/// would grant leases to two homes.
#[test]
fn one_broken_link_does_not_make_two_homes_while_a_third_talks_to_both() {
    let mut world = World::new(3);
    world.push(1, "warm", &["x"]);
    world.settle();
    let name =
        key_where(|key| world.home_among(&[0, 1], key) == 0 && world.home_among(&[1, 2], key) == 2);
    world.push(1, &name, &["a"]);
    world.settle();
    world.cut(0, 2); // all stay Up for all; 1 is linked to both
    let mut calls = [world.call(0, pop(&name)), world.call(2, pop(&name))];
    for _ in 0..25 {
        // Rounds first, delivery afterwards: frames take a moment.
        world.advance(ROUND_MS);
        world.gossip_undelivered(&[0, 1, 2]);
        world.flush();
    }
    let got = calls
        .each_mut()
        .map(|call| call.outcome() == Some(Ok(value("a"))));
    assert_ne!(got, [true, true], "delivered twice");
}

/// Where a majority is required, one broken link must not stop all homes because no two nodes hold
/// the same view.
#[test]
fn one_broken_link_of_three_does_not_stop_the_majority() {
    let mut world = with_majority(3);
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

/// A home that continues without an unresponsive node must not wait for that node again before each
/// command.
#[test]
fn a_home_that_continues_without_a_paused_node_serves_all_commands() {
    let mut world = World::new(3);
    let name = world.key_with_home(0);
    world.settle();
    // Node 2 is paused: its links stay up, it sends nothing, and the others consider it Up.
    let mut calls: Vec<CallHandle> = Vec::new();
    for _ in 0..25 {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip_undelivered(&[0, 1]);
        calls.extend([(); 2].map(|()| world.call(1, incr(&name))));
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

/// On slow links a grant always arrives after the next lease request, and must still count.
#[test]
fn a_lease_is_granted_when_a_round_trip_takes_longer_than_a_gossip_round() {
    let mut world = with_majority(3);
    let name = world.key_with_home(0);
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
            calls.push(world.call(1, incr(&name)));
        }
    }
    let done = count_finished(&mut calls);
    assert!(
        done + 1 >= calls.len(),
        "{done} of {} answered in 6 s",
        calls.len()
    );
}

/// The list's home is paused and marked Down, and the next home pops the first element.
fn pop_while_home_is_paused(world: &mut World) -> String {
    let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
    world.push(0, &name, &["a", "b"]);
    world.settle();
    world.run_until_serving(0, &[0, 1, 2]);
    world.run_rounds_on(&[0, 1, 2], 1);
    // The links stay up.
    for node in [1, 2] {
        world.set_status(node, 0, false);
    }
    let mut taken = world.call(1, pop(&name));
    for _ in 0..20 {
        world.now = world.now.plus_ms(ROUND_MS);
        for node in [1, 2] {
            world.gossip(node);
        }
        world.exchange(&[1, 2]);
    }
    assert_eq!(taken.outcome(), Some(Ok(value("a"))));
    name
}

/// A home that was paused must not treat new grants as a renewal of the old ones, and serve stale
/// data.
#[test]
fn a_home_that_was_paused_catches_up_before_it_serves() {
    for mut world in [with_majority(3), World::new(3)] {
        let name = pop_while_home_is_paused(&mut world);
        // Node 0 resumes, and the others mark it Up.
        for node in [1, 2] {
            world.set_status(node, 0, true);
        }
        world.gossip_undelivered(&[1, 2]);
        world.exchange(&[1, 2]);
        // Its timers fire at once. Lease requests and grants are delivered; operations are delayed.
        world.gossip_undelivered(&[0]);
        let mut held = Vec::new();
        for _ in 0..2 {
            for node in [1, 2] {
                world.deliver_all(0, node);
            }
            held.extend([1, 2].map(|node| world.deliver_all_but_ops(node, 0)));
        }
        let mut again = world.call(0, pop(&name));
        for sent in held.iter().flatten() {
            world.deliver_frame(sent);
        }
        world.settle_and_prune();
        assert_eq!(
            again.outcome(),
            Some(Ok(value("b"))),
            "{:?}",
            world.nodes[0].limits.home_requires
        );
    }
}

/// Nodes that timed out after the grace period still count. Otherwise each side of a partition
/// would have a majority.
#[test]
fn only_one_side_of_a_long_partition_has_a_majority() {
    let mut world = with_majority(5);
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

/// A node that has met no peer yet has no data, and would consider itself the home of every key.
#[test]
fn a_joiner_does_not_serve_before_it_is_ready() {
    for home_requires in [HomeRequires::Any, HomeRequires::Majority] {
        let limits = Limits {
            home_requires,
            ..Limits::default()
        };
        let mut world = World::with_limits(2, &limits);
        world.set(0, "lock", "held");
        world.settle();
        // Started with seeds, which have not responded yet.
        let mut joiner = State::clustered(&member(2, 1), limits, world.now, 2);
        assert!(joiner.ready().is_none());
        let lock = AtomicCommand::SetNx {
            key: key("lock"),
            value: key("mine"),
            seconds: None,
        };
        let started = joiner.call(lock, world.now);
        assert!(
            !matches!(
                &started,
                Ok(CallStart::Executed(Executed {
                    reply: AtomicReply::Flag(true),
                    ..
                }))
            ),
            "it got a lock that is held: {started:?}"
        );
    }
}

/// A home must keep requesting a lease for as long as a command waits.
#[test]
fn a_command_that_waited_long_is_executed_once_the_lease_is_granted() {
    let mut world = with_majority(3);
    let name = world.key_with_home(0);
    world.settle();
    let mut call = world.call(0, incr(&name));
    // The others are paused for three seconds, and stay Up.
    for _ in 0..15 {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip_undelivered(&[0]);
    }
    world.run_rounds_on(&[0, 1, 2], 30);
    assert_eq!(
        call.outcome(),
        Some(Ok(AtomicReply::Number(1))),
        "six seconds after the others resumed"
    );
}

/// A joiner that counted only the nodes that it has met would take a minority for a majority.
#[test]
fn a_joiner_counts_those_that_are_down() {
    let mut world = with_majority(3);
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
        let expected = Err(Error::TryAgain(TryAgain::NoMajority { up: 2, known: 4 }));
        assert_eq!(refused, Some(expected), "node {node}");
    }
}

/// A joiner also counts a node that died just before it could meet it.
#[test]
fn a_joiner_counts_those_that_it_never_met() {
    let mut world = with_majority(3);
    let limits = world.nodes[0].limits.clone();
    // Both nodes are paused, and node 2 has not noticed yet when the joiner arrives.
    let joiner = world.add_with_peers(member(3, 1), limits, &[2]);
    world.run_rounds_on(&[2, joiner], 40);
    for paused in [0, 1] {
        world.set_status(2, paused, false);
    }
    assert!(world.nodes[joiner].ready().is_some());
    assert_eq!(
        world.call(joiner, pop("q")).outcome(),
        Some(Err(Error::TryAgain(TryAgain::NoMajority {
            up: 2,
            known: 4
        })))
    );
}

/// A node that left before the joiner could meet it is not counted.
#[test]
fn a_joiner_does_not_count_those_that_left() {
    let mut world = with_majority(3);
    let limits = world.nodes[0].limits.clone();
    let joiner = world.add_with_peers(member(3, 1), limits, &[2]);
    world.run_rounds_on(&[2, joiner], 1);
    let (now, members) = (world.now, world.members.clone());
    for leaver in [0, 1] {
        world.nodes[2].handle_member_gone(&members[leaver], GoneReason::Left, now);
    }
    world.run_rounds_on(&[2, joiner], 40);
    assert_ne!(
        world
            .call(joiner, incr("q"))
            .outcome()
            .and_then(Result::err),
        Some(Error::TryAgain(TryAgain::NoMajority { up: 2, known: 4 }))
    );
    world.run_rounds_on(&[2, joiner], 5);
    assert_eq!(world.nodes[joiner].atomic.timed_out.len(), 0);
}

/// No other node has received the call, so it must not time out after ten seconds with an unknown
/// outcome.
#[test]
fn a_call_that_was_never_executed_fails_when_the_majority_is_lost() {
    let mut world = with_majority(3);
    for home in [0, 1] {
        let name = world.key_with_home(home);
        // Both others are dead, and no node has detected it yet.
        world.isolate(0);
        let mut call = world.call(0, incr(&name));
        world.run_rounds_on(&[0], 3);
        assert_eq!(call.outcome(), None);
        for dead in [1, 2] {
            world.set_status(0, dead, false);
        }
        let expected = Err(Error::TryAgain(TryAgain::NoMajority { up: 1, known: 3 }));
        assert_eq!(call.outcome(), Some(expected), "home {home}");
        for back in [1, 2] {
            world.set_status(0, back, true);
            world.link(0, back);
        }
        world.settle_and_prune();
        assert_eq!(world.get(0, &name), None, "home {home}");
    }
}

/// A home that has not begun to execute its own call knows that the call had no effect.
#[test]
fn a_home_knows_that_it_has_not_executed_its_own_call() {
    let mut world = World::new(3);
    let name = world.key_with_home(0);
    world.settle();
    world.isolate(0);
    let call = world.call(0, incr(&name));
    assert_eq!(
        world.abandon_call(0, call),
        Error::TryAgain(TryAgain::NoAnswer)
    );
    world.settle_and_prune();
    assert_eq!(world.get(0, &name), None);
    (1..3).for_each(|node| world.link(0, node));
}

/// An impossible expiry is refused by the node that was called, with its own error, and not by the
/// home.
#[test]
fn an_invalid_expiry_is_rejected_on_the_calling_node() {
    let mut world = World::new(2);
    for home in [0, 1] {
        let name = key(&world.key_with_home(home));
        for seconds in [0, -1, i64::MAX] {
            let command = AtomicCommand::SetNx {
                key: name.clone(),
                value: key("v"),
                seconds: Some(seconds),
            };
            let refused = world.call(0, command).outcome();
            assert_eq!(
                refused,
                Some(Err(Error::InvalidExpiry { command: "set" })),
                "{seconds} at {home}"
            );
        }
    }
}

/// Node 0 is isolated and executes a call of its own. After failover the others execute the same
/// command for node 1. Then the partition heals. Returns the results of both calls.
fn execute_on_both_sides(
    world: &mut World,
    name: &str,
    command: impl Fn(&str) -> AtomicCommand,
) -> [Option<Result<AtomicReply>>; 2] {
    world.run_until_serving(0, &[0, 1, 2]);
    execute_across_partition(world, command(name), command(name))
}

/// The same, for a home that already serves, and with a separate command for each side.
fn execute_across_partition(
    world: &mut World,
    minority_command: AtomicCommand,
    majority_command: AtomicCommand,
) -> [Option<Result<AtomicReply>>; 2] {
    world.isolate(0);
    let before = world.nodes[0].last_seq();
    let mut first = world.call(0, minority_command);
    assert!(
        world.nodes[0].last_seq() > before && first.outcome().is_none(),
        "executed, unconfirmed"
    );
    for node in [1, 2] {
        world.set_status(node, 0, false);
    }
    let mut second = world.call(1, majority_command);
    world.run_rounds_on(&[1, 2], 20);
    assert!(
        matches!(second.outcome(), Some(Ok(_))),
        "the majority side executes it"
    );
    for node in [1, 2] {
        world.set_status(node, 0, true);
        world.link(0, node);
    }
    (0..3).for_each(|_| world.settle_and_prune());
    [first.outcome(), second.outcome()]
}

/// While a home is isolated, the others may give the same reply. So a command that it executed just
/// before must not be confirmed when it returns.
#[test]
fn a_command_executed_before_a_lease_expired_is_not_confirmed_afterwards() {
    let mut world = with_majority(3);
    let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
    let lock = |name: &str| AtomicCommand::SetNx {
        key: key(name),
        value: key("mine"),
        seconds: None,
    };
    let results = execute_on_both_sides(&mut world, &name, lock);
    assert_eq!(
        results,
        [
            Some(Err(Error::OutcomeUnknown)),
            Some(Ok(AtomicReply::Flag(true)))
        ]
    );
}

/// The same for an element that both sides popped: it must not be requeued and delivered again.
#[test]
fn an_element_popped_on_both_sides_is_delivered_once() {
    let mut world = with_majority(3);
    let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
    world.push(0, &name, &["a"]);
    world.settle();
    let results = execute_on_both_sides(&mut world, &name, pop);
    assert_eq!(
        results,
        [
            Some(Err(Error::TryAgain(TryAgain::NoAnswer))),
            Some(Ok(value("a")))
        ]
    );
    assert_eq!(world.elements(0, &name).len(), 0, "it was given to 1");
}

/// An isolated home whose clock is ahead sets a lock. The others, whose clocks are correct, grant
/// the lock to node 1. Returns the results of both calls.
fn lock_on_both_sides(world: &mut World, name: &str) -> [Option<Result<AtomicReply>>; 2] {
    let lock = |who: &str| AtomicCommand::SetNx {
        key: key(name),
        value: key(who),
        seconds: Some(300),
    };
    execute_across_partition(world, lock("lapsed"), lock("granted"))
}

/// A home whose clock is ahead writes just before it is isolated. Its timestamp must not win over
/// the lock that the others grant meanwhile, or a caller would believe that it holds a lock that it
/// does not.
#[test]
fn a_granted_lock_is_not_overwritten_by_a_former_home_with_a_fast_clock() {
    for ahead_ms in [0, 3_000, 50_000, 3_600_000] {
        let mut world = with_majority(3);
        let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
        world.advance_clock(0, ahead_ms);
        world.run_until_serving(0, &[0, 1, 2]);
        let results = lock_on_both_sides(&mut world, &name);
        assert_eq!(
            results,
            [
                Some(Err(Error::OutcomeUnknown)),
                Some(Ok(AtomicReply::Flag(true)))
            ],
            "{ahead_ms} ms"
        );
        assert_eq!(
            world.get_on_all(&name).as_deref(),
            Some("granted"),
            "{ahead_ms} ms"
        );
        world.assert_converged();
    }
}

/// The same when the home's clock jumps only after its lease was granted.
#[test]
fn a_home_writes_no_timestamp_beyond_its_lease() {
    let mut world = with_majority(3);
    let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
    world.run_until_serving(0, &[0, 1, 2]);
    world.advance_clock(0, 50_000);
    let results = lock_on_both_sides(&mut world, &name);
    assert_eq!(
        results,
        [
            Some(Err(Error::OutcomeUnknown)),
            Some(Ok(AtomicReply::Flag(true)))
        ]
    );
    assert_eq!(world.get_on_all(&name).as_deref(), Some("granted"));
}

/// The writes of successive homes stay ordered, and no clock drifts ahead, however often the view
/// changes.
#[test]
fn timestamps_do_not_drift_ahead_while_views_change() {
    let mut world = with_majority(3);
    let name = world.key_with_home(1);
    for _ in 0..40 {
        world.run_until_serving(1, &[0, 1, 2]);
        for up in [false, true] {
            for node in [0, 1] {
                world.set_status(node, 2, up);
            }
            world.run_rounds_on(&[0, 1, 2], 3);
        }
    }
    let mut call = world.call(1, incr(&name));
    world.settle_and_prune();
    assert!(call.outcome().is_some());
    let ahead = world.nodes[1]
        .clock
        .peek(world.now)
        .wall()
        .since_ms(world.now);
    assert!(ahead <= 3_000, "{ahead} ms");
}

/// Grants are not renewed while there are no calls. A call must still be confirmed if its frames
/// take longer than the remaining grants last, because no node was partitioned.
#[test]
fn a_call_after_an_idle_period_is_confirmed_although_the_grants_were_expiring() {
    for idle_rounds in 0..20 {
        let mut world = with_majority(3);
        world.run_until_serving(0, &[0, 1, 2]);
        let name = world.key_with_home(0);
        world.run_rounds_on(&[0, 1, 2], idle_rounds);
        let mut call = world.call(0, incr(&name));
        // For two rounds nothing arrives.
        for _ in 0..2 {
            world.advance(200);
            world.gossip_undelivered(&[0, 1, 2]);
        }
        world.run_rounds_on(&[0, 1, 2], 3);
        assert_eq!(
            call.outcome(),
            Some(Ok(AtomicReply::Number(1))),
            "after {idle_rounds} rounds without a call"
        );
    }
}

/// Node 0 executes a call of node 2, but its frames are delayed. Node 1 becomes the home and, after
/// `before`, executes the call too. Node 2 receives both operations, node 0's last, and no
/// confirmation. Returns the call and node 1's confirmations.
fn execute_on_two_homes(
    world: &mut World,
    command: AtomicCommand,
    before: impl FnOnce(&mut World),
) -> (CallHandle, Vec<InFlightFrame>) {
    world.run_until_serving(0, &[0, 1, 2]);
    let (call, written) = (world.call(2, command), world.nodes[0].last_seq());
    world.deliver_all(2, 0);
    assert!(world.nodes[0].last_seq() > written, "the call is executed");
    let delayed = world.take_sent(0, 2);
    world.cut(0, 1);
    for node in [1, 2] {
        world.set_status(node, 0, false);
    }
    before(world);
    let mut confirmations = Vec::new();
    for _ in 0..40 {
        world.advance(ROUND_MS);
        world.gossip_undelivered(&[1, 2]);
        for _ in 0..4 {
            world.deliver_all(2, 1);
            let (held_back, delivered): (Vec<_>, Vec<_>) = world
                .take_sent(1, 2)
                .into_iter()
                .partition(InFlightFrame::is_confirmation);
            for sent in &delivered {
                world.deliver_frame(sent);
            }
            confirmations.extend(held_back);
        }
    }
    assert!(!confirmations.is_empty(), "the call is executed again");
    for sent in &delayed {
        world.deliver_frame(sent);
    }
    (call, confirmations)
}

/// Reconnects all nodes and lets them settle.
fn heal_all(world: &mut World) {
    world.link(0, 1);
    for node in [1, 2] {
        world.set_status(node, 0, true);
    }
    (0..3).for_each(|_| world.settle_and_prune());
}

/// The next home's confirmation does not cover the former home's write. Otherwise one number would
/// be returned twice.
#[test]
fn a_confirmation_covers_only_the_write_of_the_home_that_sent_it() {
    let mut world = with_majority(3);
    let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
    let mut first = None;
    let (mut call, confirmations) = execute_on_two_homes(&mut world, incr(&name), |world| {
        first = Some(world.call(1, incr(&name)));
        world.gossip_undelivered(&[1]);
    });
    for confirmation in &confirmations {
        world.deliver_frame(confirmation);
    }
    let results = [first.unwrap().outcome(), call.outcome()];
    assert_eq!(
        results,
        [
            Some(Ok(AtomicReply::Number(1))),
            Some(Ok(AtomicReply::Number(2)))
        ]
    );
    heal_all(&mut world);
    world.assert_no_open_calls();
}

/// The same for pops: the element that was not delivered is requeued.
#[test]
fn of_two_elements_popped_by_two_homes_for_one_call_one_is_requeued() {
    let mut world = with_majority(3);
    let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
    world.push(0, &name, &["a"]);
    world.settle();
    let (mut call, confirmations) = execute_on_two_homes(&mut world, pop(&name), |world| {
        let now = world.now;
        world.nodes[1]
            .replica
            .push(Owner::SHARED, End::Left, name.as_bytes(), &[b"b"], now)
            .unwrap();
    });
    for confirmation in &confirmations {
        world.deliver_frame(confirmation);
    }
    assert_eq!(call.outcome(), Some(Ok(value("b"))));
    heal_all(&mut world);
    assert_eq!(world.elements(0, &name), ["a"]);
    world.assert_no_open_calls();
}

/// The same when both popped the same element: it is delivered once or requeued once.
#[test]
fn one_element_that_two_homes_took_for_one_call_is_not_lost() {
    for confirmed in [true, false] {
        let mut world = with_majority(3);
        let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
        world.push(0, &name, &["a"]);
        world.settle();
        let (mut call, confirmations) = execute_on_two_homes(&mut world, pop(&name), |_| {});
        if confirmed {
            for confirmation in &confirmations {
                world.deliver_frame(confirmation);
            }
            assert_eq!(call.outcome(), Some(Ok(value("a"))));
        } else {
            let CallHandle::Pending { number, .. } = call else {
                panic!("it has ended: {call:?}")
            };
            world.inject_frame(1, 2, &Frame::LeaseExpired { number });
            assert_eq!(
                call.outcome(),
                Some(Err(Error::TryAgain(TryAgain::NoAnswer)))
            );
        }
        heal_all(&mut world);
        let remaining: &[&str] = if confirmed { &[] } else { &["a"] };
        assert_eq!(
            world.elements(0, &name),
            remaining,
            "confirmed: {confirmed}"
        );
        world.assert_no_open_calls();
    }
}

/// Node 0 pops an element for node 2, which receives the pop. Node 0 dies before it confirms the
/// pop.
fn pop_then_crash_home(world: &mut World, name: &str) -> CallHandle {
    world.push(0, name, &["a"]);
    world.settle();
    world.run_until_serving(0, &[0, 1, 2]);
    let (call, written) = (world.call(2, pop(name)), world.nodes[0].last_seq());
    world.deliver_all(2, 0);
    assert!(world.nodes[0].last_seq() > written, "the call is executed");
    let frames = world.take_sent(0, 2);
    for sent in &frames {
        world.deliver_frame(sent);
    }
    world.isolate(0);
    for node in [1, 2] {
        world.set_status(node, 0, false);
    }
    call
}

/// A caller that becomes the home must also resolve a call that another home has executed.
#[test]
fn a_call_whose_caller_becomes_its_home_ends() {
    let mut world = with_majority(3);
    let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 2);
    let mut call = pop_then_crash_home(&mut world, &name);
    world.run_rounds_on(&[1, 2], 20);
    assert_eq!(
        call.outcome(),
        Some(Err(Error::TryAgain(TryAgain::NoAnswer)))
    );
    world.run_rounds_on(&[1, 2], 20);
    assert_eq!(world.elements(1, &name), ["a"], "the element was requeued");
}

/// A home refuses a call that another has already executed. The call must be resent, or it is never
/// resolved.
#[test]
fn a_call_that_its_next_home_refuses_is_resent() {
    let mut world = with_majority(3);
    let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
    let mut call = pop_then_crash_home(&mut world, &name);
    drop(world.take_sent(2, 1));
    let CallHandle::Pending { number, .. } = call else {
        panic!("it has ended: {call:?}")
    };
    world.inject_frame(
        1,
        2,
        &Frame::AtomicReply {
            number,
            outcome: Err(Rejection::NotHome),
        },
    );
    world.run_rounds_on(&[1, 2], 20);
    assert_eq!(
        call.outcome(),
        Some(Err(Error::TryAgain(TryAgain::NoAnswer)))
    );
    world.run_rounds_on(&[1, 2], 20);
    assert_eq!(world.elements(1, &name), ["a"], "the element was requeued");
}

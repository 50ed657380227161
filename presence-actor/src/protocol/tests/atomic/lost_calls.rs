//! Calls whose caller, leader or reply is lost at the worst moment: nothing is applied twice, no
//! element is lost, and no state leaks.
//!
//! An executed command is answered only once enough nodes have it.
//! Until then the leader may change, the caller may abandon the call, and the link may break. The
//! result must still be true.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::{GoneReason, SystemClock};

use super::faults::InFlightFrame;
use super::*;
use crate::api::handle::{ClusterPresence, Shared};
use crate::api::presence::Presence;
use crate::format::atomic::{Dot, ReplyRecord};
use crate::format::dot::OriginIx;
use crate::types::ack::Ack;

/// A leader that pops for itself may abandon the call before the pop is confirmed.
#[test]
fn a_leaders_own_pop_is_requeued_if_abandoned_before_confirmation() {
    let mut world = World::new(3);
    world.push(0, KEY, &["a"]);
    world.settle();
    let call = world.call(0, pop(KEY));
    assert!(matches!(call, CallHandle::Pending { .. }));
    assert_eq!(
        world.abandon_call(0, call),
        Error::TryAgain(TryAgain::NoAnswer)
    );
    world.settle_and_prune();
    assert_eq!(
        world.elements(0, KEY),
        ["a"],
        "TryAgain, but the element is lost"
    );
}

/// A caller abandons its call on timeout and then drops it, which abandons it a second time.
#[test]
fn a_call_that_is_abandoned_twice_is_counted_once() {
    let mut world = World::new(2);
    for command in [pop(KEY), incr(KEY)] {
        let CallHandle::Pending { number, .. } = world.call(1, command) else {
            panic!("expected a remote call")
        };
        world.nodes[1].cancel_call(number);
        assert!(
            world.nodes[1].open_calls() > 0,
            "its leader has not replied yet"
        );
        world.nodes[1].cancel_call(number);
    }
    let stats = world.nodes[1].stats();
    assert_eq!(
        (stats.calls_to_try_again, stats.calls_of_unknown_outcome),
        (1, 1)
    );
    world.settle_and_prune();
    world.assert_no_open_calls();
}

/// An acknowledging handle has the element and still waits for peers when its future is dropped.
#[tokio::test]
async fn a_pop_that_is_dropped_before_peers_confirm_it_is_requeued() {
    // The only voter commits at once, and its peer is Down.
    let limits = Limits {
        voters: [member(0, 1).node].into(),
        ..Limits::default()
    };
    let mut world = World::with_limits(2, &limits);
    world.push(0, "q", &["a"]);
    world.mark_down(1);
    let presence = ClusterPresence::new(&Shared::with_actor(
        world.nodes.swap_remove(0),
        Arc::new(SystemClock),
    ));
    let acknowledged = presence.acknowledged(Ack::Peers(1), Duration::from_mins(1));
    {
        let mut pop = Box::pin(acknowledged.lpop("q"));
        assert!(futures::poll!(&mut pop).is_pending());
        assert_eq!(presence.llen("q").await, Ok(0), "it is popped");
    }
    assert_eq!(presence.llen("q").await, Ok(1), "the element is lost");
}

/// The caller has sent the request, and the leader may have executed it. So it must not
/// get `TryAgain`.
#[test]
fn try_again_is_not_returned_for_an_increment_that_may_have_been_applied() {
    let mut world = World::new(3);
    let call = world.call(1, incr(KEY));
    world.commit_without_caller();
    assert_eq!(world.get(0, KEY).as_deref(), Some("1"), "executed");
    world.cut(0, 1); // the reply is lost
    world.settle_calls(1);
    for _ in 0..3 {
        world.send_to(1, 2);
        world.deliver_all(2, 1);
    }
    let result = world.abandon_call(1, call);
    world.link(0, 1);
    world.settle_and_prune();
    assert_eq!(world.get(1, KEY).as_deref(), Some("1"));
    assert!(
        !matches!(result, Error::TryAgain(_)),
        "{result:?} but it was counted"
    );
}

/// A snapshot includes the replies to calls, and must also include the elements that were popped
/// for them.
#[test]
fn a_pop_for_an_ended_call_is_requeued_when_learned_from_a_snapshot() {
    let mut world = World::new(3);
    world.push(1, KEY, &["a"]);
    world.settle();
    let call = world.call(1, pop(KEY));
    world.commit_without_caller();
    assert!(world.elements(0, KEY).is_empty(), "taken");
    world.cut(0, 1);
    world.cut(0, 2);
    let result = world.abandon_call(1, call);
    // The leader dies for good, so the caller forgets the call.
    world.cut(1, 2);
    (1..3).for_each(|node| world.mark_gone_at(node, 0));
    (0..3).for_each(|_| world.gossip_undelivered(&[1]));
    // Node 2's log no longer has the pop.
    world.clear_logs(2);
    world.link(1, 2);
    world.run_rounds_on(&[1, 2], 40);
    assert_eq!(world.elements(2, KEY), ["a"], "{result:?}, but lost");
}

/// A node may receive the reply as an operation, and the caller's acknowledgement only in a
/// snapshot from the caller. It must not keep the reply until the caller's next call.
#[test]
fn a_callers_snapshot_acknowledges_the_replies_it_has_received() {
    let mut world = World::new(3);
    world.cut(1, 2);
    let mut call = world.call(1, incr(KEY));
    world.flush();
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(1))));
    world.cut(0, 2);
    assert_eq!(world.nodes[2].atomic.replies.count(|_| true), 1);
    world.run_rounds(2);
    world.nodes[1]
        .replica
        .origins
        .get_mut(OriginIx::new(0))
        .log
        .clear();
    world.link(1, 2);
    world.settle();
    assert!(world.nodes[2].stats.snapshots_loaded > 0);
    world.assert_no_open_calls();
}

/// A node may record a reply to a caller, and then learn from a snapshot that this caller is dead
/// and forgotten.
#[test]
fn replies_to_forgotten_callers_are_dropped() {
    let mut world = World::new(2);
    let dead = member(9, 1).origin();
    let record = ReplyRecord {
        dot: Dot {
            origin: world.origin(0),
            seq: 1,
        },
        reply: AtomicReply::Nil,
        popped: None,
    };
    world.nodes[1].merge_reply_record(dead, 1, record);
    assert_eq!(world.nodes[1].atomic.replies.count(|_| true), 1);
    world.nodes[1].replica.origins.forgotten.record(dead, 5);
    world.run_rounds(1);
    world.assert_no_open_calls();
}

/// The reply arrives as an operation during a merge, and again in the snapshot. If it counted
/// twice, its element would be requeued although the caller has it.
#[test]
fn a_reply_received_as_an_operation_and_in_a_snapshot_counts_once() {
    let mut world = World::new(3);
    world.push(1, KEY, &["a"]);
    world.settle();
    let mut call = world.call(1, pop(KEY));
    let CallHandle::Pending { number, .. } = call else {
        panic!("it has ended")
    };
    world.commit_without_caller();
    let (caller, _, record) = world.nodes[0]
        .atomic
        .replies
        .iter_after(None)
        .next()
        .unwrap();
    let record = record.clone();
    world.nodes[1].merge_reply_record(caller, number, record); // as if from a snapshot chunk
    world.exchange(&[0, 1]);
    assert_eq!(call.outcome(), Some(Ok(value("a"))));
    world.nodes[1].process_snapshot_replies();
    world.settle_and_prune();
    assert!(
        world.elements(0, KEY).is_empty(),
        "it was given to the caller"
    );
}

/// A caller times out after an element was popped for it, and returns under a new incarnation
/// before it has received the pop.
fn check_pop_for_timed_out_caller(blocks: bool, clears_logs: bool) {
    let mut world = World::new(3);
    for element in ["a", "b"] {
        world.push(2, KEY, &[element]);
    }
    world.settle();
    let (mut call, mut blocked) = (None, None);
    if blocks {
        blocked = Some(world.blpop(1, &[KEY]).1);
        world.send_to(1, 0);
        world.send_to(0, 1);
    } else {
        call = Some(world.call(1, pop(KEY)));
    }
    world.send_to(1, 0);
    world.exchange(&[0, 2]);
    assert_eq!(world.elements(0, KEY), ["b"], "taken");
    world.remove_node(1, GoneReason::GraceOver, &[0, 2]);
    world.run_rounds_on(&[0, 2], 10);
    world.reincarnate(1);
    if clears_logs {
        for node in [0, 2] {
            world.clear_logs(node);
        }
    }
    for node in [0, 2] {
        world.introduce(1, node);
    }
    (0..3).for_each(|_| world.settle_and_prune());
    assert_eq!(clears_logs, world.nodes[1].stats.snapshots_loaded > 0);
    let result = call.and_then(|mut call| call.outcome());
    let mut expected = vec!["a", "b"];
    if let Some(mut outcome) = blocked {
        let Ok(Some(Ok(Some((_, element))))) = outcome.try_recv() else {
            panic!("the pop is still blocked")
        };
        expected.retain(|remaining| key(remaining) != element);
        assert_eq!(expected.len(), 1);
    } else {
        assert_eq!(result, Some(Err(Error::TryAgain(TryAgain::NoAnswer))));
    }
    for node in 0..3 {
        assert_eq!(world.elements(node, KEY), expected, "node {node}");
    }
    world.assert_no_open_calls();
    world.assert_converged();
}

/// Under its new origin the caller no longer has the call, but must still requeue the element.
#[test]
fn a_pop_for_a_caller_that_timed_out_and_returned_is_requeued() {
    for (blocks, clears_logs) in [(false, false), (false, true), (true, false), (true, true)] {
        check_pop_for_timed_out_caller(blocks, clears_logs);
    }
}

#[test]
fn a_call_that_was_not_sent_before_a_new_incarnation_follows_the_earlier_writes() {
    let mut world = World::new(3);
    world.isolate(1);
    (0..100).for_each(|_| world.set(1, "earlier", "write"));
    world.push(1, KEY, &["a"]);
    let mut call = world.call(1, pop(KEY));
    world.remove_node(1, GoneReason::GraceOver, &[0, 2]);
    world.reincarnate(1);
    for node in [0, 2] {
        world.introduce(1, node);
    }
    world.run_rounds(20);
    let popped = Some(Ok(AtomicReply::Value(key("a"))));
    assert_eq!(call.outcome(), popped);
    world.assert_converged();
}

/// The leader has confirmed that no other caller can receive the element. Waiting for nodes that lack
/// the pop would lose the element if the caller dies.
#[test]
fn a_confirmed_pop_without_a_waiter_is_requeued_at_once() {
    let mut world = World::new(3);
    world.push(1, KEY, &["a"]);
    world.settle();
    world.cut(1, 2);
    let (number, outcome) = world.blpop(1, &[KEY]);
    world.send_to(1, 0);
    world.send_to(0, 1);
    world.send_to(1, 0);
    world.exchange(&[0, 2]);
    assert!(world.elements(0, KEY).is_empty(), "taken");
    drop(outcome);
    world.nodes[1].cancel_blocking_pop(number);
    world.exchange(&[0, 1]);
    assert_eq!(
        world.elements(1, KEY),
        ["a"],
        "requeued without an acknowledgement from node 2"
    );
}

/// The remaining elements of a one-element list after a caller leaves while its pop is in flight.
fn remaining_after_leave(begin: impl Fn(&mut World)) -> Vec<String> {
    let mut world = World::new(2);
    begin(&mut world);
    world.nodes[1].close();
    world.settle_calls(1);
    for _ in 0..20 {
        world.deliver_all(1, 0);
        if world.nodes[1].is_flushed() {
            world.cut(0, 1);
            world.mark_gone_at(0, 1);
            return world.elements(0, KEY);
        }
        world.deliver_all(0, 1);
    }
    panic!(
        "the node never finishes leaving: {:?}",
        world.nodes[1].atomic
    );
}

/// A node that leaves must not forget its calls at once: a leader may have popped an element for one
/// of them.
#[test]
fn an_element_popped_for_a_leaving_node_is_requeued() {
    let remaining = remaining_after_leave(|world| {
        world.push(0, KEY, &["a"]);
        world.flush();
        let mut call = world.call(1, pop(KEY));
        assert_eq!(call.outcome(), None);
    });
    assert_eq!(remaining, ["a"]);
}

/// The same for a blocking pop that is claiming the element.
#[test]
fn an_element_popped_for_a_blocked_pop_of_a_leaving_node_is_requeued() {
    let remaining = remaining_after_leave(|world| {
        let _wait = world.blpop(1, &[KEY]);
        world.flush();
        world.push(0, KEY, &["a"]);
        world.send_to(0, 1);
        assert_eq!(
            world.elements(1, KEY),
            ["a"],
            "it is offered, and the claim is on its way"
        );
    });
    assert_eq!(remaining, ["a"]);
}

/// A leaving node must not report a call as not executed if the leader may have received it.
#[test]
fn leaving_fails_a_call_already_sent_to_the_leader_with_outcome_unknown() {
    let mut world = World::new(3);
    let mut sent = world.call(1, incr(KEY));
    let mut popping = world.call(1, pop(KEY));
    world.cut(0, 1);
    let mut unsent = world.call(1, incr("unsent"));
    world.nodes[1].close();
    assert_eq!(sent.outcome(), Some(Err(Error::OutcomeUnknown)));
    assert_eq!(
        popping.outcome(),
        Some(Err(Error::Closed)),
        "a popped element is requeued"
    );
    assert_eq!(unsent.outcome(), Some(Err(Error::Closed)));
    world.link(0, 1);
    world.settle();
    assert_eq!(world.get(0, "unsent"), None);
    assert!(world.nodes[1].is_flushed());
}

/// The remaining elements of a one-element list after the caller of a pop leaves as early as it
/// may. The leader is Up, but its frames are delayed.
fn remaining_after_leave_with_slow_leader(world: &mut World) -> Vec<String> {
    world.nodes[1].close();
    world.settle_calls(1);
    for _ in 0..5 {
        for (from, to) in world.pairs() {
            // The leader's frames are delayed.
            if from != 0 && world.is_linked(from, to) {
                world.deliver_all(from, to);
            }
        }
    }
    if !world.nodes[1].is_flushed() {
        if !world.is_linked(0, 1) {
            world.link(0, 1);
        }
        world.run_rounds_on(&[0, 1, 2], 5);
        assert!(world.nodes[1].is_flushed());
    }
    let others = [0, 2];
    world.remove_node(1, GoneReason::Left, &others);
    world.run_rounds_on(&others, 5);
    world.elements(0, KEY)
}

/// The leader, node 0, has popped a list's only element for node 1. Their link breaks before 1
/// receives the pop.
fn with_pop_and_broken_link() -> (World, CallHandle) {
    let mut world = World::new(3);
    world.push(0, KEY, &["a"]);
    world.settle();
    world.settle_and_prune();
    let call = world.call(1, pop(KEY));
    assert!(matches!(call, CallHandle::Pending { .. }));
    world.commit_without_caller();
    assert!(world.elements(0, KEY).is_empty(), "popped");
    world.cut(0, 1);
    (world, call)
}

/// The link breaks after the leader has popped. The call must still count as sent to that leader.
#[test]
fn a_leaving_node_waits_for_a_leader_whose_link_just_broke() {
    let (mut world, _call) = with_pop_and_broken_link();
    assert_eq!(remaining_after_leave_with_slow_leader(&mut world), ["a"]);
}

/// The leader that has popped the element is lost. Its successor must be asked instead.
#[test]
fn a_leaving_node_waits_for_the_next_leader_to_report_on_its_pop() {
    let (mut world, _call) = with_pop_and_broken_link();
    world.mark_down(0);
    world.nodes[1].close();
    assert!(!world.nodes[1].is_atomic_drained());
    world.run_rounds_on(&[1, 2], 20);
    assert!(world.nodes[1].is_atomic_drained());
    assert_eq!(world.elements(2, KEY), ["a"]);
}

/// A broken link must not make the node forget an abandoned call: the leader may still have popped
/// for it.
#[test]
fn a_leaving_node_waits_for_the_outcome_of_an_abandoned_pop() {
    let (mut world, call) = with_pop_and_broken_link();
    assert_eq!(
        world.abandon_call(1, call),
        Error::TryAgain(TryAgain::NoAnswer)
    );
    world.gossip_undelivered(&[1]);
    assert_eq!(remaining_after_leave_with_slow_leader(&mut world), ["a"]);
}

/// The leader has a call twice, and is asked about it once.
#[test]
fn an_element_popped_for_a_resent_call_of_a_leaving_node_is_requeued() {
    let mut world = World::new(3);
    world.push(0, KEY, &["a"]);
    world.settle_and_prune();
    let call = world.call(1, pop(KEY));
    assert!(matches!(call, CallHandle::Pending { .. }));
    world.set_status(1, 0, false);
    world.set_status(1, 0, true);
    for _ in 0..2 {
        world.deliver_all(1, 0);
    }
    assert_eq!(world.elements(0, KEY), ["a"], "it is not committed yet");
    world.deliver_all(0, 1);
    world.nodes[1].close();
    world.settle_calls(1);
    for _ in 0..3 {
        world.deliver_all(1, 2);
        world.deliver_all(0, 2);
        world.deliver_all(2, 1);
        world.deliver_all(2, 0);
        world.deliver_all(1, 0);
    }
    if !world.nodes[1].is_flushed() {
        world.run_rounds_on(&[0, 1, 2], 10);
    }
    world.remove_node(1, GoneReason::Left, &[0, 2]);
    world.run_rounds_on(&[0, 2], 20);
    assert_eq!(world.elements(0, KEY), ["a"]);
}

#[test]
fn a_leader_that_never_received_the_request_is_not_waited_for() {
    let mut world = World::new(3);
    world.push(1, KEY, &["a"]);
    world.settle();
    let mut call = world.call(1, pop(KEY));
    let lost = world.take_sent(1, 0);
    assert!(lost.iter().any(InFlightFrame::is_request));
    world.mark_down(0);
    world.run_rounds_on(&[1, 2], 12);
    assert_eq!(
        call.outcome(),
        Some(Ok(value("a"))),
        "the next leader has answered"
    );
    world.introduce(0, 1);
    world.introduce(0, 2);
    world.settle_and_prune();
    world.assert_no_open_calls();
}

/// The leader's confirmation also counts after the call was abandoned. Otherwise requeueing would
/// wait for every node that is Up, even one that is never linked.
#[test]
fn an_abandoned_confirmed_pop_is_requeued_despite_an_unlinked_up_node() {
    let mut world = World::new(5);
    world.push(0, KEY, &["a"]);
    world.settle();
    world.cut(1, 4); // gossip still reports both as Up
    let call = world.call(1, pop(KEY));
    world.send_to(1, 0);
    world.exchange(&[0, 2, 3]);
    assert!(world.elements(0, KEY).is_empty(), "taken");
    assert_eq!(
        world.abandon_call(1, call),
        Error::TryAgain(TryAgain::NoAnswer)
    );
    world.run_rounds_on(&[0, 1, 2, 3, 4], 300);
    assert_eq!(
        world.elements(0, KEY),
        ["a"],
        "a minute later; held at node 1: {}",
        world.nodes[1].atomic.calls.len()
    );
}

/// A call that stayed open until its leader is Gone would hold up a node that leaves, and count
/// against the limit.
#[test]
fn an_increment_abandoned_at_a_dead_leader_ends() {
    let mut world = World::new(3);
    world.settle();
    let call = world.call(1, incr(KEY));
    world.abandon_call(1, call);
    world.isolate(0);
    for node in [1, 2] {
        world.set_status(node, 0, false);
    }
    world.run_rounds_on(&[1, 2], 10);
    assert_eq!(world.nodes[1].open_calls(), 0);
    assert!(world.nodes[1].is_atomic_drained());
}

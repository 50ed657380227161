//! One node's calls on one key take effect in order, although views change and replies are lost.

use headcount_cluster::GoneReason;

use super::faults::key_where;
use super::*;

fn assert_counted_in_order(calls: &mut [CallHandle]) {
    let sums: Vec<_> = calls.iter_mut().map(CallHandle::outcome).collect();
    let in_order = (1..).map(|sum| Some(Ok(AtomicReply::Number(sum))));
    assert_eq!(sums, in_order.take(sums.len()).collect::<Vec<_>>());
}

fn swap(name: &str, expected: &str, new: &str) -> AtomicCommand {
    AtomicCommand::CompareAndSet {
        key: key(name),
        expected: Some(key(expected)),
        new: Some(key(new)),
        seconds: None,
    }
}

/// Two calls on a key that holds "a". In order, the first fails and the key ends as "b".
fn fail_and_then_swap(world: &mut World, caller: usize, name: &str) -> [CallHandle; 2] {
    [swap(name, "b", "c"), swap(name, "a", "b")].map(|command| world.call(caller, command))
}

#[test]
fn calls_that_arrive_before_their_node_becomes_the_home_are_executed_first() {
    let mut world = World::new(3);
    let name = key_where(|key| world.home(0, key) == 2 && world.home_among(&[0, 1], key) == 1);
    world.run_until_serving(1, &[0, 1, 2]);
    world.advance(100);
    world.set_status(0, 2, false);
    let mut calls: Vec<_> = (0..3).map(|_| world.call(0, incr(&name))).collect();
    world.deliver_all(0, 1);
    world.set_status(1, 2, false);
    calls.extend((0..5).map(|_| world.call(0, incr(&name))));
    world.exchange(&[0, 1]);
    assert_counted_in_order(&mut calls);
}

#[test]
fn a_call_at_the_wrong_node_delays_no_other_key_and_is_dropped_with_its_caller() {
    let mut world = World::new(3);
    let moved = key_where(|key| world.home(0, key) == 2 && world.home_among(&[0, 1], key) == 1);
    let stable = world.key_with_home(1);
    world.run_until_serving(1, &[0, 1, 2]);
    world.set_status(0, 2, false);
    let mut misrouted = world.call(0, incr(&moved));
    let mut later = world.call(0, incr(&stable));
    world.exchange(&[0, 1]);
    assert_eq!(misrouted.outcome(), None);
    assert_eq!(later.outcome(), Some(Ok(AtomicReply::Number(1))));

    world.cut(0, 1);
    world.set_status(0, 2, true);
    world.link(0, 1);
    world.settle_and_prune();
    assert_eq!(misrouted.outcome(), Some(Ok(AtomicReply::Number(1))));
    world.assert_no_open_calls();
}

#[test]
fn a_call_at_the_wrong_node_is_dropped_when_its_home_has_answered_it() {
    let mut world = World::new(3);
    let name = key_where(|key| world.home(0, key) == 2 && world.home_among(&[0, 1], key) == 1);
    world.run_until_serving(2, &[0, 1, 2]);
    let mut call = world.call(0, incr(&name));
    world.deliver_all(0, 2);
    world.set_status(0, 2, false);
    world.deliver_all(0, 1);
    world.flush();
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(1))));
    world.set_status(0, 2, true);
    world.settle_and_prune();
    world.assert_no_open_calls();
}

#[test]
fn a_former_home_executes_no_call_whose_predecessor_is_withdrawn() {
    let mut world = World::new(4);
    let name = key_where(|key| world.home(0, key) == 2 && world.home_among(&[0, 1, 3], key) == 1);
    for node in [0, 1, 3] {
        world.set_status(node, 2, false);
    }
    let mut calls: Vec<_> = (0..3).map(|_| world.call(0, incr(&name))).collect();
    world.exchange(&[0, 1]);
    world.set_status(0, 2, true);
    // The last grant arrives between two withdrawals.
    let withdrawals = world.take_sent(0, 1);
    world.deliver_frame(&withdrawals[0]);
    world.exchange(&[1, 3]);
    for sent in &withdrawals[1..] {
        world.deliver_frame(sent);
    }
    for node in [1, 3] {
        world.set_status(node, 2, true);
    }
    world.settle();
    assert_counted_in_order(&mut calls);
}

#[test]
fn a_call_whose_reply_is_lost_is_not_repeated_after_a_later_one() {
    for mut world in [World::new(3), with_majority(3)] {
        world.set(0, "k", "a");
        world.settle();
        let home = world.home(0, "k");
        let (caller, third) = ((home + 1) % 3, (home + 2) % 3);
        world.run_until_serving(home, &[0, 1, 2]);
        let [mut first, mut second] = fail_and_then_swap(&mut world, caller, "k");
        for sent in world.take_sent(caller, home) {
            world.deliver_unsettled(&sent);
        }
        world.settle_calls(home);
        world.cut(caller, home);
        world.exchange(&[home, third]);
        world.link(caller, home);
        world.settle_and_prune();
        let refused = Err(Error::TryAgain(TryAgain::NoAnswer));
        assert_eq!(first.outcome(), Some(refused));
        assert_eq!(second.outcome(), Some(Ok(AtomicReply::Flag(true))));
        assert_eq!(world.get_on_all("k").as_deref(), Some("b"));
        world.assert_no_open_calls();
    }
}

#[test]
fn a_former_homes_reply_counts_if_that_node_has_also_executed_a_later_call() {
    // The key moves to a third node, or to the caller.
    for next_home in [2, 0] {
        let mut world = World::new(3);
        let name =
            key_where(|key| world.home(0, key) == 1 && world.home_among(&[0, 2], key) == next_home);
        world.set(0, &name, "a");
        world.run_until_serving(1, &[0, 1, 2]);
        let [mut first, mut second] = fail_and_then_swap(&mut world, 0, &name);
        world.deliver_all(0, 1);
        world.set_status(0, 1, false);
        world.deliver_all(1, 0);
        world.remove_node(1, GoneReason::Left, &[0, 2]);
        world.run_rounds_on(&[0, 2], 20);
        assert_eq!(first.outcome(), Some(Ok(AtomicReply::Flag(false))));
        assert_eq!(second.outcome(), Some(Ok(AtomicReply::Flag(true))));
        assert_eq!(world.get(0, &name).as_deref(), Some("b"));
    }
}

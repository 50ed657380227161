//! One node's calls on one key take effect in order, although leaders change and replies are lost.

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
fn calls_stay_in_order_wherever_a_change_of_the_leader_interrupts_them() {
    type Progress = fn(&mut World);
    let interruptions: [Progress; 3] = [
        |_| {},
        |world| world.deliver_all(1, 0),
        World::commit_without_caller,
    ];
    for progress in interruptions {
        let mut world = World::new(3);
        let mut calls: Vec<_> = (0..3).map(|_| world.call(1, incr(KEY))).collect();
        progress(&mut world);
        calls.extend((0..3).map(|_| world.call(1, incr(KEY))));
        world.split(&[0], &[1, 2]);
        calls.extend((0..3).map(|_| world.call(1, incr(KEY))));
        world.run_rounds(20);
        assert_counted_in_order(&mut calls);
        (1..3).for_each(|node| world.introduce(0, node));
        world.settle_and_prune();
        world.assert_no_open_calls();
    }
}

#[test]
fn a_call_whose_reply_is_lost_is_not_repeated_after_a_later_one() {
    let mut world = World::new(3);
    world.set(0, "k", "a");
    world.settle();
    let (leader, caller, third) = (0, 1, 2);
    let [mut first, mut second] = fail_and_then_swap(&mut world, caller, "k");
    for sent in world.take_sent(caller, leader) {
        world.deliver_unsettled(&sent);
    }
    world.settle_calls(leader);
    world.cut(caller, leader);
    world.exchange(&[leader, third]);
    world.link(caller, leader);
    world.settle_and_prune();
    let refused = Err(Error::TryAgain(TryAgain::NoAnswer));
    assert_eq!(first.outcome(), Some(refused));
    assert_eq!(second.outcome(), Some(Ok(AtomicReply::Flag(true))));
    assert_eq!(world.get_on_all("k").as_deref(), Some("b"));
    world.assert_no_open_calls();
}

#[test]
fn a_former_leaders_reply_counts_if_that_node_has_also_executed_a_later_call() {
    let mut world = World::new(3);
    world.set(0, KEY, "a");
    world.settle();
    let [mut first, mut second] = fail_and_then_swap(&mut world, 1, KEY);
    world.commit_without_caller();
    world.set_status(1, 0, false);
    world.deliver_all(0, 1);
    world.mark_down(0);
    world.run_rounds_on(&[1, 2], 20);
    assert_eq!(first.outcome(), Some(Ok(AtomicReply::Flag(false))));
    assert_eq!(second.outcome(), Some(Ok(AtomicReply::Flag(true))));
    assert_eq!(world.get(1, KEY).as_deref(), Some("b"));
}

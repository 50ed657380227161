//! Atomic commands: each is executed at most once on the leader, despite crashes and lost
//! frames.

mod blocked_pops;
mod call_order;
mod causality;
mod chaos;
mod edits;
pub(super) mod faults;
mod generations;
mod leave;
mod lost_calls;
mod observed_writes;
mod partitions;
mod primary;
mod raft;
mod reordering;
mod restarts;
mod saturated_links;
mod slow_nodes;
mod streams;
mod succession;
mod voters;

use futures::channel::oneshot;
use proptest::prelude::*;

use crate::collections::blob::Blob;
use crate::format::atomic::{AtomicCommand, AtomicReply};
use crate::format::element::End;
use crate::protocol::atomic::{BlockingPopReply, CallStart, Executed};
use crate::protocol::tests::replication::slow_network::SlowNetwork;
use crate::protocol::tests::world::{World, member};
use crate::types::error::{Error, Result, TryAgain};
use crate::types::home_requires::HomeRequires;
use crate::types::limits::Limits;
use crate::types::reply::Type;

const KEY: &str = "k";

/// A pending call, or its outcome.
#[derive(Debug)]
enum CallHandle {
    Pending {
        number: u64,
        outcome: oneshot::Receiver<Result<Executed>>,
    },
    Finished(Result<AtomicReply>),
}

impl CallHandle {
    /// The outcome; `None` while there is none.
    fn outcome(&mut self) -> Option<Result<AtomicReply>> {
        if let Self::Pending { outcome, .. } = self
            && let Ok(Some(ended)) = outcome.try_recv()
        {
            *self = Self::Finished(ended.map(|executed| executed.reply));
        }
        if let Self::Finished(outcome) = self {
            Some(outcome.clone())
        } else {
            None
        }
    }
}

fn key(name: &str) -> Blob {
    name.as_bytes().into()
}

fn pop(name: &str) -> AtomicCommand {
    AtomicCommand::Pop {
        end: End::Left,
        key: key(name),
        wait: None,
    }
}

fn incr(name: &str) -> AtomicCommand {
    AtomicCommand::Increment {
        key: key(name),
        field: None,
        by: 1,
        seconds: None,
    }
}

/// Increments a counter through `node` while only the nodes in `among` run.
fn ticket(world: &mut World, node: usize, among: &[usize]) -> Option<Result<AtomicReply>> {
    let mut call = world.call(node, incr("ticket"));
    world.run_rounds_on(among, 20);
    call.outcome()
}

fn value(text: &str) -> AtomicReply {
    AtomicReply::Value(key(text))
}

impl World {
    fn call(&mut self, node: usize, command: AtomicCommand) -> CallHandle {
        let now = self.now;
        let started = self.nodes[node].call(command, now);
        self.nodes[node].drive_atomic(now);
        match started {
            Ok(CallStart::Pending { number, outcome }) => CallHandle::Pending { number, outcome },
            Ok(CallStart::Executed(executed)) => CallHandle::Finished(Ok(executed.reply)),
            Err(error) => CallHandle::Finished(Err(error)),
        }
    }

    fn try_blpop(
        &mut self,
        node: usize,
        keys: &[&str],
    ) -> Result<(u64, oneshot::Receiver<Result<BlockingPopReply>>)> {
        let now = self.now;
        let keys: Vec<&[u8]> = keys.iter().map(|key| key.as_bytes()).collect();
        let started = self.nodes[node].begin_blocking_pop(End::Left, &keys, now);
        self.nodes[node].drive_atomic(now);
        started
    }

    fn blpop(
        &mut self,
        node: usize,
        keys: &[&str],
    ) -> (u64, oneshot::Receiver<Result<BlockingPopReply>>) {
        self.try_blpop(node, keys).unwrap()
    }

    fn push(&mut self, node: usize, key: &str, values: &[&str]) {
        let now = self.now;
        let values: Vec<&[u8]> = values.iter().map(|value| value.as_bytes()).collect();
        self.nodes[node]
            .replica
            .push(
                crate::Owner::SHARED,
                End::Right,
                key.as_bytes(),
                &values,
                now,
            )
            .unwrap();
        self.nodes[node].drive_atomic(now);
    }

    fn elements(&self, node: usize, key: &str) -> Vec<String> {
        let elements = self.nodes[node]
            .lrange(key.as_bytes(), 0, -1, self.now)
            .unwrap();
        elements
            .into_iter()
            .map(|element| String::from_utf8(element.to_vec()).unwrap())
            .collect()
    }

    fn assert_no_open_calls(&self) {
        for node in &self.nodes {
            assert_eq!(node.open_calls(), 0, "{:?}", node.atomic);
        }
    }
}

#[test]
fn each_element_is_popped_once_whoever_asks() {
    let mut world = World::new(3);
    world.push(0, "q", &["a", "b", "c", "d"]);
    world.flush();
    let mut calls: Vec<CallHandle> = (0..6).map(|n| world.call(n % 3, pop("q"))).collect();
    world.flush();
    let mut popped: Vec<AtomicReply> = calls
        .iter_mut()
        .map(|call| call.outcome().unwrap().unwrap())
        .collect();
    popped.sort_by_key(|reply| format!("{reply:?}"));
    assert_eq!(
        popped,
        [
            AtomicReply::Nil,
            AtomicReply::Nil,
            value("a"),
            value("b"),
            value("c"),
            value("d")
        ]
    );
    world.settle_and_prune();
    world.assert_converged();
    world.assert_no_open_calls();
}

#[test]
fn a_caller_reads_what_its_call_has_written() {
    let mut world = World::new(3);
    let caller = 1;
    let mut call = world.call(caller, incr("n"));
    while call.outcome().is_none() {
        assert_eq!(world.get(caller, "n"), None);
        for node in 0..3 {
            world.transmit(node, 1);
        }
        let moved = (0..9).any(|pair| world.deliver(pair / 3, pair % 3, false));
        world.work();
        assert!(moved, "the call hangs");
    }
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(1))));
    assert_eq!(world.get(caller, "n").as_deref(), Some("1"));
}

#[test]
fn concurrent_increments_return_distinct_values() {
    let mut world = World::new(3);
    let mut calls: Vec<CallHandle> = (0..30).map(|n| world.call(n % 3, incr("n"))).collect();
    world.flush();
    let mut sums: Vec<String> = calls
        .iter_mut()
        .map(|call| format!("{:?}", call.outcome().unwrap().unwrap()))
        .collect();
    sums.sort();
    sums.dedup();
    assert_eq!(sums.len(), 30);
    assert_eq!(world.get_on_all("n").as_deref(), Some("30"));
}

#[test]
fn exactly_one_concurrent_set_nx_succeeds() {
    let mut world = World::new(3);
    let lock = |who: &str| AtomicCommand::SetNx {
        key: key("lock"),
        value: key(who),
        seconds: Some(10),
    };
    let mut calls = [
        world.call(0, lock("a")),
        world.call(1, lock("b")),
        world.call(2, lock("c")),
    ];
    world.flush();
    let got: Vec<bool> = calls
        .iter_mut()
        .map(|call| call.outcome().unwrap().unwrap().into_flag())
        .collect();
    assert_eq!(got.iter().filter(|got| **got).count(), 1);
    let holder = world.get_on_all("lock").unwrap();
    let unlock = |who: &str| AtomicCommand::CompareAndSet {
        key: key("lock"),
        expected: Some(key(who)),
        new: None,
        seconds: None,
    };
    let mut other = world.call(0, unlock("somebody"));
    let mut mine = world.call(1, unlock(&holder));
    world.flush();
    assert_eq!(
        (other.outcome(), mine.outcome()),
        (
            Some(Ok(AtomicReply::Flag(false))),
            Some(Ok(AtomicReply::Flag(true)))
        )
    );
    assert_eq!(world.get_on_all("lock"), None);
    let mut again = world.call(2, lock("d"));
    world.flush();
    assert_eq!(again.outcome(), Some(Ok(AtomicReply::Flag(true))));
    world.advance(10_001);
    world.flush();
    let mut expired = world.call(0, lock("e"));
    world.settle();
    assert_eq!(
        expired.outcome(),
        Some(Ok(AtomicReply::Flag(true))),
        "an expired lock is free"
    );
}

#[test]
fn compare_and_set_and_getset_handle_a_missing_key() {
    let mut world = World::new(2);
    let cas = |expected: Option<&str>, new: Option<&str>| AtomicCommand::CompareAndSet {
        key: key("k"),
        expected: expected.map(key),
        new: new.map(key),
        seconds: None,
    };
    for (command, expected, after) in [
        (cas(None, None), AtomicReply::Flag(true), None),
        (cas(Some("x"), Some("y")), AtomicReply::Flag(false), None),
        (cas(None, Some("1")), AtomicReply::Flag(true), Some("1")),
        (cas(None, Some("2")), AtomicReply::Flag(false), Some("1")),
        (
            AtomicCommand::Getset {
                key: key("k"),
                value: key("3"),
            },
            value("1"),
            Some("3"),
        ),
        (cas(Some("3"), None), AtomicReply::Flag(true), None),
        (
            AtomicCommand::Getset {
                key: key("k"),
                value: key("4"),
            },
            AtomicReply::Nil,
            Some("4"),
        ),
    ] {
        assert_remote_call(&mut world, &command, &expected);
        assert_eq!(world.get_on_all("k").as_deref(), after, "{command:?}");
    }
}

/// Runs a command on a follower.
fn assert_remote_call(world: &mut World, command: &AtomicCommand, expected: &AtomicReply) {
    let mut call = world.call(1, command.clone());
    world.flush();
    assert_eq!(call.outcome(), Some(Ok(expected.clone())), "{command:?}");
}

#[test]
fn errors_of_the_leader_reach_the_caller_as_its_own() {
    let mut world = World::new(2);
    world.sadd(0, KEY, "member");
    world.flush();
    for caller in 0..2 {
        for (command, needed) in [(pop(KEY), Type::List), (incr(KEY), Type::String)] {
            let mut call = world.call(caller, command);
            world.flush();
            let (key, found) = (KEY.into(), Type::Set);
            assert_eq!(
                call.outcome(),
                Some(Err(Error::WrongType { key, found, needed }))
            );
        }
    }
    world.settle_and_prune();
    world.assert_no_open_calls();
}

#[test]
fn a_command_whose_reply_was_lost_with_its_leader_is_not_executed_again() {
    let mut world = World::new(3);
    let mut call = world.call(1, incr(KEY));
    world.commit_without_caller();
    assert_eq!(
        (world.get(2, KEY).as_deref(), world.get(1, KEY)),
        (Some("1"), None)
    );
    assert_eq!(call.outcome(), None);
    world.mark_down(0);
    world.cut(0, 1);
    world.advance(2_000);
    world.run_rounds_on(&[1, 2], 30);
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(1))));
    assert_eq!(world.get(1, KEY).as_deref(), Some("1"), "once");
    assert_eq!(world.get(2, KEY).as_deref(), Some("1"));
}

#[test]
fn a_call_fails_over_when_its_leader_dies_before_receiving_it() {
    let mut world = World::new(3);
    world.push(1, KEY, &["a", "b"]);
    world.flush();
    let mut call = world.call(1, pop(KEY));
    world.transmit(1, usize::MAX);
    world.isolate(0);
    assert_eq!(call.outcome(), None);
    world.mark_down(0);
    world.run_rounds_on(&[1, 2], 20);
    assert_eq!(call.outcome(), Some(Ok(value("a"))));
    assert_eq!(world.elements(2, KEY), ["b"]);
}

/// The caller must not mistake its first leader's uncommitted pop for another element.
#[test]
fn an_element_that_two_leaders_popped_for_the_same_call_stays_popped() {
    let mut world = World::new(3);
    world.push(1, KEY, &["a", "b"]);
    world.settle();
    let mut call = world.call(1, pop(KEY));
    world.send_to(1, 0);
    world.mark_down(0);
    world.run_rounds_on(&[1, 2], 20);
    assert_eq!(call.outcome(), Some(Ok(value("a"))));
    for node in [1, 2] {
        world.introduce(0, node);
    }
    world.settle_and_prune();
    for node in 0..3 {
        assert_eq!(world.elements(node, KEY), ["b"]);
    }
    world.assert_no_open_calls();
    world.assert_converged();
}

#[test]
fn a_call_lost_with_its_link_is_sent_again() {
    let mut world = World::new(2);
    world.push(1, KEY, &["a", "b"]);
    world.flush();
    let mut call = world.call(1, pop(KEY));
    world.transmit(1, usize::MAX);
    world.cut(0, 1);
    world.link(0, 1);
    world.settle();
    assert_eq!(call.outcome(), Some(Ok(value("a"))));
    let mut answered = world.call(1, pop(KEY));
    world.transmit(1, usize::MAX);
    while world.deliver(1, 0, false) {}
    world.work();
    world.cut(0, 1);
    world.link(0, 1);
    world.settle();
    assert_eq!(
        answered.outcome(),
        Some(Ok(value("b"))),
        "the reply arrived with the write"
    );
    world.settle_and_prune();
    world.assert_no_open_calls();
    world.assert_converged();
}

#[test]
fn an_element_popped_for_an_abandoned_call_is_requeued_at_its_position() {
    let mut world = World::new(2);
    world.push(1, KEY, &["a"]);
    world.push(1, KEY, &["b"]);
    world.flush();
    let CallHandle::Pending { number, outcome } = world.call(1, pop(KEY)) else {
        panic!("expected a remote call")
    };
    world.transmit(1, usize::MAX);
    while world.deliver(1, 0, false) {}
    world.work();
    world.transmit(0, usize::MAX);
    drop(outcome);
    assert_eq!(
        world.nodes[1].cancel_call(number),
        Error::TryAgain(TryAgain::NoAnswer)
    );
    world.settle_and_prune();
    for node in 0..2 {
        assert_eq!(world.elements(node, KEY), ["a", "b"]);
    }
    world.assert_no_open_calls();
    world.assert_converged();
}

#[test]
fn a_minority_rejects_calls_and_serves_again_after_the_partition_heals() {
    let mut world = World::new(3);
    world.push(0, "q", &["a", "b", "c"]);
    world.settle_and_prune();
    world.isolate(0);
    for other in 1..3 {
        let (member, now) = (world.members[other].clone(), world.now);
        world.nodes[0].handle_member_down(&member, now);
        let alone = world.members[0].clone();
        world.nodes[other].handle_member_down(&alone, now);
    }
    let mut minority = world.call(0, pop("q"));
    assert_eq!(
        minority.outcome(),
        Some(Err(Error::TryAgain(TryAgain::NoMajority {
            up: 1,
            known: 3,
            absent: vec!["n1".into(), "n2".into()]
        })))
    );
    let mut majority = world.call(1, pop("q"));
    world.run_rounds_on(&[0, 1, 2], 20);
    assert_eq!(majority.outcome(), Some(Ok(value("a"))));
    (1..3).for_each(|other| world.introduce(0, other));
    world.settle();
    let mut healed = world.call(0, pop("q"));
    world.settle();
    assert_eq!(healed.outcome(), Some(Ok(value("b"))));
    world.settle_and_prune();
    world.assert_no_open_calls();
}

#[test]
fn two_nodes_never_both_grant_while_a_slow_node_is_linked_to_both() {
    let mut network = SlowNetwork::new(World::new(3), 3);
    network.run_rounds(20);
    network.world.split(&[0], &[1]);
    network.run_rounds(20);
    let set = |who: &str| AtomicCommand::SetNx {
        key: key(KEY),
        value: key(who),
        seconds: None,
    };
    let mut calls = [0, 1].map(|node| network.world.call(node, set("taken")));
    network.run_rounds(100);
    let granted = calls
        .iter_mut()
        .filter_map(CallHandle::outcome)
        .filter(|it| *it == Ok(AtomicReply::Flag(true)))
        .count();
    assert_eq!(granted, 1);
}

#[test]
fn a_reply_waits_for_replication() {
    let mut world = World::new(3);
    world.push(0, KEY, &["a"]);
    world.settle();
    let mut warm = world.call(0, incr("other"));
    world.flush();
    assert!(warm.outcome().is_some());
    let mut call = world.call(0, pop(KEY));
    assert_eq!(call.outcome(), None, "nobody else has it yet");
    world.flush();
    assert_eq!(call.outcome(), Some(Ok(value("a"))));
}

#[test]
fn the_longest_waiter_gets_the_first_element() {
    let mut world = World::new(3);
    let mut waits = Vec::new();
    for node in [2, 0, 1, 2] {
        waits.push(world.blpop(node, &[KEY]).1);
        world.advance(1);
        world.flush();
    }
    for (n, text) in ["a", "b", "c", "d"].iter().enumerate() {
        world.push(n % 3, KEY, &[text]);
        world.flush();
        let got = waits[n].try_recv().unwrap().unwrap().unwrap();
        assert_eq!(got, Some((key(KEY), key(text))), "{n}");
    }
    world.settle_and_prune();
    world.assert_no_open_calls();
    assert_eq!(world.elements(0, KEY).len(), 0);
}

#[test]
fn a_blocked_pop_takes_from_the_first_non_empty_list() {
    let mut world = World::new(3);
    let keys = ["k0", "k1", "k2"];
    world.push(0, keys[2], &["z"]);
    world.push(0, keys[1], &["y"]);
    world.flush();
    let mut both = world.blpop(0, &keys).1;
    world.flush();
    assert_eq!(
        both.try_recv().unwrap(),
        Some(Ok(Some((key(keys[1]), key("y")))))
    );
    let mut last = world.blpop(1, &keys).1;
    world.flush();
    assert_eq!(
        last.try_recv().unwrap(),
        Some(Ok(Some((key(keys[2]), key("z")))))
    );
    let mut none = world.blpop(2, &keys).1;
    world.flush();
    assert_eq!(none.try_recv().unwrap(), None);
    for name in &keys {
        world.push(1, name, &["late"]);
    }
    world.flush();
    assert!(none.try_recv().unwrap().is_some());
    let left: usize = keys.iter().map(|name| world.elements(0, name).len()).sum();
    assert_eq!(left, 2, "one of three was taken");
    world.settle_and_prune();
    world.assert_no_open_calls();
}

#[test]
fn a_blocked_pop_keeps_its_queue_position_after_failover() {
    let mut world = World::new(3);
    let mut first = world.blpop(1, &[KEY]).1;
    world.advance(1);
    let mut second = world.blpop(2, &[KEY]).1;
    world.flush();
    world.mark_down(0);
    world.run_rounds_on(&[1, 2], 10);
    world.push(2, KEY, &["a"]);
    world.run_rounds_on(&[1, 2], 10);
    assert_eq!(
        first.try_recv().unwrap(),
        Some(Ok(Some((key(KEY), key("a")))))
    );
    assert_eq!(second.try_recv().unwrap(), None);
}

#[test]
fn a_dropped_blocked_pop_leaves_the_queue_and_consumes_no_element() {
    let mut world = World::new(3);
    let (number, outcome) = world.blpop(1, &[KEY]);
    world.flush();
    drop(outcome);
    world.nodes[1].cancel_blocking_pop(number);
    world.settle();
    world.assert_no_open_calls();
    world.push(0, KEY, &["a"]);
    world.settle();
    assert_eq!(world.elements(1, KEY), ["a"]);
    // Dropped while the element is already in flight.
    let (number, outcome) = world.blpop(1, &[KEY]);
    world.deliver_all(1, 0);
    world.deliver_all(0, 1);
    world.commit_without_caller();
    assert!(world.elements(0, KEY).is_empty(), "taken at the leader");
    drop(outcome);
    world.nodes[1].cancel_blocking_pop(number);
    world.settle_and_prune();
    assert_eq!(
        (world.elements(0, KEY), world.elements(1, KEY)),
        (vec!["a".into()], vec!["a".into()])
    );
    world.assert_no_open_calls();
}

#[test]
fn a_blocked_pop_returns_nothing_on_timeout() {
    let mut world = World::new(2);
    let (number, mut outcome) = world.blpop(0, &["q", "r"]);
    world.flush();
    world.nodes[0].time_out_blocking_pop(number);
    assert_eq!(outcome.try_recv().unwrap(), Some(Ok(None)));
    world.settle_and_prune();
    world.assert_no_open_calls();
}

#[test]
fn a_blocked_pop_of_another_type_fails_at_once() {
    let mut world = World::new(2);
    world.set(0, KEY, "text");
    world.flush();
    for caller in 0..2 {
        let mut outcome = world.blpop(caller, &[KEY]).1;
        world.flush();
        assert!(matches!(
            outcome.try_recv().unwrap(),
            Some(Err(Error::WrongType { .. }))
        ));
    }
    world.settle_and_prune();
    world.assert_no_open_calls();
}

#[test]
fn calls_and_blocked_pops_have_a_cap() {
    let limits = Limits {
        max_atomic_calls: 2,
        max_blocked_pops: 1,
        ..Limits::default()
    };
    let mut world = World::with_limits(2, &limits);
    let mut calls: Vec<CallHandle> = (0..3).map(|_| world.call(1, pop(KEY))).collect();
    assert!(calls[..2].iter_mut().all(|call| call.outcome().is_none()));
    let over = Error::TooMany {
        what: "pending atomic commands",
        count: 3,
        limit: 2,
        name: "max_atomic_calls",
    };
    assert_eq!(calls[2].outcome(), Some(Err(over)));
    let _first = world.blpop(1, &["empty"]);
    let now = world.now;
    let second = world.nodes[1].begin_blocking_pop(End::Left, &[b"empty"], now);
    assert!(matches!(
        second,
        Err(Error::TooMany {
            name: "max_blocked_pops",
            count: 2,
            limit: 1,
            ..
        })
    ));
}

#[test]
fn a_joiner_knows_the_earlier_replies() {
    let mut world = World::new(3);
    let mut call = world.call(1, incr(KEY));
    world.commit_without_caller();
    assert_eq!(
        (world.get(0, KEY).as_deref(), call.outcome()),
        (Some("1"), None)
    );
    world.isolate(1);
    // A joiner loads a snapshot before the caller receives the reply.
    world.clear_logs(0);
    world.clear_logs(2);
    let joiner = world.add_with_peers(member(3, 1), Limits::default(), &[0, 2]);
    world.run_rounds(60);
    assert_eq!(world.get(joiner, KEY).as_deref(), Some("1"));
    assert!(
        world.nodes[joiner]
            .atomic
            .replies
            .contains(world.origin(1), 1)
    );
}

#[derive(Debug, Clone)]
enum Step {
    Push(usize),
    Pop(usize),
    Blpop(usize),
    Transmit(usize, usize),
    Deliver(usize, usize),
    /// One node marks another Up or Down.
    SetStatus(usize, usize, bool),
    Cut(usize, usize),
    Link(usize, usize),
    Round(usize),
    Advance(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let node = 0..3_usize;
    let pair = (node.clone(), node.clone());
    prop_oneof![
        3 => node.clone().prop_map(Step::Push),
        4 => node.clone().prop_map(Step::Pop),
        2 => node.clone().prop_map(Step::Blpop),
        6 => (node.clone(), 1_usize..4).prop_map(|(n, max_frames)| Step::Transmit(n, max_frames)),
        8 => pair.clone().prop_map(|(a, b)| Step::Deliver(a, b)),
        2 => (pair.clone(), any::<bool>()).prop_map(|((a, b), up)| Step::SetStatus(a, b, up)),
        1 => pair.clone().prop_map(|(a, b)| Step::Cut(a, b)),
        2 => pair.prop_map(|(a, b)| Step::Link(a, b)),
        4 => node.prop_map(Step::Round),
        3 => (1_u64..400).prop_map(Step::Advance),
    ]
}

/// The elements that calls and blocking pops have returned.
fn popped_elements(
    calls: &mut [CallHandle],
    waits: &mut [oneshot::Receiver<Result<BlockingPopReply>>],
) -> Vec<Blob> {
    let called = calls.iter_mut().filter_map(|call| match call.outcome() {
        Some(Ok(AtomicReply::Value(value))) => Some(value),
        _ => None,
    });
    let mut all: Vec<Blob> = called.collect();
    for wait in waits {
        if let Ok(Some(Ok(Some((_, value))))) = wait.try_recv() {
            all.push(value);
        }
    }
    all
}

fn run(
    world: &mut World,
    steps: &[Step],
) -> (
    Vec<CallHandle>,
    Vec<oneshot::Receiver<Result<BlockingPopReply>>>,
    usize,
) {
    let (mut calls, mut waits, mut pushed) = (Vec::new(), Vec::new(), 0);
    for step in steps {
        match step {
            Step::Push(node) => {
                pushed += 1;
                world.push(*node, "q", &[&pushed.to_string()]);
            }
            Step::Pop(node) => calls.push(world.call(*node, pop("q"))),
            Step::Blpop(node) => {
                waits.extend(world.try_blpop(*node, &["q"]).map(|(_, outcome)| outcome));
            }
            Step::Transmit(node, max_frames) => world.transmit(*node, *max_frames),
            Step::Deliver(from, to) => drop(world.deliver(*from, *to, false)),
            Step::SetStatus(node, other, up) if node != other => {
                let (member, now) = (world.members[*other].clone(), world.now);
                if *up {
                    world.nodes[*node].handle_member_up(&member, now);
                } else {
                    world.nodes[*node].handle_member_down(&member, now);
                }
            }
            Step::Cut(a, b) if a != b => world.cut(*a, *b),
            Step::Link(a, b) if a != b => world.link(*a, *b),
            Step::SetStatus(..) | Step::Cut(..) | Step::Link(..) => {}
            Step::Round(node) => world.gossip(*node),
            Step::Advance(ms) => world.now = world.now.plus_ms(*ms),
        }
        let now = world.now;
        world
            .nodes
            .iter_mut()
            .for_each(|node| node.drive_atomic(now));
    }
    (calls, waits, pushed)
}

fn heal(world: &mut World) {
    for a in 0..3 {
        for b in 0..a {
            world.introduce(a, b);
        }
    }
    world.settle();
    world.settle_and_prune();
}

proptest! {
    /// This holds for any membership views and any delays.
    #[test]
    fn no_element_is_delivered_twice_and_none_is_lost(
        steps in prop::collection::vec(step(), 1..200),
    ) {
        let mut world = World::new(3);
        let (mut calls, mut waits, pushed) = run(&mut world, &steps);
        heal(&mut world);
        assert_delivered_once(&mut world, &mut calls, &mut waits, pushed);
    }
}

fn assert_delivered_once(
    world: &mut World,
    calls: &mut [CallHandle],
    waits: &mut [oneshot::Receiver<Result<BlockingPopReply>>],
    pushed: usize,
) {
    let mut found = popped_elements(calls, waits);
    let delivered = found.len();
    found.sort();
    found.dedup();
    assert_eq!(found.len(), delivered, "an element was delivered twice");
    let left = world.elements(0, "q");
    assert!(
        left.iter().all(|element| !found.contains(&key(element))),
        "{left:?} {found:?}"
    );
    assert_eq!(
        found.len() + left.len(),
        pushed,
        "popped {found:?}, left {left:?}"
    );
    assert!(
        calls.iter_mut().all(|call| call.outcome().is_some()),
        "a call hangs"
    );
    world.check_invariants();
    world.assert_converged();
}

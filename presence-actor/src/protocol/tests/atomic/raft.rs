//! Raft: rounds, elections, dependencies and changes of the voters.

use headcount_cluster::GoneReason;
use tokio::sync::oneshot::error::TryRecvError;

use super::*;
use crate::format::dot::Owner;
use crate::protocol::tests::world::drain;
use crate::protocol::{Confirmation, RoundStart, State, StateEvent};

pub(super) fn limits() -> Limits {
    Limits {
        home_requires: HomeRequires::Majority,
        ..Limits::default()
    }
}

/// Nodes that start in the order of their numbers, so that the first leads.
pub(super) fn cluster(count: usize) -> World {
    let mut world = World::new(0);
    for index in 0..count {
        world.add(member(index, 1 + index as u64), limits());
        world.run_rounds(2);
    }
    world.settle();
    assert!(world.nodes[0].is_leader());
    world
}

pub(super) fn voters(world: &World, node: usize) -> Vec<String> {
    let names = world.nodes[node].voters().unwrap().names;
    names.iter().map(ToString::to_string).collect()
}

#[allow(clippy::unnecessary_wraps)] // it is compared with the outcome of a call
pub(super) fn number(sum: i64) -> Option<Result<AtomicReply>> {
    Some(Ok(AtomicReply::Number(sum)))
}

/// Runs a round on the leader, as the Redis protocol server does.
fn run_round(world: &mut World, node: usize, execute: impl FnOnce(&mut State)) -> Confirmation {
    let started = world.nodes[node].run_round(world.now, |state| {
        execute(state);
        state.confirm_round()
    });
    world.settle_calls(node);
    let RoundStart::Executed(confirmation) = started else {
        panic!("{started:?}")
    };
    confirmation
}

fn set_in_round(world: &mut World, node: usize, value: &[u8]) -> Confirmation {
    let now = world.now;
    run_round(world, node, |state| {
        (state.replica.set(Owner::SHARED, b"k", value, None, now)).unwrap();
    })
}

#[test]
fn reads_ask_only_the_fastest_follower_until_the_read_quorum_is_reset() {
    let mut world = cluster(3);
    let mut first = run_round(&mut world, 0, |_| ());
    world.exchange(&[0, 2]);
    assert_eq!(first.try_recv(), Ok(()));
    world.exchange(&[0, 1, 2]);

    let mut second = run_round(&mut world, 0, |_| ());
    assert!(world.take_sent(0, 1).is_empty());
    world.exchange(&[0, 2]);
    assert_eq!(second.try_recv(), Ok(()));

    // Node 2 stalls.
    let mut third = run_round(&mut world, 0, |_| ());
    world.exchange(&[0, 1]);
    assert_eq!(third.try_recv(), Err(TryRecvError::Empty));
    world.nodes[0].reset_read_quorum();
    world.exchange(&[0, 1]);
    assert_eq!(third.try_recv(), Ok(()));

    let mut fourth = run_round(&mut world, 0, |_| ());
    world.exchange(&[0, 1]);
    assert_eq!(fourth.try_recv(), Ok(()));
}

pub(super) fn partition(world: &mut World, one: &[usize], other: &[usize]) {
    for (a, b) in one.iter().flat_map(|a| other.iter().map(|b| (*a, *b))) {
        world.cut(a, b);
        world.set_status(a, b, false);
        world.set_status(b, a, false);
    }
}

pub(super) fn heal(world: &mut World) {
    for (a, b) in world.pairs() {
        world.introduce(a, b);
    }
    world.settle();
}

pub(super) fn has_event(state: &mut State, is_wanted: impl Fn(&StateEvent) -> bool) -> bool {
    std::iter::from_fn(|| state.poll_event()).any(|it| is_wanted(&it))
}

#[test]
fn nothing_of_a_round_is_visible_before_its_commit() {
    let mut world = cluster(3);
    let mailbox = world.subscribe(0, "news");
    let (now, digest) = (world.now, world.nodes[0].digest());
    let mut confirmation = run_round(&mut world, 0, |state| {
        (state.replica.set(Owner::SHARED, b"k", b"v", None, now)).unwrap();
        assert!(state.get(b"k", now).unwrap().is_some());
        state.publish(b"news", b"written").unwrap();
    });
    assert_eq!(world.nodes[0].digest(), digest);
    assert!(drain(&mailbox).is_empty());
    assert_eq!(confirmation.try_recv(), Err(TryRecvError::Empty));
    world.exchange(&[0, 1]);
    assert_eq!(confirmation.try_recv(), Ok(()), "node 2 is not needed");
    assert_eq!(drain(&mailbox).len(), 1);
    world.flush();
    assert_eq!(world.get_on_all("k").as_deref(), Some("v"));
    world.check_invariants();
}

#[test]
fn a_transaction_that_fails_in_a_round_keeps_the_writes_around_it() {
    let mut world = cluster(3);
    let (mailbox, now) = (world.subscribe(0, "news"), world.now);
    world.incrby(1, "n", 5);
    world.flush();
    run_round(&mut world, 0, |state| {
        for fails in [false, true, false] {
            let _ = state.transaction(now, |state| {
                state.publish(b"news", b"").unwrap();
                state.replica.incrby(Owner::SHARED, b"n", 1, now).unwrap();
                (!fails)
                    .then_some(())
                    .ok_or_else(|| state.replica.del(&[b"n"], now))
            });
        }
    });
    world.check_invariants();
    world.settle();
    assert_eq!(world.get_on_all("n").as_deref(), Some("7"));
    assert_eq!(drain(&mailbox).len(), 2);
    world.assert_converged();
}

#[test]
fn a_replaced_leader_confirms_neither_a_write_nor_a_read() {
    for writes in [true, false] {
        let mut world = cluster(3);
        // The leader is paused, and notices nothing.
        for node in [1, 2] {
            world.set_status(node, 0, false);
        }
        world.exchange(&[1, 2]);
        set_in_round(&mut world, 1, b"new");
        world.exchange(&[1, 2]);
        let mut stale = if writes {
            set_in_round(&mut world, 0, b"old")
        } else {
            run_round(&mut world, 0, |_| {})
        };
        heal(&mut world);
        assert_eq!(stale.try_recv(), Err(TryRecvError::Closed));
        assert_eq!(world.get_on_all("k").as_deref(), Some("new"));
        world.assert_converged();
    }
}

#[test]
fn a_crashed_leader_is_replaced_without_a_timer_and_its_call_is_executed_once() {
    let mut world = cluster(3);
    let mut call = world.call(2, incr("n"));
    world.send_to(2, 0);
    world.send_to(0, 1);
    world.isolate(0);
    world.flush();
    assert_eq!(call.outcome(), number(1));
    world.run_rounds_on(&[1, 2], 10);
    assert_eq!(world.get(1, "n").as_deref(), Some("1"));
}

#[test]
fn a_follower_that_loses_its_link_does_not_disturb_the_leader() {
    let mut world = cluster(3);
    let term = world.nodes[0].voters().unwrap().term;
    world.cut(0, 2);
    world.run_rounds(30);
    world.link(0, 2);
    assert_eq!(ticket(&mut world, 2, &[0, 1, 2]), number(1));
    assert_eq!(world.nodes[2].voters().unwrap().term, term);
}

#[test]
fn a_follower_acknowledges_a_pop_only_when_it_has_the_push() {
    let mut world = cluster(3);
    world.push(2, "jobs", &["a", "b"]);
    world.deliver_all(2, 0);
    let mut call = world.call(0, pop("jobs"));
    world.cut(1, 2);
    world.deliver_all(0, 1);
    world.deliver_all(1, 0);
    assert_eq!(call.outcome(), None);
    world.exchange(&[0, 1]);
    assert_eq!(call.outcome(), Some(Ok(value("a"))));
    assert_eq!(world.elements(1, "jobs"), ["b"]);
}

#[test]
fn a_follower_does_not_stall_on_a_write_that_lies_between_two_entries_of_an_append() {
    for unsent_entries in 0..3 {
        let mut world = cluster(3);
        for sum in 1..=1 + unsent_entries {
            let mut call = world.call(0, incr("tickets"));
            world.exchange(&[0, 1]);
            assert_eq!(call.outcome(), number(sum));
        }
        // The push follows the last increment, and the pop follows the push.
        world.push(0, "jobs", &["a", "b"]);
        let _call = world.call(0, pop("jobs"));
        world.exchange(&[0, 1]);
        world.exchange(&[0, 1, 2]);
        assert_eq!(world.elements(2, "jobs"), ["b"], "{unsent_entries}");
    }
}

#[test]
fn a_round_of_several_entries_is_applied_whole_or_not_at_all() {
    let large = vec![b'x'; 900_000];
    for delivered in 0..4 {
        let mut world = cluster(3);
        set_in_round(&mut world, 0, &large);
        for _ in 0..delivered {
            world.deliver_all(0, 1);
            world.deliver_all(1, 0);
        }
        partition(&mut world, &[0], &[1, 2]);
        assert_eq!(ticket(&mut world, 2, &[0, 1, 2]), number(1));
        heal(&mut world);
        // The first `Append` has one entry, and the second has the others.
        let expected = (delivered >= 2).then_some(large.len());
        assert_eq!(world.get_on_all("k").map(|it| it.len()), expected);
        world.assert_converged();
    }
}

#[test]
fn a_paused_follower_gets_a_bounded_backlog_and_catches_up_from_a_snapshot() {
    let mut world = cluster(3);
    for count in 1..=300 {
        let mut call = world.call(1, incr("n"));
        world.exchange(&[0, 1]);
        assert_eq!(call.outcome(), number(count));
    }
    assert!(world.nodes[0].peers[&world.origin(2)].outbox().len() < 5);
    world.mark_down(2);
    world.run_rounds_on(&[0, 1], 5);
    world.clear_logs(0);
    world.clear_logs(1);
    heal(&mut world);
    world.mark_down(1);
    let mut call = world.call(2, incr("n"));
    world.flush();
    assert_eq!(call.outcome(), number(301));
}

#[test]
fn a_leader_keeps_at_most_64_mib_for_a_follower_which_then_catches_up() {
    let mut world = cluster(3);
    let mut largest = 0;
    for byte in 0..80 {
        set_in_round(&mut world, 0, &vec![byte; 1_000_000]);
        world.exchange(&[0, 1]);
        world.gossip_undelivered(&[0, 1]);
        largest = largest.max(world.nodes[0].log_bytes());
    }
    assert!((60 << 20..66 << 20).contains(&largest), "{largest}");
    set_in_round(&mut world, 0, b"last");
    world.settle();
    assert_eq!(world.get_on_all("k").as_deref(), Some("last"));
    world.mark_down(1);
    let mut call = world.call(2, incr("n"));
    world.flush();
    assert_eq!(call.outcome(), number(1), "it votes again");
}

#[test]
fn nodes_beyond_five_do_not_vote_until_a_voter_fails() {
    let mut world = cluster(7);
    assert_eq!(voters(&world, 6), ["n0", "n1", "n2", "n3", "n4"]);
    let mut call = world.call(6, incr("n"));
    world.flush();
    assert_eq!(call.outcome(), number(1), "it needs no anti-entropy");
    assert_eq!(world.get_on_all("n").as_deref(), Some("1"));
    for failed in [0, 1, 2] {
        world.mark_down(failed);
        world.flush();
    }
    assert_eq!(voters(&world, 6), ["n2", "n3", "n4", "n5", "n6"]);
    assert_eq!(
        ticket(&mut world, 6, &[3, 4, 5, 6]).map(|it| it.is_ok()),
        Some(true)
    );
}

#[test]
fn a_node_that_has_just_caught_up_soon_asks_for_a_round_that_the_leader_has_not_pushed() {
    let mut world = cluster(6);
    let non_voter = world.origin(5);
    // The same happens to the rounds that are committed while it is briefly a voter.
    let commit_without_push = |world: &mut World, value| {
        let peer = world.nodes[0].peers.get_mut(non_voter).unwrap();
        let cursor = peer.link.cursor.take();
        drop(set_in_round(world, 0, value));
        world.flush();
        world.nodes[0].peers.get_mut(non_voter).unwrap().link.cursor = cursor;
    };
    commit_without_push(&mut world, b"1");
    drop(set_in_round(&mut world, 0, b"2"));
    world.flush();
    assert_eq!(world.get_on_all("k").as_deref(), Some("2"));

    commit_without_push(&mut world, b"3");
    assert_eq!(world.get(5, "k").as_deref(), Some("2"));
    world.nodes[0].send_vector(non_voter, false);
    world.flush();
    world.run_rounds(3);
    assert_eq!(world.get_on_all("k").as_deref(), Some("3"));
}

#[test]
fn a_cluster_shrinks_to_one_node_without_a_timer() {
    let mut world = cluster(4);
    for (count, node) in (1..).zip([0, 2, 1]) {
        let mut call = world.call(3, incr("n"));
        world.nodes[node].close();
        world.flush();
        assert_eq!(call.outcome(), number(count));
        assert!(world.nodes[node].is_flushed());
        world.remove_node(node, GoneReason::Left, &[0, 1, 2, 3]);
    }
    assert_eq!(voters(&world, 3), ["n3"]);
    assert_eq!(world.call(3, incr("n")).outcome(), number(4));
}

#[test]
fn a_failed_voter_is_removed_if_a_graceful_leave_would_end_the_majority() {
    let mut world = cluster(3);
    world.mark_down(2);
    world.nodes[1].close();
    world.flush();
    assert!(world.nodes[1].is_flushed());
    assert_eq!(voters(&world, 0), ["n0"]);
    world.remove_node(1, GoneReason::Left, &[0]);
    assert_eq!(world.call(0, incr("n")).outcome(), number(1));
}

#[test]
fn a_new_generation_keeps_a_result_that_only_a_log_has() {
    let mut world = cluster(3);
    let mut call = world.call(0, incr("n"));
    world.deliver_all(0, 2);
    world.deliver_all(2, 0);
    assert_eq!(call.outcome(), number(1));
    assert_eq!(world.get(2, "n"), None);
    world.isolate(1);
    world.restart_with_peers(0, &[2]);
    world.restart_with_peers(1, &[0, 2]);
    world.run_rounds(15);
    let mut call = world.call(1, incr("n"));
    world.flush();
    assert_eq!(call.outcome(), number(2));
    assert!(has_event(&mut world.nodes[2], |it| matches!(
        it,
        StateEvent::Recovered { .. }
    )));
}

#[test]
fn a_node_that_has_served_alone_joins_the_older_generation_and_reports_it() {
    let mut world = cluster(3);
    assert_eq!(ticket(&mut world, 1, &[0, 1, 2]), number(1));
    world.add_with_peers(member(3, 9), limits(), &[]);
    world.nodes[3].handle_alone(vec![]);
    assert_eq!(ticket(&mut world, 3, &[3]), number(1));
    heal(&mut world);
    assert!(world.nodes[0].is_leader());
    assert!(has_event(&mut world.nodes[3], |it| *it == StateEvent::GenerationsMet));
    assert_eq!(ticket(&mut world, 3, &[0, 1, 2, 3]), number(3));
}

#[test]
fn proceed_is_refused_on_the_minority_side_of_a_running_cluster() {
    let mut world = cluster(3);
    partition(&mut world, &[2], &[0, 1]);
    assert!(world.nodes[2].lacks_majority());
    assert!(!world.nodes[2].proceed());
}

#[test]
fn a_renewal_in_flight_saves_its_key_and_only_the_log_removes_an_expired_one() {
    let mut world = cluster(3);
    let now = world.now;
    for key in [b"renewed", b"expired"] {
        (world.nodes[1]
            .replica
            .set(Owner::SHARED, key, b"v", Some(1), now))
        .unwrap();
    }
    world.flush();
    let written: Vec<u64> = world.nodes.iter().map(|it| it.last_seq()).collect();
    run_round(&mut world, 0, |state| {
        assert!(state.replica.expire(b"renewed", 100, now).unwrap());
    });
    world.advance(2_000);
    world.run_rounds(10);
    assert_eq!(world.get_on_all("renewed").as_deref(), Some("v"));
    for (node, written) in world.nodes.iter().zip(written) {
        assert_eq!((node.stats().keys, node.last_seq()), (1, written));
    }
}

#[test]
fn the_origins_of_earlier_terms_are_forgotten() {
    let mut world = cluster(3);
    for _ in 0..10 {
        let leader = (0..3).find(|node| world.nodes[*node].is_leader()).unwrap();
        set_in_round(&mut world, leader, b"v");
        world.flush();
        world.isolate(leader);
        world.flush();
        heal(&mut world);
    }
    world.run_rounds(150);
    for node in &world.nodes {
        // The nodes, the current term, and the one that wrote the value.
        assert!(node.stats().origins <= 5, "{:?}", node.vector());
        assert!(!node.is_gc_held() && !node.has_unknown_nodes());
    }
}

#[test]
fn deleted_counters_leave_no_tombstones_while_a_node_is_down() {
    let mut world = cluster(3);
    world.mark_down(2);
    world.flush();
    let now = world.now;
    run_round(&mut world, 0, |state| {
        state.replica.incrby(Owner::SHARED, b"n", 1, now).unwrap();
        state.replica.del(&[b"n"], now).unwrap();
    });
    world.flush();
    assert_eq!(world.nodes[1].stats().counter_tombstones, 0);
}

#[test]
fn a_pop_that_is_committed_after_its_caller_has_cancelled_it_is_requeued() {
    let mut world = cluster(3);
    world.push(0, "jobs", &["a"]);
    world.flush();
    let call = world.call(2, pop("jobs"));
    world.deliver_all(2, 0);
    world.deliver_all(0, 1);
    world.isolate(0);
    let error = world.abandon_call(2, call);
    assert_eq!(error, Error::TryAgain(TryAgain::NoAnswer));
    assert!(error.to_string().contains("may have removed"), "{error}");
    assert!(!world.nodes[2].is_atomic_drained(), "it may not leave yet");
    heal(&mut world);
    assert_eq!(world.elements(1, "jobs"), ["a"]);
    world.settle_and_prune();
    world.assert_no_open_calls();
}

#[test]
fn a_command_that_both_sides_of_a_partition_execute_succeeds_once() {
    let lock = |holder| AtomicCommand::SetNx {
        key: key("lock"),
        value: key(holder),
        seconds: None,
    };
    let locks = (
        [lock("old"), lock("new")],
        [false, true].map(|it| Ok(AtomicReply::Flag(it))),
    );
    let refusal = Error::TryAgain(TryAgain::NoMajority {
        up: 1,
        known: 3,
        absent: vec!["n1".into(), "n2".into()],
    });
    let pops = ([pop("jobs"), pop("jobs")], [Err(refusal), Ok(value("a"))]);
    for ([old, new], replies) in [locks, pops] {
        let mut world = cluster(3);
        world.push(0, "jobs", &["a"]);
        world.flush();
        world.advance_clock(0, 50_000);
        let lost = world.call(0, old);
        partition(&mut world, &[0], &[1, 2]);
        let won = world.call(1, new);
        world.flush();
        heal(&mut world);
        assert_eq!([lost, won].map(|mut it| it.outcome().unwrap()), replies);
        assert_ne!(world.get_on_all("lock").as_deref(), Some("old"));
    }
}

#[test]
fn a_caller_that_becomes_the_leader_gets_the_reply_from_its_log() {
    let mut world = cluster(3);
    world.push(0, "jobs", &["a", "b"]);
    world.flush();
    let mut call = world.call(2, pop("jobs"));
    world.send_to(2, 0);
    world.send_to(0, 2);
    world.mark_down(0);
    world.flush();
    assert!(world.nodes[2].is_leader());
    assert_eq!(call.outcome(), Some(Ok(value("a"))));
    assert_eq!(world.elements(1, "jobs"), ["b"]);
}

#[test]
fn a_new_cluster_names_the_voter_that_it_waits_for_and_does_not_block_its_start() {
    let names = [0, 1, 2].map(|node| member(node, 1).node);
    let limits = Limits {
        voters: names.clone().into(),
        cluster_size: 3,
        is_primary_candidate: true,
        ..limits()
    };
    let mut world = World::with_limits(2, &limits);
    world.run_rounds(40);
    let node = &mut world.nodes[0];
    assert!(node.health(true, false).is_ready());
    let voters = node.voters().unwrap();
    assert_eq!(
        names.each_ref().map(|it| voters.role_of(it).unwrap()),
        ["not-voting", "not-voting", "voter"]
    );
    assert!(has_event(node, |event| {
        matches!(event, StateEvent::Majority(Some(it)) if it.is_new && it.absent == names[2..])
    }));
}

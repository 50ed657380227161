//! Known pitfalls of CRDT replication.
//!
//! 1. A removal that arrives before its addition.
//! 2. Snapshot entries that the snapshot's vector does not cover, because of concurrent writes.
//! 3. Resurrected counters.
//! 4. Expiry decided by each node independently.
//! 5. Nodes that declare a peer Gone at different times.
//! 6. Dead origins in the version vector.
//! 7. A message that overtakes a subscription.
//! 8. An atomic reply that overtakes its write: tested with the atomic commands.
//! 9. A reused incarnation: tested in the cluster crate's `id` and `tests/membership.rs`.

use headcount_cluster::GoneReason;

use crate::format::dot::Owner;
use crate::protocol::StateEvent;
use crate::protocol::tests::world::{World, member};
use crate::types::limits::Limits;

/// First in, first out per origin is not enough.
#[test]
fn a_removal_that_overtakes_the_addition_it_saw_waits_for_it() {
    let mut world = World::new(3);
    world.cut(0, 2);
    world.sadd(0, "lobby", "alice");
    world.flush();
    assert_eq!(world.srem(1, "lobby", "alice"), 1);
    world.flush();
    // Node 2 has the removal and not the addition.
    assert!(world.smembers(2, "lobby").is_empty());
    world.link(0, 2);
    world.settle();
    assert!(world.smembers_on_all("lobby").is_empty());
    world.assert_converged();
}

#[test]
fn an_addition_wins_over_a_removal_that_had_not_seen_it() {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "alice");
    world.settle();
    world.srem(0, "lobby", "alice");
    assert_eq!(
        world.sadd(1, "lobby", "alice"),
        0,
        "the member exists, but is written again"
    );
    world.settle();
    assert_eq!(world.smembers_on_all("lobby"), ["alice"]);
}

#[test]
fn a_delete_erases_the_increments_it_saw_and_the_unseen_one_survives_alone() {
    let mut world = World::new(2);
    world.incrby(0, "games", 5);
    world.settle();
    world.del(1, "games");
    world.incrby(0, "games", 1);
    world.settle();
    assert_eq!(world.get_on_all("games").as_deref(), Some("1"));
    world.assert_converged();
}

#[test]
fn two_deletes_that_saw_the_same_increments_erase_them_once() {
    let mut world = World::new(3);
    world.incrby(0, "games", 5);
    world.settle();
    world.del(1, "games");
    world.del(2, "games");
    world.incrby(0, "games", 1);
    world.settle();
    assert_eq!(world.get_on_all("games").as_deref(), Some("1"));
    assert_eq!(world.incrby(2, "games", 1), 2);
    world.settle();
    assert_eq!(world.get_on_all("games").as_deref(), Some("2"));
}

/// A subscription that is made right after a node is ready must be known to all.
#[test]
fn a_joiner_is_ready_once_it_has_met_all_known_nodes_or_timed_out() {
    let mut world = World::new(2);
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
    world.flush();
    assert_eq!(
        world.nodes[joiner].ready(),
        None,
        "it has not met node 1 yet"
    );
    world.introduce(joiner, 1);
    world.flush();
    assert!(world.nodes[joiner].ready().is_some());

    let second_joiner = world.add_with_peers(member(3, 1), Limits::default(), &[0]);
    world.flush();
    assert_eq!(world.nodes[second_joiner].ready(), None);
    world.run_rounds(25);
    assert!(
        world.nodes[second_joiner].ready().is_some(),
        "an unreachable node does not block it forever"
    );
}

/// The snapshot of a node that deleted part of a contribution has no entry for it.
#[test]
fn a_partly_deleted_counter_is_not_resurrected_by_a_snapshot() {
    let limits = Limits {
        oplog_bytes: 0,
        ..Limits::default()
    };
    let mut world = World::with_limits(3, &limits);
    world.incrby(0, "games", 5);
    world.settle();
    world.cut(0, 1);
    world.cut(2, 1);
    world.incrby(0, "games", 1); // node 1 does not receive this
    world.del(1, "games");
    world.flush();
    world.link(0, 1);
    world.link(2, 1);
    world.settle();
    assert_eq!(world.get_on_all("games").as_deref(), Some("1"));
    world.assert_converged();
}

#[test]
fn a_set_and_an_unseen_increment_add_up() {
    let mut world = World::new(2);
    world.set(0, "n", "41");
    world.incrby(1, "n", 1);
    world.settle();
    assert_eq!(world.get_on_all("n").as_deref(), Some("42"));
    world.assert_converged();
}

#[test]
fn a_write_that_the_expiry_has_not_seen_expires_too() {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "alice");
    world.nodes[0]
        .replica
        .expire(b"lobby", 1, world.now)
        .unwrap();
    world.flush();
    world.mark_down(1);
    world.sadd(1, "lobby", "bob");
    world.advance(1_500);
    world.work();
    assert!(world.smembers(0, "lobby").is_empty());
    assert!(
        world.smembers(1, "lobby").is_empty(),
        "hidden by its own clock"
    );
    world.introduce(0, 1);
    world.settle();
    assert_eq!(world.smembers_on_all("lobby"), [""; 0]);
}

#[test]
fn a_key_is_removed_by_the_leader_when_the_origin_of_its_deadline_is_gone() {
    let mut world = World::new(3);
    world.nodes[0]
        .replica
        .set(Owner::SHARED, b"k", b"v", Some(5), world.now)
        .unwrap();
    world.flush();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.mark_gone_at(2, 0);
    world.advance(6_000);
    world.flush();
    assert_eq!(
        (world.nodes[1].stats().rows, world.nodes[2].stats().rows),
        (0, 0)
    );
}

/// A snapshot from a node that has not declared the owner Gone yet still has its entries.
#[test]
fn entries_of_a_gone_owner_are_not_resurrected_by_a_snapshot() {
    let limits = Limits {
        oplog_bytes: 0,
        ..Limits::default()
    };
    let mut world = World::with_limits(3, &limits);
    world.sadd_as(Owner::NODE, 0, "lobby", "alice");
    world.sadd(0, "lobby", "bob");
    world.flush();
    world.cut(1, 2);
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.work();
    world.sadd(2, "lobby", "carol");
    assert_eq!(world.smembers(2, "lobby"), ["bob", "carol"], "hidden here");
    assert_eq!(world.smembers(1, "lobby"), ["bob"], "dropped there");
    world.link(1, 2);
    (0..8).for_each(|_| {
        world.gossip(1);
        world.gossip(2);
        world.flush();
    });
    assert_eq!(world.smembers(1, "lobby"), ["bob", "carol"]);
    assert_eq!(
        world.nodes[1].digest(),
        world.nodes[2].digest(),
        "what one declared Gone, the other drops too"
    );
}

/// A third node's report that the leaver is Gone must not close the link before the leave is
/// confirmed.
#[test]
fn a_third_nodes_report_does_not_disconnect_a_leaver_before_its_last_writes() {
    let mut world = World::new(3);
    world.sadd(2, "lobby", "last words");
    let leaver = world.members[2].clone();
    let now = world.now;
    world.nodes[1].handle_member_gone(&leaver, GoneReason::Left, now);
    world.transmit(1, usize::MAX);
    while world.deliver(1, 0, false) {}
    assert!(world.nodes[0].linked_peers().contains(&leaver.origin()));
    world.transmit(2, usize::MAX);
    while world.deliver(2, 0, false) {}
    assert_eq!(world.smembers(0, "lobby"), ["last words"]);
    world.cut(0, 2);
    let reported = std::iter::from_fn(|| world.nodes[0].poll_event()).collect::<Vec<_>>();
    assert!(
        reported.contains(&StateEvent::DeclareGone(leaver.origin(), GoneReason::Left)),
        "{reported:?}"
    );
}

/// A joiner learns that a member which it has not met is Gone. If it later linked with that member,
/// it would send a snapshot without the member's ephemeral entries, and the running owner would
/// lose them.
#[test]
fn a_joiner_declares_a_member_gone_that_its_peer_reports_as_gone() {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "bob");
    world.flush();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    let owner = world.origin(0);
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[1]);
    world.flush();
    let reported = std::iter::from_fn(|| world.nodes[joiner].poll_event()).collect::<Vec<_>>();
    let declare_gone = StateEvent::DeclareGone(owner, GoneReason::GraceOver);
    assert_eq!(
        reported
            .iter()
            .filter(|event| **event == declare_gone)
            .count(),
        1,
        "{reported:?}"
    );
}

/// The owner times out on the joiner while a snapshot with its entries is in flight.
#[test]
fn snapshot_entries_of_an_owner_that_timed_out_meanwhile_are_skipped() {
    let mut world = World::new(2);
    world.sadd_as(Owner::NODE, 0, "lobby", "alice");
    world.nodes[0]
        .replica
        .hset(Owner::NODE, b"at", &[b"alice", b"7"], world.now)
        .unwrap();
    world.nodes[0]
        .replica
        .incrby(Owner::NODE, b"online", 3, world.now)
        .unwrap();
    world.sadd(0, "lobby", "bob");
    world.settle_and_prune();
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[1]);
    while world.nodes[1].stats().snapshots_served == 0 {
        world.transmit(1, usize::MAX);
        world.transmit(joiner, usize::MAX);
        while world.deliver(1, joiner, false) || world.deliver(joiner, 1, false) {}
    }
    world.mark_gone_at(joiner, 0);
    world.flush();
    assert_eq!(world.nodes[joiner].stats().snapshots_loaded, 1);
    assert_eq!(
        world.nodes[joiner].stats().rows,
        1,
        "only the shared member remains"
    );
    world.check_invariants();
}

#[test]
fn the_deleted_part_of_a_contribution_is_not_rewritten_after_reincarnation() {
    let mut world = World::new(2);
    world.nodes[0]
        .replica
        .incrby(Owner::NODE, b"online", 3, world.now)
        .unwrap();
    world.settle();
    world.del(1, "online");
    world.nodes[0]
        .replica
        .incrby(Owner::NODE, b"online", 2, world.now)
        .unwrap();
    world.settle();
    assert_eq!(world.get_on_all("online").as_deref(), Some("2"));
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.work();
    world.members[0] = member(0, 2);
    let (me, now) = (world.members[0].clone(), world.now);
    world.nodes[0].handle_reincarnated(&me, now);
    world.introduce(0, 1);
    world.settle();
    assert_eq!(world.get_on_all("online").as_deref(), Some("2"));
    world.assert_converged();
}

#[test]
fn owned_entries_are_hidden_when_down_shown_when_up_and_dropped_when_gone() {
    let mut world = World::new(2);
    world.sadd_as(Owner::NODE, 0, "lobby", "alice");
    world.sadd(0, "lobby", "bob");
    world.flush();
    assert_eq!(world.smembers_on_all("lobby"), ["alice", "bob"]);
    world.mark_down(0);
    assert_eq!(world.smembers(1, "lobby"), ["bob"]);
    assert_eq!(world.nodes[1].scard(b"lobby", world.now).unwrap(), 1);
    world.introduce(0, 1);
    world.settle();
    assert_eq!(world.smembers(1, "lobby"), ["alice", "bob"]);
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.work();
    assert_eq!(world.smembers(1, "lobby"), ["bob"]);
    assert_eq!(world.nodes[1].stats().rows, 1);
}

#[test]
fn a_node_that_timed_out_rewrites_its_owned_entries_and_loses_no_write() {
    let mut world = World::new(2);
    world.sadd_as(Owner::NODE, 0, "lobby", "alice");
    world.nodes[0]
        .replica
        .hset(Owner::NODE, b"at", &[b"alice", b"7"], world.now)
        .unwrap();
    world.nodes[0]
        .replica
        .incrby(Owner::NODE, b"online", 3, world.now)
        .unwrap();
    world.flush();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.work();
    world.set(0, "score", "12"); // shared, written while it was cut off
    world.members[0] = member(0, 2);
    let (me, now) = (world.members[0].clone(), world.now);
    world.nodes[0].handle_reincarnated(&me, now);
    world.introduce(0, 1);
    world.settle();
    assert_eq!(world.smembers_on_all("lobby"), ["alice"]);
    assert_eq!(world.get_on_all("online").as_deref(), Some("3"));
    assert_eq!(world.get_on_all("score").as_deref(), Some("12"));
    assert_eq!(
        world.nodes[1]
            .hget(b"at", b"alice", now)
            .unwrap()
            .as_deref(),
        Some(&b"7"[..])
    );
    world.assert_converged();
    world.check_invariants();
}

/// Subscribe, then request: the reply finds its subscriber, because subscriptions and messages are
/// sent in order.
#[test]
fn a_message_never_overtakes_the_interest_of_its_publisher() {
    let mut world = World::new(2);
    let mailbox = world.subscribe(0, "reply");
    let requests = world.subscribe(1, "ask");
    world.flush();
    let late = world.subscribe(0, "late");
    world.nodes[0].publish(b"ask", b"?").unwrap();
    world.transmit(0, usize::MAX);
    while world.deliver(0, 1, false) {
        if next_payload(&requests).is_some() {
            assert_eq!(
                world.nodes[1].publish(b"late", b"!").unwrap(),
                1,
                "the reply has a subscriber"
            );
        }
    }
    world.flush();
    assert!(next_payload(&late).is_some());
    assert!(next_payload(&mailbox).is_none());
}

#[test]
fn what_was_written_before_a_message_is_there_when_it_arrives() {
    let mut world = World::new(2);
    let mailbox = world.subscribe(1, "changed");
    world.flush();
    for n in 0..100 {
        world.set(0, "n", &n.to_string());
        world.nodes[0]
            .publish(b"changed", n.to_string().as_bytes())
            .unwrap();
        world.set(0, "later", &n.to_string());
    }
    world.transmit(0, usize::MAX);
    let mut received = 0;
    while world.deliver(0, 1, false) {
        while let Some(payload) = next_payload(&mailbox) {
            let written: i32 = world.get(1, "n").unwrap().parse().unwrap();
            let announced: i32 = std::str::from_utf8(&payload).unwrap().parse().unwrap();
            assert!(written >= announced);
            received += 1;
        }
    }
    assert_eq!(received, 100);
}

/// A third node repairs what a dead one sent to only some.
#[test]
fn what_a_dead_node_sent_to_only_one_reaches_the_others() {
    let mut world = World::new(3);
    world.cut(0, 2);
    world.set(0, "k", "v");
    world.flush();
    world.mark_down(0);
    world.settle();
    assert_eq!(world.get(2, "k").as_deref(), Some("v"));
    assert!(world.nodes[1].stats().repaired_ops >= 1);
    assert_eq!(
        world.nodes[1].stats().snapshots_served,
        0,
        "one operation was missing, not all"
    );
}

/// Advertising the writes of dead origins must not make peers request them repeatedly (Phoenix,
/// issue 135).
#[test]
fn traffic_after_a_death_returns_to_its_baseline() {
    let mut world = World::new(3);
    world.fill(0, "lobby", 100);
    world.settle();
    let repaired = |world: &World| {
        world
            .nodes
            .iter()
            .map(|node| node.stats().repaired_bytes)
            .sum::<u64>()
    };
    let snapshots = |world: &World| {
        world
            .nodes
            .iter()
            .map(|node| node.stats().snapshots_served)
            .sum::<u64>()
    };
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.mark_gone_at(2, 0);
    world.settle_and_prune();
    let before = (repaired(&world), snapshots(&world));
    world.settle_and_prune();
    assert_eq!((repaired(&world), snapshots(&world)), before);
    assert_eq!(
        world.nodes[1].stats().oplog_bytes,
        0,
        "acknowledged history is pruned"
    );
}

#[test]
fn a_late_joiner_gets_an_exact_copy_in_chunks() {
    let mut world = World::new(2);
    for n in 0..5_000 {
        world.sadd(0, &format!("set{}", n % 7), &n.to_string());
        world.nodes[1]
            .replica
            .hset(
                Owner::SHARED,
                b"h",
                &[n.to_string().as_bytes(), b"v"],
                world.now,
            )
            .unwrap();
    }
    (0..2_000).step_by(3).for_each(|n| {
        let _ = world.srem(0, &format!("set{}", n % 7), &n.to_string());
    });
    world.settle_and_prune();
    assert_eq!(
        world.nodes[0].stats().oplog_bytes,
        0,
        "so that only a snapshot can help"
    );
    let joiner = world.add(member(2, 1), Limits::default());
    world.settle();
    world.assert_converged();
    assert!(world.nodes[joiner].ready().is_some());
    assert_eq!(world.nodes[joiner].stats().snapshots_loaded, 1);
}

/// The snapshot of the first node that a joiner meets may be older than the log of the next.
#[test]
fn a_joiner_that_meets_the_nodes_one_after_the_other_loads_one_snapshot() {
    let mut world = World::new(2);
    world.fill(1, "lobby", 2_000);
    world.settle_and_prune();
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
    world.flush();
    assert_eq!(world.nodes[joiner].stats().snapshots_loaded, 1);
    // Node 1 writes, and all peers that it knows confirm.
    for n in 0..5 {
        world.sadd(1, "lobby", &format!("late {n}"));
        world.transmit(1, usize::MAX);
        while world.deliver(1, 0, false) {}
        world.transmit(0, usize::MAX);
        while world.deliver(0, 1, false) {}
        world.gossip(1);
    }
    world.introduce(1, joiner);
    world.settle();
    world.assert_converged();
    assert_eq!(world.nodes[joiner].stats().snapshots_loaded, 1);
}

/// The reply to an old pull is obsolete once the snapshot is loaded.
#[test]
fn a_stale_pull_reply_does_not_trigger_another_snapshot() {
    let mut world = World::new(3);
    world.fill(0, "lobby", 2_000);
    world.settle_and_prune();
    let joiner = world.add(member(3, 1), Limits::default());
    (0..4).for_each(|node| world.transmit(node, usize::MAX));
    while world.deliver(0, joiner, false) {}
    world.gossip(joiner);
    while world.deliver(1, joiner, false) {}
    world.transmit(joiner, usize::MAX);
    while world.deliver(joiner, 1, false) {}
    world.transmit(1, usize::MAX); // its reply stays in flight until the load from node 0 is over
    while world.deliver(joiner, 0, false)
        || world.deliver(0, joiner, false)
        || world.deliver(0, joiner, true)
    {
        world.transmit(0, usize::MAX);
        world.transmit(joiner, usize::MAX);
    }
    world.work();
    world.settle();
    world.assert_converged();
    assert_eq!(world.nodes[joiner].stats().snapshots_loaded, 1);
}

/// Covers entries that are read after the vector was recorded, and removed before the receiver
/// merges it.
#[test]
#[ignore = "slow"]
fn a_snapshot_taken_during_concurrent_writes_is_exact() {
    let mut world = World::new(3);
    world.fill(0, "lobby", 3_000);
    world.settle_and_prune();
    let joiner = world.add(member(3, 1), Limits::default());
    for n in 0..3_000 {
        // All nodes keep writing and removing while the chunks arrive one by one.
        world.srem(n % 3, "lobby", &(n * 7 % 3_000).to_string());
        world.sadd(n % 3, "lobby", &format!("new{n}"));
        world.incrby(n % 3, "games", 1);
        for node in 0..4 {
            world.transmit(node, 1);
        }
        for (from, to) in [
            (0, 1),
            (1, 0),
            (0, 2),
            (2, 0),
            (1, 2),
            (2, 1),
            (0, joiner),
            (joiner, 0),
            (1, joiner),
            (joiner, 1),
        ] {
            world.deliver(from, to, n % 5 == 0);
        }
        if n % 11 == 0 {
            let now = world.now;
            world.nodes[joiner].work(now);
        }
    }
    world.settle();
    world.assert_converged();
    world.check_invariants();
    assert_eq!(world.get_on_all("games").as_deref(), Some("3000"));
}

/// A subscriber sees the writes that preceded a message, even if they were waiting for an operation
/// of a third node.
#[test]
fn a_message_waits_for_the_preceding_operation() {
    let mut world = World::new(3);
    let mailbox = world.subscribe(2, "changed");
    world.flush();
    world.cut(0, 2);
    world.sadd(0, "lobby", "alice");
    world.flush();
    world.srem(1, "lobby", "alice");
    world.sadd(1, "lobby", "bob");
    for message in [&b"bob is there"[..], b"still"] {
        world.nodes[1].publish(b"changed", message).unwrap();
    }
    world.flush_one_way(1, 2);
    assert_eq!(
        (next_payload(&mailbox), world.smembers(2, "lobby").len()),
        (None, 0)
    );
    world.link(0, 2);
    world.settle();
    assert_eq!(world.smembers(2, "lobby"), ["bob"]);
    assert_eq!(
        next_payload(&mailbox).as_deref(),
        Some(&b"bob is there"[..])
    );
    assert_eq!(next_payload(&mailbox).as_deref(), Some(&b"still"[..]));
    assert_eq!(world.nodes[2].stats().messages_dropped, 0);
}

/// The log no longer has what the subscriber's node lacks, so no operation is pushed to it until it
/// has loaded a snapshot.
#[test]
fn a_message_waits_for_the_snapshot_that_has_what_was_written_before_it() {
    let mut world = World::with_limits(
        3,
        &Limits {
            oplog_bytes: 0,
            ..Limits::default()
        },
    );
    let mailbox = world.subscribe(1, "changed");
    world.settle();
    world.cut(0, 1);
    world.cut(1, 2);
    world.fill(0, "lobby", 2_000);
    world.gossip(0);
    world.link(0, 1);
    world.link(1, 2);
    let mut received = 0;
    for round in 0..60 {
        world.set(0, "round", &round.to_string());
        world.nodes[0]
            .publish(b"changed", round.to_string().as_bytes())
            .unwrap();
        world.gossip(round % 3);
        for _ in 0..3 {
            (0..3).for_each(|node| world.transmit(node, 1));
            for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 1), (0, 2), (2, 0)] {
                world.deliver(from, to, round % 2 == 0);
            }
            world.work_one_slice();
            while let Some(payload) = next_payload(&mailbox) {
                received += 1;
                let written: usize = std::str::from_utf8(&payload).unwrap().parse().unwrap();
                let found = world
                    .get(1, "round")
                    .map_or(0, |round| round.parse().unwrap());
                assert!(
                    found >= written,
                    "received message {written} but read {found}"
                );
            }
        }
        world.advance(200);
    }
    world.settle();
    while next_payload(&mailbox).is_some() {
        received += 1;
    }
    assert!(received > 30, "{received}");
}

#[test]
fn buffered_messages_are_dropped_and_counted_on_overflow_or_publisher_death() {
    let mut world = World::with_limits(
        3,
        &Limits {
            peer_queue_bytes: 100,
            ..Limits::default()
        },
    );
    let mailbox = world.subscribe(2, "changed");
    world.flush();
    world.cut(0, 2);
    world.sadd(0, "lobby", "alice");
    world.flush();
    world.srem(1, "lobby", "alice");
    for _ in 0..3 {
        world.nodes[1].publish(b"changed", &[b'x'; 40]).unwrap();
        world.flush_one_way(1, 2);
    }
    assert_eq!(
        world.nodes[2].stats().messages_dropped,
        1,
        "the third does not fit"
    );
    world.isolate(1);
    world.mark_gone_at(2, 1);
    assert_eq!(world.nodes[2].stats().messages_dropped, 3);
    let publisher = world.origin(1);
    assert_eq!(
        world.nodes[2]
            .messages_dropped_from_peers()
            .collect::<Vec<_>>(),
        [(publisher, 3)]
    );
    assert_eq!(next_payload(&mailbox), None);
}

fn next_payload(mailbox: &crate::pubsub::Mailbox<crate::pubsub::Event>) -> Option<bytes::Bytes> {
    let waker = futures::task::noop_waker();
    match mailbox.poll_next(&mut std::task::Context::from_waker(&waker)) {
        std::task::Poll::Ready(Some(crate::pubsub::Event::Message { payload, .. })) => {
            Some(payload)
        }
        _ => None,
    }
}

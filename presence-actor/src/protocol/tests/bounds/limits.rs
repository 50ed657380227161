//! Resource limits: each is tested at its bound and just beyond it.
//!
//! Limits on command arguments are tested in [`crate::protocol::tests::data::commands`], and limits on calls with the
//! atomic commands.

use std::task::{Context, Poll};
use std::time::Duration;

use headcount_cluster::WallMs;

use crate::format::atomic::{AtomicCommand, AtomicReply, Rejection};
use crate::format::dot::Owner;
use crate::format::element::End;
use crate::format::subscription_kind::SubscriptionKind;
use crate::format::wire;
use crate::format::wire::Frame;
use crate::protocol::peers::Peer;
use crate::protocol::tests::world::{World, member};
use crate::protocol::{State, StateEvent};
use crate::pubsub::Event;
use crate::pubsub::Reader;
use crate::types::error::{Error, TryAgain};
use crate::types::limits::{
    Limits, MAX_OBSERVED_BYTES, MAX_OBSERVED_COUNTS, MAX_PARKED_COMMANDS, MAX_POSITION,
    MAX_QUEUED_FRAMES, MAX_SEQUENCE,
};

const SHARED: Owner = Owner::SHARED;
const NOW: WallMs = WallMs(1_000_000);

#[test]
fn over_the_memory_limit_only_commands_that_add_data_are_rejected() {
    let mut node = State::local(Limits::default(), 0);
    node.replica
        .set(SHARED, b"k", &[b'x'; 1000], None, NOW)
        .unwrap();
    node.replica.sadd(SHARED, b"s", &[b"a"], NOW).unwrap();
    node.replica
        .push(SHARED, End::Left, b"l", &[b"a"], NOW)
        .unwrap();
    let used = node.stats().memory_bytes;
    node.replica.limits.max_memory_bytes = used;
    assert!(
        node.replica.sadd(SHARED, b"s", &[b"b"], NOW).is_ok(),
        "at the cap"
    );
    let used = node.stats().memory_bytes;
    node.replica.limits.max_memory_bytes = used - 1;
    let refused = Err(Error::OutOfMemory {
        used,
        limit: used - 1,
    });
    assert_eq!(
        node.replica.set(SHARED, b"k", b"", None, NOW),
        refused,
        "over the limit even a write that would free memory is rejected, as in Redis"
    );
    assert_eq!(
        node.replica.sadd(SHARED, b"s", &[b"c"], NOW).map(drop),
        refused
    );
    assert_eq!(
        node.replica
            .hset(SHARED, b"h", &[b"f", b"v"], NOW)
            .map(drop),
        refused
    );
    assert_eq!(node.replica.incrby(SHARED, b"n", 1, NOW).map(drop), refused);
    assert_eq!(
        node.replica.hincrby(SHARED, b"h", b"n", 1, NOW).map(drop),
        refused
    );
    assert_eq!(
        node.replica
            .push(SHARED, End::Right, b"l", &[b"b"], NOW)
            .map(drop),
        refused
    );
    assert_eq!(
        node.replica.set_nx(b"new", b"v", None, None, NOW).map(drop),
        refused
    );
    assert_eq!(node.stats().memory_bytes, used, "nothing was written");
    assert_eq!(node.scard(b"s", NOW), Ok(2));
    assert_eq!(node.replica.expire(b"s", 100, NOW), Ok(true));
    assert_eq!(
        node.replica
            .pop(End::Left, b"l", None, NOW)
            .unwrap()
            .into_value()
            .as_deref(),
        Some(&b"a"[..])
    );
    assert_eq!(
        node.replica
            .compare_and_set(b"k", Some(&[b'x'; 1000]), None, None, None, NOW),
        Ok(AtomicReply::Flag(true))
    );
    assert!(
        node.replica.set(SHARED, b"k", b"v", None, NOW).is_ok(),
        "there is room again"
    );
    node.replica.del(&[b"k", b"s"], NOW).unwrap();
    assert_eq!(node.stats().memory_bytes, 0, "deleted keys use no memory");
}

#[test]
fn deadlines_counters_and_containers_count_as_memory() {
    let cost = |write: &dyn Fn(&mut State)| {
        let mut node = State::local(Limits::default(), 0);
        write(&mut node);
        node.check_invariants();
        let used = node.stats().memory_bytes;
        node.replica.del(&[b"k"], NOW).unwrap();
        assert_eq!(node.stats().memory_bytes, 0);
        used
    };
    let string = cost(&|node| node.replica.set(SHARED, b"k", b"v", None, NOW).unwrap());
    let expiring = cost(&|node| node.replica.set(SHARED, b"k", b"v", Some(60), NOW).unwrap());
    assert!(expiring >= string + 100, "{expiring}");
    assert!(
        cost(&|node| assert_eq!(node.replica.incrby(SHARED, b"k", 1, NOW), Ok(1))) >= string + 32
    );
    let set = |members: &[&[u8]]| {
        cost(&|node| assert!(node.replica.sadd(SHARED, b"k", members, NOW).is_ok()))
    };
    let member = set(&[b"a", b"b"]) - set(&[b"a"]);
    assert!(set(&[b"a"]) >= string + member + 100);
}

#[test]
fn an_index_counts_towards_the_memory_limit_until_it_is_dropped() {
    let mut node = State::local(
        Limits {
            max_memory_bytes: 1000,
            ..Limits::default()
        },
        0,
    );
    let mut index = node.index_memory();
    index.set(2000);
    index.set(1001);
    assert_eq!(
        node.replica.set(SHARED, b"k", b"v", None, NOW),
        Err(Error::OutOfMemory {
            used: 1001,
            limit: 1000
        })
    );
    drop(index);
    assert_eq!(node.replica.set(SHARED, b"k", b"v", None, NOW), Ok(()));
}

#[test]
fn replicated_writes_are_accepted_and_counted_beyond_the_memory_limit() {
    let limits = Limits {
        max_memory_bytes: 2_000,
        ..Limits::default()
    };
    let mut world = World::with_limits(2, &limits);
    while world.nodes[0]
        .replica
        .sadd(SHARED, b"s", &[&[b'x'; 100]], world.now)
        .is_ok()
    {
        world.incrby(1, "n", 1);
        let now = world.now;
        let n = world.nodes[0].stats().rows.to_string();
        if world.nodes[0]
            .replica
            .sadd(SHARED, b"t", &[n.as_bytes()], now)
            .is_err()
        {
            break;
        }
    }
    world.settle();
    world.assert_converged();
    let [a, b] = [0, 1].map(|node| world.nodes[node].stats().memory_bytes);
    assert_eq!(a, b, "local and replicated entries use the same memory");
    assert!(a > 2_000);
    let now = world.now;
    assert!(matches!(
        world.nodes[1].replica.set(SHARED, b"k", b"v", None, now),
        Err(Error::OutOfMemory { .. })
    ));
}

#[test]
fn a_full_subscriber_queue_drops_messages_and_reports_a_gap() {
    let mut node = State::local(
        Limits {
            subscriber_queue: 3,
            ..Limits::default()
        },
        0,
    );
    let handle_id = node.pubsub.new_handle_id();
    let (_, mailbox, _) = node
        .subscribe(
            SubscriptionKind::Topic,
            b"t",
            handle_id,
            SHARED,
            Reader::Application,
        )
        .unwrap();
    let waker = futures::task::noop_waker();
    for (published, gap) in [(3_u8, None), (4, Some(1))] {
        for n in 0..published {
            node.publish(b"t", &[n]).unwrap();
        }
        let mut received = Vec::new();
        while let Poll::Ready(Some(event)) = mailbox.poll_next(&mut Context::from_waker(&waker)) {
            received.push(event);
        }
        let missed = received.iter().find_map(|event| {
            if let Event::Gap { missed } = event {
                *missed
            } else {
                None
            }
        });
        assert_eq!(
            (missed, received.len()),
            (gap, 3 + usize::from(gap.is_some()))
        );
    }
}

#[test]
fn a_full_peer_queue_drops_and_counts_messages_but_no_operations() {
    let mut world = World::new(2);
    let (handle_id, now) = (world.nodes[1].pubsub.new_handle_id(), world.now);
    world.nodes[1]
        .subscribe(
            SubscriptionKind::Topic,
            b"t",
            handle_id,
            SHARED,
            Reader::Application,
        )
        .unwrap();
    world.flush();
    assert_eq!(world.nodes[0].publish(b"t", &[0; 100]), Ok(1));
    let one = world.nodes[0]
        .peers
        .values()
        .next()
        .unwrap()
        .outbox()
        .message_bytes();
    world.nodes[0].replica.limits.peer_queue_bytes = 2 * one;
    assert_eq!(world.nodes[0].publish(b"t", &[0; 100]), Ok(1), "at the cap");
    assert_eq!(world.nodes[0].publish(b"t", &[0; 100]), Ok(0), "past it");
    assert_eq!(world.nodes[0].stats().messages_dropped, 1);
    world.nodes[0].replica.incrby(SHARED, b"n", 1, now).unwrap();
    world.flush();
    assert_eq!(
        world.get(1, "n").as_deref(),
        Some("1"),
        "operations are never dropped"
    );
}

#[test]
fn operation_logs_stay_within_their_total_size_limit() {
    let mut world = World::with_limits(
        2,
        &Limits {
            oplog_bytes: 200_000,
            ..Limits::default()
        },
    );
    world.cut(0, 1);
    for n in 0..3_000 {
        world.sadd(0, "s", &format!("{n:0100}"));
        if n % 100 == 0 {
            world.gossip(0);
        }
    }
    world.gossip(0);
    let log_bytes = world.nodes[0].stats().oplog_bytes;
    assert!(log_bytes > 0 && log_bytes <= 200_000, "{log_bytes}");
    world.link(0, 1);
    world.settle();
    assert_eq!(
        world.nodes[1].scard(b"s", world.now),
        Ok(3_000),
        "a snapshot replaces the pruned log"
    );
}

#[test]
#[ignore = "slow"]
fn an_oversized_snapshot_is_dropped_and_reported() {
    let run = |snapshot_bytes: usize| {
        let mut world = World::with_limits(
            1,
            &Limits {
                oplog_bytes: 0,
                ..Limits::default()
            },
        );
        world.fill(0, "s", 2_000);
        world.gossip(0);
        world.add(
            member(1, 1),
            Limits {
                snapshot_bytes,
                ..Limits::default()
            },
        );
        for _ in 0..20 {
            world.advance(200);
            (0..2).for_each(|node| world.gossip(node));
            world.flush();
        }
        let events = std::iter::from_fn(|| world.nodes[1].poll_event());
        let reports = events
            .filter(|event| {
                *event
                    == StateEvent::SnapshotTooLarge {
                        limit: snapshot_bytes,
                    }
            })
            .count();
        (world.nodes[1].stats().snapshots_loaded, reports)
    };
    let needed = (0..20)
        .map(|n| 1_usize << n)
        .find(|bytes| run(*bytes).0 > 0)
        .expect("some size is enough");
    assert_eq!(run(needed).1, 0);
    assert_eq!(
        run(needed / 2),
        (0, 1),
        "it is reported once, however often it is tried"
    );
}

#[test]
fn clock_skew_is_reported_only_beyond_the_limit() {
    let reported = |ahead_ms: u64| {
        let mut world = World::with_limits(
            2,
            &Limits {
                max_clock_skew: Duration::from_mins(1),
                ..Limits::default()
            },
        );
        let then = world.now.plus_ms(ahead_ms);
        world.nodes[1]
            .replica
            .incrby(SHARED, b"n", 1, then)
            .unwrap();
        world.flush();
        std::iter::from_fn(|| world.nodes[0].poll_event())
            .any(|event| matches!(event, StateEvent::ClockAhead { .. }))
    };
    assert!(!reported(60_000));
    assert!(reported(60_001));
}

#[test]
fn a_removal_of_too_many_contributions_is_split_into_several_operations() {
    let ops_of_a_delete = |fields: usize, name: usize| {
        let mut world = World::new(2);
        let now = world.now;
        for n in 0..fields {
            world.nodes[0]
                .replica
                .hincrby(SHARED, b"h", format!("{n:0name$}").as_bytes(), 1, now)
                .unwrap();
        }
        world.flush();
        let before = world.nodes[1].stats().local_ops;
        world.del(1, "h");
        world.flush();
        assert_eq!(world.nodes[0].exists(&[b"h"], now), Ok(0));
        world.nodes[1].stats().local_ops - before
    };
    assert_eq!(ops_of_a_delete(MAX_OBSERVED_COUNTS - 1, 5), 1);
    assert!(ops_of_a_delete(MAX_OBSERVED_COUNTS, 5) > 1);
    let long = 4096;
    assert_eq!(ops_of_a_delete(MAX_OBSERVED_BYTES / long - 1, long), 1);
    assert!(ops_of_a_delete(MAX_OBSERVED_BYTES / long, long) > 1);
}

#[test]
fn a_peer_that_reads_nothing_is_overwhelmed_past_the_cap() {
    let mut world = World::new(2);
    let peer = world.origin(1);
    let waiting = world.nodes[0].peers[&peer].outbox().len();
    for _ in waiting..MAX_QUEUED_FRAMES {
        world.nodes[0]
            .peers
            .broadcast(Peer::is_linked, &Frame::LogTruncated { number: 0 });
    }
    assert!(!world.nodes[0].is_peer_overflowing(peer));
    world.nodes[0]
        .peers
        .broadcast(Peer::is_linked, &Frame::LogTruncated { number: 0 });
    assert!(world.nodes[0].is_peer_overflowing(peer));
}

#[test]
#[ignore = "slow"]
fn a_leader_queues_commands_up_to_the_limit_and_then_replies_overloaded() {
    let mut world = World::new(2);
    let (caller, now) = (world.origin(1), world.now);
    let leader = &mut world.nodes[0];
    let request = |number| {
        let command = AtomicCommand::Pop {
            end: End::Left,
            key: b"k"[..].into(),
            wait: None,
        };
        wire::encode(&Frame::AtomicRequest {
            number,
            command,
            after: 0,
            dependencies: Vec::new(),
            observed: Vec::new(),
        })
    };
    // The frames arrive back to back, so the leader has no time to start a round.
    for number in 1..=MAX_PARKED_COMMANDS as u64 + 1 {
        leader
            .handle_frame(caller, &request(number).into(), now)
            .unwrap();
    }
    let mut replies = Vec::new();
    while let Some(frame) = leader.poll_stream(caller) {
        if let Ok(Frame::AtomicReply { number, outcome }) = wire::decode(&mut &frame[..]) {
            replies.push((number, outcome));
        }
    }
    let refused = Err(Rejection::TryAgain(TryAgain::Overloaded));
    assert_eq!(replies, [(MAX_PARKED_COMMANDS as u64 + 1, refused)]);
}

#[test]
fn sequence_numbers_and_positions_are_accepted_up_to_their_limits() {
    for (seq, accepted) in [(MAX_SEQUENCE, true), (MAX_SEQUENCE + 1, false)] {
        let frame = wire::encode(&Frame::Applied { seq });
        assert_eq!(wire::decode(&mut &frame[..]).is_ok(), accepted);
    }
    for (position, accepted) in [
        (MAX_POSITION, true),
        (MAX_POSITION + 1, false),
        (-MAX_POSITION - 1, false),
    ] {
        let op = crate::format::op::Op {
            stamp: headcount_cluster::Hlc::default(),
            result: None,
            action: crate::format::op::Action::Push {
                key: crate::collections::borrowed_bytes::Raw(b"l"),
                position,
                values: crate::collections::borrowed_bytes::RawList(
                    [crate::collections::borrowed_bytes::Raw(b"v")]
                        .into_iter()
                        .collect(),
                ),
                owner: SHARED,
            },
        };
        let bytes = headcount_cluster::primitives::codec::encode(&op);
        assert_eq!(
            wire::decode_op(&mut &bytes[1..]).is_ok(),
            accepted,
            "{position}"
        );
    }
}

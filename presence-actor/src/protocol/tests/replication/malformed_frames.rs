//! Malformed frames: the node does not panic, keeps its invariants, and continues to work.

use std::collections::BTreeSet;

use bytes::Bytes;
use headcount_cluster::primitives::codec;
use headcount_cluster::{GoneReason, Hlc, Origin, WallMs};
use proptest::prelude::*;

use super::snapshots::without_logs;
use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::Raw;
use crate::format::atomic::{AtomicCommand, AtomicReply, Dot};
use crate::format::dot::Owner;
use crate::format::element::{ElementKey, End};
use crate::format::seats::SeatMessage;
use crate::format::subscription_kind::SubscriptionKind;
use crate::format::wire;
use crate::format::wire::{
    EntryDigest, EntrySlot, Frame, KeyDigests, KnownVersions, SnapshotPart, WireContent,
    WireExpiry, WireTag,
};
use crate::protocol::State;
use crate::protocol::replication::snapshot_load::SnapshotLoader;
use crate::protocol::tests::world::{World, member};
use crate::pubsub::Reader;
use crate::types::limits::Limits;

/// Valid frames of every kind: from joiners, snapshot servers and atomic commands.
fn valid_frames() -> Vec<Bytes> {
    let mut frames = recorded_frames();
    let handwritten = rare_frames().into_iter().chain(late_interest_frames());
    frames.extend(handwritten.map(|frame| wire::encode(&frame).into()));
    run_raft(|frame| {
        frames.push(frame.clone());
        frame
    });
    frames
}

/// Runs an election, a change of the voters and some calls, with each frame passed through `edit`.
fn run_raft(mut edit: impl FnMut(Bytes) -> Bytes) -> World {
    let limits = Limits::default();
    let mut world = World::with_limits(2, &limits);
    world.add(member(2, 1), limits);
    let now = world.now;
    for step in 0..24 {
        if step == 12 {
            world.isolate(0);
        }
        let (key, value) = (Blob::from(&b"k"[..]), Blob::from(&b"v"[..]));
        drop(world.nodes[step % 3].call(AtomicCommand::Getset { key, value }, now));
        for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let (origin, to_origin) = (world.origin(from), world.origin(to));
            while let Some(frame) = world.nodes[from].poll_stream(to_origin) {
                let _ = world.nodes[to].handle_frame(origin, &edit(frame), now);
            }
            world.work();
        }
        world.gossip(step % 3);
    }
    world
}

fn late_interest_frames() -> [Frame; 4] {
    let names = vec![(SubscriptionKind::Topic, b"t"[..].into())];
    let ages_ms = vec![None, Some(1)];
    [
        Frame::EarlierPublishes,
        Frame::PublishQuery { names },
        Frame::PublishReport { ages_ms },
        Frame::Position { seq: 7 },
    ]
}

/// Handwritten examples of the frames that are rarely sent.
fn rare_frames() -> Vec<Frame> {
    let (key, since) = (Blob::from(&b"l"[..]), WallMs(1_000_000));
    let command = AtomicCommand::Increment {
        key: key.clone(),
        field: None,
        by: 3,
        seconds: None,
    };
    let vector = vec![(member(0, 1).origin(), 3), (member(1, 1).origin(), 5)];
    let by = Dot {
        origin: member(0, 1).origin(),
        seq: 3,
    };
    let element = ElementKey {
        position: 0,
        stamp: Hlc(1),
        origin: by.origin,
        seq: 2,
        index: 0,
    };
    let slots = [
        EntrySlot::String,
        EntrySlot::Field(key.clone()),
        EntrySlot::Element(element),
    ];
    let entries = slots
        .map(|slot| EntryDigest {
            slot,
            seq: 2,
            owned_by: None,
            hash: 7,
        })
        .into();
    vec![
        Frame::CompareRequest {
            id: 1,
            vector: vec![],
            keys: vec![KeyDigests {
                key: key.clone(),
                entries,
            }],
        },
        Frame::CompareReply {
            id: 1,
            vector: vector.clone(),
            missing: vec![0, 2],
        },
        Frame::Pull {
            number: 1,
            vector: vector.clone(),
        },
        Frame::LogTruncated { number: 1 },
        Frame::SnapshotRefused { id: 1 },
        Frame::Gone {
            gone: vec![(member(7, 1).origin(), 0)],
            reason: GoneReason::Left,
        },
        Frame::AtomicRequestAfter,
        Frame::AtomicRequest {
            number: 1,
            command: command.clone(),
            after: 2,
            dependencies: vector.clone(),
            observed: vector.clone(),
        },
        Frame::AtomicReplyAfter {
            number: 1,
            outcome: Ok(AtomicReply::Nil),
            after: 4,
        },
        Frame::Fetch { first: 1, last: by },
        Frame::AtomicRequest {
            number: 1,
            command,
            after: 2,
            dependencies: Vec::new(),
            observed: Vec::new(),
        },
        Frame::AtomicReply {
            number: 1,
            outcome: Ok(AtomicReply::Number(3)),
        },
        Frame::Confirmed,
        Frame::LeaseExpired,
        Frame::PopsRequest,
        Frame::PopsReply,
        Frame::Vote,
        Frame::Cancel { number: 1 },
        Frame::Wait {
            number: 2,
            keys: vec![key.clone()],
            since,
            after: 2,
            observed: vector,
        },
        Frame::Offer {
            number: 2,
            key: Some(key),
        },
        Frame::CancelWait { number: 2 },
        Frame::LeaseRequest,
        Frame::LeaseRenewal,
        Frame::Probe { verdict: None },
        Frame::OpsUnavailable { origin: Origin(1) },
        Frame::ProbeReply(wire::ProbeReply::default()),
        Frame::Slow(Some(crate::telemetry::health::SlowCause::Network)),
        Frame::Verdict(crate::telemetry::health::SlowCause::Network),
        Frame::LeaseReply,
        Frame::Forget {
            node: member(7, 1).node,
            origins: vec![member(7, 1).origin()],
        },
        Frame::Missed {
            topic: Some(Blob::from(&b"chat"[..])),
            count: 2,
        },
        Frame::MessagePart {
            after: 0,
            is_last: true,
        },
        Frame::Applied { seq: 2 },
        Frame::AckRequest { seq: 2 },
        Frame::LeaveAck,
        Frame::Seats(Box::new(SeatMessage::ReturnQuery { number: 1 })),
        Frame::DiskFull(true),
        Frame::Files(Box::new(file_report())),
        Frame::Received { count: 3 },
        Frame::ReceiptRequest { is_last: true },
        Frame::Restored { at: WallMs(1) },
        Frame::RedisHost {
            host: "a".into(),
            port: 1,
        },
        Frame::RedisRole(wire::RedisRole {
            is_candidate: true,
            address: Some(member(7, 1).addr),
        }),
        Frame::ExpiryCheck { number: 1 },
        Frame::ExpiryReport {
            number: 1,
            report: wire::ExpiryReport {
                time: WallMs(1),
                vector: vec![(member(7, 1).origin(), 2)],
                has_merged_all_files: true,
            },
        },
        Frame::Fragment {
            is_bulk: false,
            is_last: false,
        },
    ]
}

fn file_report() -> wire::FileReport {
    wire::FileReport {
        has_own_file: true,
        unmerged: ["a".parse().unwrap()].into(),
        merged: ["b".parse().unwrap()].into(),
        retired_voters: ["b".parse().unwrap()].into(),
    }
}

/// The number of a frame's kind on the wire.
fn kind(frame: &Frame) -> usize {
    match frame {
        Frame::Hello { .. } => 0,
        Frame::Vector { .. } => 1,
        Frame::Pull { .. } => 2,
        Frame::LogTruncated { .. } => 3,
        Frame::Ops { .. } => 4,
        Frame::Applied { .. } => 5,
        Frame::Interest { .. } => 6,
        Frame::InterestApplied { .. } => 7,
        Frame::Messages { .. } => 8,
        Frame::Gone { .. } => 9,
        Frame::SnapshotRequest { .. } => 10,
        Frame::SnapshotRefused { .. } => 11,
        Frame::Snapshot { .. } => 12,
        Frame::AtomicRequest { .. } => 13,
        Frame::AtomicReply { .. } => 14,
        Frame::Confirmed => 15,
        Frame::Cancel { .. } => 16,
        Frame::Wait { .. } => 17,
        Frame::Offer { .. } => 18,
        Frame::CancelWait { .. } => 19,
        Frame::LeaseRequest => 20,
        Frame::LeaseReply => 21,
        Frame::LeaseExpired => 22,
        Frame::PopsRequest => 23,
        Frame::PopsReply => 24,
        Frame::Vote => 25,
        Frame::Forget { .. } => 26,
        Frame::Missed { .. } => 27,
        Frame::MessagePart { .. } => 28,
        Frame::AckRequest { .. } => 29,
        Frame::AtomicRequestAfter => 30,
        Frame::AtomicReplyAfter { .. } => 31,
        Frame::Fetch { .. } => 32,
        Frame::CompareRequest { .. } => 33,
        Frame::CompareReply { .. } => 34,
        Frame::RedisRole(_) => 35,
        Frame::Restored { .. } => 39,
        Frame::RedisHost { .. } => 40,
        Frame::ExpiryCheck { .. } => 36,
        Frame::ExpiryReport { .. } => 37,
        Frame::Fragment { .. } => 38,
        Frame::Status(_) => 41,
        Frame::Raft { .. } => 42,
        Frame::LeaveAck => 43,
        Frame::DiskFull(_) => 44,
        Frame::Received { .. } => 45,
        Frame::ReceiptRequest { .. } => 46,
        Frame::LeaseRenewal => 47,
        Frame::Probe { .. } => 48,
        Frame::ProbeReply(_) => 49,
        Frame::Slow(_) => 50,
        Frame::OpsUnavailable { .. } => 51,
        Frame::EarlierPublishes => 52,
        Frame::PublishQuery { .. } => 53,
        Frame::PublishReport { .. } => 54,
        Frame::Position { .. } => 55,
        Frame::Verdict(_) => 56,
        Frame::Files(_) => 57,
        Frame::Seats(_) => 58,
    }
}

/// A frame kind without a valid example would never be mutated.
#[test]
fn every_frame_kind_has_a_valid_example() {
    let frames = valid_frames();
    let kinds: BTreeSet<usize> = frames
        .iter()
        .map(|frame| kind(&wire::decode(&mut &frame[..]).unwrap()))
        .collect();
    assert_eq!(kinds, (0..=58).collect());
}

/// All frames exchanged while two nodes without logs write and a third joins.
fn recorded_frames() -> Vec<Bytes> {
    let mut world = World::with_limits(
        2,
        &Limits {
            oplog_bytes: 0,
            ..Limits::default()
        },
    );
    let now = world.now;
    let handle_id = world.nodes[0].pubsub.new_handle_id();
    for node in &mut world.nodes {
        node.replica
            .sadd(Owner::NODE, b"s", &[b"a", b"b"], now)
            .unwrap();
        node.replica
            .hset(Owner::SHARED, b"h", &[b"f", b"1"], now)
            .unwrap();
        node.replica
            .hincrby(Owner::SHARED, b"h", b"n", 5, now)
            .unwrap();
        node.replica.incrby(Owner::SHARED, b"c", 7, now).unwrap();
        node.replica
            .set(Owner::SHARED, b"t", b"v", Some(100), now)
            .unwrap();
        node.replica.expire(b"h", 50, now).unwrap();
        node.replica
            .push(Owner::SHARED, End::Left, b"l", &[b"a", b"b"], now)
            .unwrap();
    }
    // The interest has to be known before the message is published, or no peer is sent it.
    world.nodes[0]
        .subscribe(
            SubscriptionKind::Topic,
            b"chat",
            handle_id,
            Owner::SHARED,
            Reader::Application,
        )
        .unwrap();
    world.settle();
    world.nodes[0].replica.del(&[b"c"], now).unwrap();
    world.nodes[1].replica.srem(b"s", &[b"a"], now).unwrap();
    world.nodes[1]
        .replica
        .pop(End::Right, b"l", None, now)
        .unwrap();
    world.nodes[1].publish(b"chat", b"hello").unwrap();
    let (joiner, server) = (world.add(member(2, 1), Limits::default()), world.origin(0));
    world.nodes[joiner].request_snapshot(server);
    let mut frames = Vec::new();
    for _ in 0..6 {
        for from in 0..3 {
            for to in (0..3).filter(|to| *to != from) {
                let (origin, to_origin) = (world.origin(from), world.origin(to));
                while let Some(frame) = world.nodes[from]
                    .poll_stream(to_origin)
                    .or_else(|| world.nodes[from].poll_bulk(to_origin))
                {
                    world.nodes[to].handle_frame(origin, &frame, now).unwrap();
                    frames.push(frame);
                }
            }
            world.gossip(from);
        }
        world.work();
    }
    frames
}

/// The chunks of a snapshot with entries of all types.
fn snapshot_frames() -> Vec<Bytes> {
    let is_snapshot =
        |frame: &Bytes| matches!(wire::decode(&mut &frame[..]), Ok(Frame::Snapshot { .. }));
    recorded_frames().into_iter().filter(is_snapshot).collect()
}

/// A node with some data and a link to the peer that sends.
fn receiver() -> State {
    let mut world = World::new(2);
    world.sadd(0, "s", "a");
    world.incrby(1, "c", 3);
    world.settle();
    world.nodes.swap_remove(0)
}

/// Makes a node request the snapshot to which `frame` belongs.
fn expect_snapshot(node: &mut State, from: Origin, frame: &[u8]) {
    let id = if let Ok(Frame::Snapshot { id, .. }) = wire::decode(&mut &frame[..]) {
        id
    } else {
        1
    };
    node.snapshot_loader = SnapshotLoader::with_last_id(id.saturating_sub(1));
    node.request_snapshot(from);
}

/// Encoded numbers that overflow unchecked arithmetic.
fn extreme_number() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        Just(vec![253, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]),
        Just(vec![253, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]),
        Just(vec![252, 0xff, 0xff, 0xff, 0xff]),
        Just(vec![0]),
        proptest::collection::vec(any::<u8>(), 1..4),
    ]
}

proptest! {
    #[test]
    fn mutated_frames_break_no_invariant(
        edits in proptest::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 0_usize..4, extreme_number()), 1..12),
    ) {
        let frames = valid_frames();
        let mut node = receiver();
        let (from, now) = (member(1, 1).origin(), WallMs(2_000_000));
        for (frame_index, position, removed, inserted) in edits {
            let mut bytes = frame_index.get(&frames).to_vec();
            let at = position.index(bytes.len());
            let end = (at + removed).min(bytes.len());
            bytes.splice(at..end, inserted);
            let _ = node.handle_frame(from, &bytes.into(), now);
            while node.work(now) {}
            node.handle_gossip(now);
            while node.poll_stream(from).is_some() || node.poll_bulk(from).is_some() {}
            node.handle_time(now);
            let _ = (node.digest(), node.stats());
            while node.poll_event().is_some() {}
            node.replica.incrby(Owner::SHARED, b"mine", 1, now).unwrap();
        }
        node.check_invariants();
    }

    #[test]
    fn mutated_raft_messages_cause_no_panic(
        edits in proptest::collection::btree_map(0_usize..150, (any::<prop::sample::Index>(), 0_u8..8), 1..20),
    ) {
        let mut count = 0;
        let world = run_raft(|frame| {
            count += 1;
            let is_raft = matches!(wire::decode(&mut &frame[..]), Ok(Frame::Raft { .. } | Frame::Status(_)));
            let mut bytes = frame.to_vec();
            if let Some((position, byte)) = edits.get(&count).filter(|_| is_raft) {
                bytes[position.index(frame.len())] = *byte;
            }
            bytes.into()
        });
        world.nodes.iter().for_each(|node| drop(node.stats()));
    }

    #[test]
    fn mutated_snapshots_break_no_invariant(
        edits in proptest::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 0_usize..4, extreme_number()), 1..10),
    ) {
        let frames = snapshot_frames();
        let mut node = receiver();
        let (from, now) = (member(1, 1).origin(), WallMs(2_000_000));
        for (frame_index, position, removed, inserted) in edits {
            let mut bytes = frame_index.get(&frames).to_vec();
            let at = position.index(bytes.len());
            let end = (at + removed).min(bytes.len());
            bytes.splice(at..end, inserted);
            expect_snapshot(&mut node, from, &bytes);
            let _ = node.handle_frame(from, &bytes.into(), now);
            // End the snapshot, so that the part that was decoded is merged.
            let last = Some(KnownVersions { vector: vec![(from, 3)], ..KnownVersions::default() });
            let id = node.snapshot_loader.last_id();
            let _ = node.handle_frame(from, &wire::encode(&Frame::Snapshot { id, parts: 0, last }).into(), now);
            while node.work(now) {}
            node.check_invariants();
        }
        for key in [&b"s"[..], b"h", b"c", b"t", b"l"] {
            let _ = node.replica.del(&[key], now);
            node.check_invariants();
        }
    }

    #[test]
    fn random_bytes_do_no_harm(frames in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..64), 1..40)) {
        let mut node = receiver();
        let (from, now) = (member(1, 1).origin(), WallMs(2_000_000));
        for mut frame in frames {
            if let Some(first) = frame.first_mut() {
                *first = 1; // the codec's version, so that the rest is decoded
            }
            let _ = node.handle_frame(from, &frame.into(), now);
            while node.work(now) {}
        }
        node.check_invariants();
    }
}

#[test]
fn timestamps_from_a_clock_minutes_ahead_are_stored_but_not_adopted() {
    let mut world = World::new(2);
    let ahead = world.now.plus_ms(300_000);
    world.nodes[1]
        .replica
        .set(Owner::SHARED, b"k", b"from the future", None, ahead)
        .unwrap();
    world.flush();
    let reported = std::iter::from_fn(|| world.nodes[0].poll_event()).collect::<Vec<_>>();
    let peer = world.origin(1);
    assert!(
        reported.iter().any(
            |event| matches!(event, crate::protocol::StateEvent::ClockAhead { peer: reported, .. } if *reported == peer)
        ),
        "{reported:?}"
    );
    assert_eq!(world.get_on_all("k").as_deref(), Some("from the future"));
    world.set(0, "k", "seen and replaced");
    world.flush();
    assert_eq!(
        world.get_on_all("k").as_deref(),
        Some("seen and replaced"),
        "an observed value is overwritten, whatever its timestamp"
    );
    for write in 0..10 {
        world.nodes[1]
            .replica
            .incrby(Owner::SHARED, b"n", write, ahead)
            .unwrap();
        world.flush();
    }
    let reported_again = std::iter::from_fn(|| world.nodes[0].poll_event())
        .any(|event| matches!(event, crate::protocol::StateEvent::ClockAhead { .. }));
    assert!(!reported_again, "the skew is reported only once");
}

/// Expiry uses the wall clock. If it used HLC timestamps, one fast clock would expire keys early on
/// every node.
#[test]
fn a_fast_clock_on_a_peer_does_not_expire_keys_early() {
    for skew_ms in [40_000, 300_000] {
        let mut world = World::new(3);
        let now = world.now;
        world.nodes[0]
            .replica
            .set(Owner::SHARED, b"w", b"v", Some(30), now)
            .unwrap();
        world.flush();
        world.nodes[2]
            .replica
            .set(Owner::SHARED, b"k", b"v", None, now.plus_ms(skew_ms))
            .unwrap();
        world.nodes[2].handle_time(now);
        world.flush();
        for node in &mut world.nodes[..2] {
            assert_eq!(node.ttl(b"w", now).unwrap().as_seconds(), 30);
            node.replica
                .set(Owner::SHARED, b"m", b"v", Some(5), now)
                .unwrap();
            assert_eq!(node.ttl(b"m", now).unwrap().as_seconds(), 5);
        }
        world.advance(29_000);
        world.flush();
        assert_eq!(world.get(0, "w").as_deref(), Some("v"));
        assert_eq!(world.get(1, "w").as_deref(), Some("v"));
        world.advance(2_000);
        assert_eq!(world.get(1, "w"), None);
    }
}

#[test]
fn a_vector_with_the_maximum_sequence_number_does_not_panic() {
    let hello = |origin: Origin| {
        let known = KnownVersions {
            vector: vec![(origin, u64::MAX)],
            ..KnownVersions::default()
        };
        Frame::Hello {
            known,
            ready: true,
            gone: vec![],
            up: vec![],
            absent: vec![],
            lost: vec![],
        }
    };
    for frame in [
        hello(Origin(7)),
        Frame::Pull {
            number: 1,
            vector: vec![(member(0, 1).origin(), u64::MAX)],
        },
        hello(member(0, 1).origin()),
    ] {
        let mut world = World::new(2);
        world.set(0, "k", "v");
        let (from, now) = (world.origin(1), world.now);
        let _ = world.nodes[0].handle_frame(from, &wire::encode(&frame).into(), now);
        world.gossip(0);
    }
}

#[test]
fn unknown_gone_origins_are_neither_stored_nor_relayed() {
    let mut world = World::new(2);
    let (from, now) = (world.origin(1), world.now);
    let gone = (1_000..51_000).map(|origin| (Origin(origin), 0)).collect();
    world.nodes[0]
        .handle_frame(
            from,
            &wire::encode(&Frame::Gone {
                gone,
                reason: GoneReason::Left,
            })
            .into(),
            now,
        )
        .unwrap();
    let queued = world.nodes[0]
        .peers
        .values()
        .map(|peer| peer.outbox().len())
        .max()
        .unwrap();
    assert!(queued < 10, "{queued} frames go out for one that came in");
    assert!(world.nodes[0].origins.len() < 10);
}

/// The second element replaces the first, so the first must be removed from the indexes.
#[test]
fn a_duplicate_element_in_a_snapshot_does_not_corrupt_the_indexes() {
    for (first, second) in [
        (Owner::SHARED, Owner::SHARED),
        (Owner::SHARED, Owner::NODE),
        (Owner::NODE, Owner::SHARED),
    ] {
        let mut world = without_logs(2);
        let (from, now) = (world.origin(0), world.now);
        world.nodes[1].request_snapshot(from);
        let id = world.nodes[1].snapshot_loader.last_id();
        let name = ElementKey {
            position: 1,
            stamp: Hlc::default(),
            origin: from,
            seq: 9,
            index: 0,
        };
        let long = [7_u8; 1000];
        let parts = [
            SnapshotPart::Key(Raw(b"l")),
            SnapshotPart::Element(name, first, Raw(b"short")),
            SnapshotPart::Element(name, second, Raw(&long)),
        ];
        let last = Some(KnownVersions {
            vector: vec![(from, 9)],
            ..KnownVersions::default()
        });
        let mut frame = wire::encode(&Frame::Snapshot { id, parts: 3, last });
        for part in &parts {
            codec::append(part, &mut frame);
        }
        world.nodes[1]
            .handle_frame(from, &frame.into(), now)
            .unwrap();
        world.nodes[1].check_invariants();
        while world.nodes[1].work(now) {}
        assert_eq!(world.nodes[1].stats().rows, 1);
        world.nodes[1].check_invariants();
    }
}

/// No operation of this node covers such an entry, so its removal would be written in an endless
/// loop.
#[test]
fn a_snapshot_entry_falsely_attributed_to_this_node_is_ignored() {
    let mut world = without_logs(2);
    let (me, from, now) = (world.origin(1), world.origin(0), world.now);
    world.nodes[1].request_snapshot(from);
    let id = world.nodes[1].snapshot_loader.last_id();
    let tag = WireTag {
        origin: me,
        owner: Owner::SHARED,
        seq: 1 << 40,
        stamp: Hlc::default(),
    };
    let content = WireContent::Value {
        value: Raw(b"v"),
        expiry: WireExpiry::At(WallMs(1)),
    };
    let last = Some(KnownVersions {
        vector: vec![(from, 1)],
        ..KnownVersions::default()
    });
    let mut frame = wire::encode(&Frame::Snapshot { id, parts: 2, last });
    for part in [
        SnapshotPart::Key(Raw(b"k")),
        SnapshotPart::String(tag, content),
    ] {
        codec::append(&part, &mut frame);
    }
    world.nodes[1]
        .handle_frame(from, &frame.into(), now)
        .unwrap();
    let slices = (0..100).take_while(|_| world.nodes[1].work(now)).count();
    assert!(slices < 100, "the work terminates");
    assert_eq!(world.nodes[1].stats().rows, 0);
}

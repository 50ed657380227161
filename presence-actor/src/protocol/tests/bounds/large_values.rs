//! Values and commands that exceed a link's frame size.

use bytes::Bytes;

use crate::format::atomic::AtomicCommand;
use crate::format::dot::Owner;
use crate::format::wire::{self, Frame};
use crate::protocol::atomic::CallStart;
use crate::protocol::tests::replication::snapshots::{run_until_snapshot_starts, without_logs};
use crate::protocol::tests::world::{World, member};
use crate::types::error::Error;
use crate::types::limits::{Limits, MAX_REASSEMBLED_BYTES, PART_BYTES};

fn set(world: &mut World, node: usize, bytes: usize) -> Result<(), Error> {
    let (now, replica) = (world.now, &mut world.nodes[node].replica);
    replica.set(Owner::SHARED, b"k", &vec![7; bytes], None, now)
}

#[test]
#[ignore = "slow"]
fn the_largest_value_travels_in_small_frames_as_an_operation_and_in_a_snapshot() {
    let mut world = World::new(2);
    let largest = Limits::default().max_value_bytes;
    assert!(matches!(
        set(&mut world, 0, largest + 1),
        Err(Error::TooLarge { .. })
    ));
    set(&mut world, 0, largest).unwrap();
    let (from, to) = (world.origin(0), world.origin(1));
    while let Some(frame) = world.nodes[0].poll_stream(to) {
        assert!(frame.len() < 2 * PART_BYTES);
        world.nodes[1]
            .handle_frame(from, &frame, world.now)
            .unwrap();
    }
    world.settle_and_prune();
    let joiner = world.add(member(2, 1), Limits::default());
    world.settle();
    assert_eq!(world.nodes[joiner].stats().snapshots_loaded, 1);
    assert_eq!(world.get_on_all("k").unwrap().len(), largest);
}

#[test]
fn an_atomic_command_can_carry_the_largest_value_in_both_directions() {
    let mut world = World::new(2);
    let largest = Limits::default().max_value_bytes;
    set(&mut world, 0, largest).unwrap();
    world.flush();
    let caller = 1;
    let (key, value) = (b"k"[..].into(), vec![8; largest][..].into());
    let call = world.nodes[caller].call(AtomicCommand::Getset { key, value }, world.now);
    let Ok(CallStart::Pending { mut outcome, .. }) = call else {
        panic!("the call does not wait");
    };
    for _ in 0..5 {
        for node in &mut world.nodes {
            node.drive_atomic(world.now);
        }
        world.flush();
    }
    let previous = outcome.try_recv().unwrap().unwrap().unwrap().reply;
    assert!(previous.into_value().unwrap() == vec![7; largest]);
}

#[test]
fn a_link_that_breaks_between_fragments_loses_nothing() {
    let mut world = World::new(2);
    set(&mut world, 0, 10 * PART_BYTES).unwrap();
    world.transmit(0, 3);
    while world.deliver(0, 1, false) {}
    world.cut(0, 1);
    world.link(0, 1);
    world.settle();
    assert_eq!(world.get_on_all("k").unwrap().len(), 10 * PART_BYTES);
}

#[test]
fn a_node_is_not_flushed_before_it_has_sent_the_last_fragment() {
    let mut world = World::new(2);
    let (to, node) = (world.origin(1), &mut world.nodes[0]);
    node.peers
        .queue(to, |outbox| outbox.send_encoded(vec![7; 10 * PART_BYTES]));
    for _ in 0..10 {
        assert!(!node.is_flushed());
        node.poll_stream(to).unwrap();
    }
    assert!(node.is_flushed());
}

#[test]
fn endless_or_nested_fragments_are_malformed() {
    let fragment = |is_last, bytes: &[u8]| -> Bytes {
        let header = wire::encode(&Frame::Fragment {
            is_bulk: false,
            is_last,
        });
        [&header, bytes].concat().into()
    };
    let mut world = World::new(2);
    let (from, now) = (world.origin(0), world.now);
    let mut send = |frame: &Bytes| world.nodes[1].handle_frame(from, frame, now);
    assert!(send(&fragment(true, &fragment(true, b""))).is_err());
    assert!(send(&fragment(false, &vec![0; MAX_REASSEMBLED_BYTES])).is_ok());
    assert!(send(&fragment(false, b"x")).is_err());
}

#[test]
fn large_writes_between_two_gossip_rounds_keep_the_log_within_twice_its_limit() {
    let limits = Limits {
        oplog_bytes: 1 << 20,
        ..Limits::default()
    };
    let mut world = World::with_limits(2, &limits);
    for _ in 0..50 {
        set(&mut world, 0, 100_000).unwrap();
        assert!(world.nodes[0].stats().oplog_bytes <= 2 * limits.oplog_bytes + 1);
    }
    world.settle();
    world.assert_converged();
}

/// Fields with long names: the removal lists each twice.
#[test]
fn no_operation_outgrows_a_frame() {
    let mut world = World::new(2);
    let now = world.now;
    for n in 0..2_000_u32 {
        let field = [n.to_le_bytes().as_slice(), &[b'f'; 4_000]].concat();
        world.nodes[0]
            .replica
            .hincrby(Owner::SHARED, b"h", &field, 1, now)
            .unwrap();
    }
    world.flush();
    world.del(1, "h");
    let to = world.origin(0);
    while let Some(frame) = world.nodes[1].poll_stream(to) {
        assert!(frame.len() < 4 << 20, "a frame of {} bytes", frame.len());
    }
}

#[test]
#[ignore = "slow"]
fn a_snapshot_chunk_fits_a_frame() {
    let mut world = without_logs(5);
    (0..5).for_each(|node| world.isolate(node));
    let (big, now) = (vec![b'v'; 1 << 20], world.now);
    for node in &mut world.nodes[..5] {
        node.replica
            .set(Owner::SHARED, b"k", &big, None, now)
            .unwrap();
    }
    for a in 0..5 {
        (0..a).for_each(|b| world.link(a, b));
    }
    world.settle();
    let joiner = world.add(member(5, 1), Limits::default());
    (1..5).for_each(|node| world.cut(node, joiner));
    run_until_snapshot_starts(&mut world, joiner);
    let to = world.origin(joiner);
    while let Some(frame) = world.nodes[0].poll_bulk(to) {
        assert!(frame.len() < 4 << 20, "a chunk of {} bytes", frame.len());
    }
}

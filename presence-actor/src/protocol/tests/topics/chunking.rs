//! Chunking of large messages, and their order relative to small ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use crate::format::wire::{self, Frame};
use crate::protocol::tests::replication::convergence::test_config;
use crate::protocol::tests::replication::small_batches::SMALL;
use crate::protocol::tests::world::{World, drain};
use crate::pubsub::Delivery;
use crate::pubsub::Event;
use crate::pubsub::direct::{DirectMessage, SendOutcome};
use crate::types::limits::{Limits, MAX_REASSEMBLED_BYTES};
use crate::types::reserved_keys::REPLY_TOPIC;

fn payloads(events: &[Event]) -> Vec<&Bytes> {
    events
        .iter()
        .filter_map(|event| {
            if let Event::Message { payload, .. } = event {
                Some(payload)
            } else {
                None
            }
        })
        .collect()
}

#[test]
fn small_messages_overtake_a_large_one_only_on_other_topics() {
    let mut world = World::new(2);
    let (maps, chat) = (world.subscribe(1, "maps"), world.subscribe(1, "chat"));
    world.flush();
    let large = vec![7; 3 << 20];
    for (topic, payload) in [("maps", &large[..]), ("maps", b"v2"), ("chat", b"hello")] {
        assert_eq!(world.nodes[0].publish(topic.as_bytes(), payload), Ok(1));
    }
    world.transmit(0, 5);
    while world.deliver(0, 1, false) {}
    assert_eq!(payloads(&drain(&chat)), ["hello"]);
    assert_eq!(drain(&maps), []);
    world.flush();
    assert_eq!(payloads(&drain(&maps)), [&large[..], b"v2"]);
    assert_eq!(world.nodes[0].stats().queued_bytes, 0);
}

#[test]
fn a_large_message_is_not_starved_by_continuous_writes() {
    let mut world = World::new(2);
    let maps = world.subscribe(1, "maps");
    world.flush();
    world.nodes[0].publish(b"maps", &vec![7; 1 << 20]).unwrap();
    let (to, now) = (world.origin(1), world.now);
    for n in 0..100 {
        world.nodes[0]
            .replica
            .set(crate::Owner::SHARED, b"map", &vec![n; 500_000], None, now)
            .unwrap();
        while let Some(frame) = world.nodes[0].poll_stream(to) {
            let from = world.origin(0);
            world.nodes[1].handle_frame(from, &frame, now).unwrap();
        }
    }
    assert_eq!(payloads(&drain(&maps)).len(), 1);
}

#[test]
fn later_writes_and_messages_do_not_wait_for_a_large_message() {
    let mut world = World::new(2);
    let (_maps, chat) = (world.subscribe(1, "maps"), world.subscribe(1, "chat"));
    world.flush();
    world.nodes[0].publish(b"maps", &vec![7; 1 << 20]).unwrap();
    world.sadd(0, "lobby", "alice");
    world.nodes[0].publish(b"chat", b"alice is here").unwrap();
    let (from, to, now) = (world.origin(0), world.origin(1), world.now);
    while let Some(frame) = world.nodes[0].poll_stream(to) {
        world.nodes[1].handle_frame(from, &frame, now).unwrap();
    }
    assert_eq!(world.smembers(1, "lobby"), ["alice"]);
    assert_eq!(payloads(&drain(&chat)), ["alice is here"]);
}

#[test]
fn a_small_reply_does_not_wait_for_a_large_one() {
    let mut world = World::new(2);
    let to = world.origin(1);
    for payload in [&vec![7; 1 << 20][..], b"small"] {
        let reply = DirectMessage::new(REPLY_TOPIC, &[payload]);
        assert!(matches!(
            world.nodes[0].publish_to(to, &reply, Delivery::Transient),
            SendOutcome::Queued(_)
        ));
    }
    world.transmit(0, 1);
    world.deliver(0, 1, false);
    assert_eq!(world.nodes[1].take_arrivals().len(), 1);
}

#[test]
fn a_large_message_comes_after_what_was_written_before_it() {
    let mut world = World::with_batch_sizes(3, &Limits::default(), SMALL);
    let maps = world.subscribe(2, "maps");
    world.flush();
    world.cut(0, 2);
    world.sadd(0, "lobby", "alice");
    world.flush();
    world.srem(1, "lobby", "alice"); // node 2 buffers this until it has node 0's write
    world.nodes[1].publish(b"maps", &[7; 1000]).unwrap();
    world.flush_one_way(1, 2);
    assert_eq!(drain(&maps), []);
    world.link(0, 2);
    world.settle();
    assert!(matches!(
        &drain(&maps)[..],
        [Event::Gap { .. }, Event::Message { .. }] | [Event::Message { .. }, ..]
    ));
}

#[test]
fn a_partly_sent_message_is_sent_again_when_its_link_breaks() {
    let mut world = World::new(2);
    let maps = world.subscribe(1, "maps");
    world.flush();
    world.nodes[0].publish(b"maps", &vec![7; 1 << 20]).unwrap();
    world.transmit(0, 2);
    while world.deliver(0, 1, false) {}
    world.cut(0, 1);
    assert_eq!(world.nodes[0].stats().messages_dropped, 0);
    world.link(0, 1);
    world.settle();
    world.nodes[0].publish(b"maps", &vec![8; 1 << 20]).unwrap();
    world.settle();
    let events = drain(&maps);
    assert_eq!(
        payloads(&events)
            .iter()
            .map(|payload| payload[0])
            .collect::<Vec<_>>(),
        [7, 8]
    );
}

#[test]
fn a_message_that_no_peer_could_reassemble_is_not_sent() {
    let mut world = World::new(2);
    let reply = DirectMessage::new(REPLY_TOPIC, &[&vec![7; MAX_REASSEMBLED_BYTES]]);
    let (to, limit) = (world.origin(1), MAX_REASSEMBLED_BYTES);
    let outcome = world.nodes[0].publish_to(to, &reply, Delivery::Transient);
    assert_eq!(outcome, SendOutcome::TooLong { limit });
}

#[test]
fn the_reassembly_buffer_is_bounded() {
    let mut world = World::new(2);
    let (from, now) = (world.origin(0), world.now);
    let mut part = wire::encode(&Frame::MessagePart {
        after: 0,
        is_last: false,
    });
    part.extend(vec![0; 1 << 20]);
    let part = Bytes::from(part);
    let accepted = (0..100)
        .take_while(|_| world.nodes[1].handle_frame(from, &part, now).is_ok())
        .count();
    assert_eq!(accepted, MAX_REASSEMBLED_BYTES >> 20);
}

proptest! {
    #![proptest_config(test_config())]

    #[test]
    fn each_topic_keeps_its_order_whatever_the_sizes(
        messages in proptest::collection::vec((0_usize..3, 0_usize..120, 0_usize..4), 1..60),
    ) {
        let mut world = World::with_batch_sizes(2, &Limits::default(), SMALL);
        let topics = ["a", "b", "c"];
        let mailboxes = topics.map(|topic| world.subscribe(1, topic));
        world.flush();
        let mut sent: BTreeMap<usize, Vec<Bytes>> = BTreeMap::new();
        for (n, (topic, bytes, frames)) in messages.into_iter().enumerate() {
            let payload = Bytes::from([&n.to_le_bytes()[..], &vec![0; bytes]].concat());
            world.nodes[0].publish(topics[topic].as_bytes(), &payload).unwrap();
            sent.entry(topic).or_default().push(payload);
            world.transmit(0, frames);
            world.deliver(0, 1, false);
        }
        world.flush();
        for (topic, mailbox) in mailboxes.iter().enumerate() {
            let events = drain(mailbox);
            let sent = sent.remove(&topic).unwrap_or_default();
            prop_assert_eq!(payloads(&events), sent.iter().collect::<Vec<_>>());
        }
        prop_assert_eq!(world.nodes[0].stats().queued_bytes, 0);
    }
}

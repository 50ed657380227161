//! Broken or missing links: subscribing does not wait for the peer, and subscribers of transient
//! messages are notified of a gap.

use headcount_cluster::{ClusterEvent, Incarnation, Member, NodeId};

use crate::format::dot::Owner;
use crate::protocol::peers::FIRST_LINK_ROUNDS;
use crate::protocol::tests::world::{World, drain};
use crate::pubsub::{Delivery, Event, Reader, SubscriptionKind};
use crate::types::limits::Limits;

fn is_interest_acked(world: &World, node: usize) -> bool {
    world.nodes[node].acked_interest_version() == world.nodes[node].pubsub.interest_version()
}

#[test]
fn a_new_subscriber_does_not_wait_for_a_peer_whose_link_broke() {
    let mut world = World::new(3);
    world.cut(0, 2);
    world.subscribe(0, "t");
    assert!(
        !is_interest_acked(&world, 0),
        "the linked peer has not acknowledged yet"
    );
    world.flush();
    assert!(is_interest_acked(&world, 0));
}

#[test]
fn a_new_subscriber_waits_only_briefly_for_a_peer_that_was_never_linked() {
    let mut world = World::new(2);
    let node = NodeId::new("wrong-address").unwrap();
    let unreachable_peer = Member {
        node,
        incarnation: Incarnation(7),
        addr: "192.0.2.1:7946".parse().unwrap(),
    };
    world.nodes[0].handle_member_up(&unreachable_peer, world.now);
    world.subscribe(0, "t");
    world.flush();
    assert!(!is_interest_acked(&world, 0));
    for _ in 0..FIRST_LINK_ROUNDS {
        world.gossip(0);
    }
    world.flush();
    assert!(is_interest_acked(&world, 0));
}

#[test]
fn transient_subscribers_get_a_gap_when_a_link_breaks_and_when_it_is_restored() {
    let mut world = World::new(2);
    let node = &mut world.nodes[1];
    let handle = node.pubsub.new_handle_id();
    let reader = Reader::Internal(Delivery::Transient);
    let subscribed = node.subscribe(SubscriptionKind::Topic, b"t", handle, Owner::SHARED, reader);
    let (_, mailbox, _) = subscribed.unwrap();
    world.settle();
    assert_eq!(drain(&mailbox), []);
    let gap = [Event::Gap { missed: None }];
    let [broken, left] = [false, true].map(|is_graceful| ClusterEvent::LinkDown {
        peer: world.members[0].clone(),
        reason: "cut".to_owned(),
        is_graceful,
    });
    let later = |world: &mut World| {
        for _ in 0..5 {
            world.gossip(1);
        }
        drain(&mailbox)
    };
    world.nodes[1].handle_cluster(&broken, world.now);
    assert_eq!(drain(&mailbox), gap, "at once");
    world.nodes[1].handle_cluster(&broken, world.now);
    assert_eq!(later(&mut world), [], "once");
    world.cut(0, 1);
    world.link(0, 1);
    assert_eq!(
        later(&mut world),
        [],
        "the publisher has not confirmed the subscription yet"
    );
    world.settle();
    assert_eq!(later(&mut world), gap, "what was published meanwhile");
    world.nodes[1].handle_cluster(&left, world.now);
    assert_eq!(later(&mut world), [], "a node that leaves sends all it had");
}

#[test]
fn remote_subscribers_learn_how_many_messages_were_dropped() {
    let mut world = World::with_limits(
        2,
        &Limits {
            peer_queue_bytes: 60,
            ..Limits::default()
        },
    );
    let (chat, all) = (world.subscribe(1, "chat"), world.subscribe(1, "other"));
    world.settle();
    for n in 0..6 {
        world.nodes[0].publish(b"chat", &[b'0' + n; 20]).unwrap();
    }
    world.settle();
    world.nodes[0].publish(b"chat", b"after").unwrap();
    world.settle();
    let events = drain(&chat);
    let messages = events
        .iter()
        .filter(|event| matches!(event, Event::Message { .. }))
        .count() as u64;
    assert!(matches!(events.last(), Some(Event::Message { payload, .. }) if payload == "after"));
    assert_eq!(
        events[events.len() - 2],
        Event::Gap {
            missed: Some(7 - messages)
        },
        "{events:?}"
    );
    assert_eq!(drain(&all), []);
}

/// Gossip reports the peer Down and Up again while the TCP link stays connected.
#[test]
fn interest_survives_a_suspicion() {
    let mut world = World::new(2);
    let _mailbox = world.subscribe(1, "t");
    world.settle();
    assert_eq!(world.nodes[0].publish(b"t", b"1").unwrap(), 1);
    let (peer, now) = (world.members[1].clone(), world.now);
    world.nodes[0].handle_member_down(&peer, now);
    world.nodes[0].handle_member_up(&peer, now);
    world.settle();
    assert_eq!(world.nodes[0].publish(b"t", b"2").unwrap(), 1);
}

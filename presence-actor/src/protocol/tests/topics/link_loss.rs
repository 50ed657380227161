//! Broken or missing links: subscribing does not wait for the peer, and subscribers are notified of
//! a gap if the peer's release cannot resume.

use std::sync::Arc;

use headcount_cluster::{ClusterEvent, Incarnation, Member, NodeId};

use crate::internal::{ListenerMessage, MessageListener};
use crate::protocol::StateEvent;
use crate::protocol::peers::FIRST_LINK_ROUNDS;
use crate::protocol::tests::world::{World, drain, member};
use crate::pubsub::direct::DirectEvent;
use crate::pubsub::{Event, SubscriptionKind};
use crate::types::limits::Limits;
use crate::types::reserved_keys::DIRECT_PREFIX;

/// The link protocol of 0.1.5.
const WITHOUT_RESUMPTION: u16 = 8;

fn world_without_resumption() -> World {
    let mut world = World::new(1);
    world.add_with_peers(member(1, 1), Limits::default(), &[]);
    for (node, peer) in [(0, 1), (1, 0)] {
        world.nodes[node].handle_member_up(&world.members[peer], world.now);
    }
    world.link_with_version(WITHOUT_RESUMPTION, 0, 1);
    world
}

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
fn a_restored_link_is_reported_if_a_redis_client_is_subscribed() {
    #[derive(Debug)]
    struct RedisClient;

    impl MessageListener for RedisClient {
        fn on_message(&self, _: &mut ListenerMessage<'_>) {}

        fn on_gap(&self) {
            panic!("a client that is disconnected may not subscribe again");
        }
    }

    let mut world = world_without_resumption();
    let client: Arc<dyn MessageListener> = Arc::new(RedisClient);
    let subscribed = world.nodes[1].listen(SubscriptionKind::Topic, &[b"t"], &client);
    subscribed.unwrap();
    world.settle();
    for (node, peer) in [(0, 1), (1, 0)] {
        let broken = ClusterEvent::LinkDown {
            peer: world.members[peer].clone(),
            reason: "cut".to_owned(),
            is_graceful: false,
        };
        world.nodes[node].handle_cluster(&broken, world.now);
    }
    world.cut(0, 1);
    world.link_with_version(WITHOUT_RESUMPTION, 0, 1);
    world.settle();
    let reports = [0, 1].map(|node| {
        let events = std::iter::from_fn(|| world.nodes[node].poll_event());
        let is_report = |it: &StateEvent| matches!(it, StateEvent::ListenersMissedMessages { .. });
        events.filter(is_report).count()
    });
    assert_eq!(reports, [0, 1]);
}

#[test]
fn subscribers_get_a_gap_when_a_link_breaks_and_when_it_is_restored() {
    let mut world = world_without_resumption();
    let mailbox = world.subscribe(1, "t");
    world.nodes[1].register_receiver(DIRECT_PREFIX).unwrap();
    world.settle();
    assert_eq!(
        (drain(&mailbox), world.nodes[1].take_arrivals()),
        (vec![], vec![])
    );
    let gap = || {
        (
            vec![Event::Gap { missed: None }],
            vec![DirectEvent::Gap { topic: None }],
        )
    };
    let end = |is_leave| {
        let peer = world.members[0].clone();
        ClusterEvent::LinkDown {
            peer,
            reason: "cut".to_owned(),
            is_graceful: is_leave,
        }
    };
    let [broken, left] = [end(false), end(true)];
    let later = |world: &mut World| {
        for _ in 0..5 {
            world.gossip(1);
        }
        (drain(&mailbox), world.nodes[1].take_arrivals())
    };
    world.nodes[1].handle_cluster(&broken, world.now);
    assert_eq!(
        (drain(&mailbox), world.nodes[1].take_arrivals()),
        gap(),
        "at once"
    );
    world.nodes[1].handle_cluster(&broken, world.now);
    assert_eq!(later(&mut world), (vec![], vec![]), "once");
    world.cut(0, 1);
    world.link_with_version(WITHOUT_RESUMPTION, 0, 1);
    assert_eq!(
        later(&mut world),
        (vec![], vec![]),
        "the publisher does not know of the subscriber yet"
    );
    world.settle();
    assert_eq!(later(&mut world), gap(), "what was published meanwhile");
    world.nodes[1].handle_cluster(&left, world.now);
    assert_eq!(
        later(&mut world),
        (vec![], vec![]),
        "a node that leaves sends all it had"
    );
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

//! Resumable messages on direct topics, which carry the packets of rooms.

use headcount_cluster::ClusterEvent;

use super::direct::arrivals;
use super::resumption::{ROUNDS_OF_30_S, ROUNDS_UNTIL_DISCARDED, relink, report_crash};
use crate::protocol::tests::world::World;
use crate::pubsub::Delivery;
use crate::pubsub::direct::{DirectMessage, Reach, SendOutcome};
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::Limits;

const TOPIC: &[u8] = b"\0headcount:rooms";

fn register(world: &mut World, topic: &[u8]) {
    world.nodes[1].register_receiver(topic).unwrap();
    world.nodes[1].end_receiver_wait(topic, world.now);
}

/// Makes node 1 a receiver.
fn receiving(mut world: World) -> World {
    register(&mut world, TOPIC);
    world.settle();
    arrivals(&mut world, 1);
    world
}

fn reach(world: &mut World) -> Vec<Reach> {
    let routes = world.nodes[0].route_message(TOPIC, world.now);
    routes.into_iter().map(|route| route.reach).collect()
}

fn send(world: &mut World, payload: &str) -> SendOutcome {
    let (message, to) = (
        DirectMessage::new(TOPIC, &[payload.as_bytes()]),
        world.origin(1),
    );
    world.nodes[0].publish_to(to, &message, Delivery::Resumable)
}

fn break_link(world: &mut World) {
    let broken = ClusterEvent::LinkDown {
        peer: world.members[0].clone(),
        reason: "cut".to_owned(),
        is_graceful: false,
    };
    world.nodes[1].handle_cluster(&broken, world.now);
    world.cut(0, 1);
}

#[test]
fn packets_survive_an_outage_of_30_seconds_without_a_gap() {
    let mut world = receiving(World::new(2));
    send(&mut world, "in flight");
    world.transmit(0, usize::MAX);
    break_link(&mut world);
    world.mark_down(1);
    assert_eq!(reach(&mut world), [Reach::Held]);
    assert_eq!(world.nodes[0].held_nodes().count(), 1);
    send(&mut world, "held");
    world.run_rounds(ROUNDS_OF_30_S);
    world.introduce(0, 1);
    world.run_rounds(6);
    assert_eq!(arrivals(&mut world, 1), ["n0: in flight", "n0: held"]);
    assert_eq!(arrivals(&mut world, 0), [""; 0], "no request has failed");
    assert_eq!(reach(&mut world), [Reach::Current]);
}

#[test]
fn packets_beyond_the_longest_outage_leave_a_gap_before_the_next() {
    let mut world = receiving(World::new(2));
    world.mark_down(1);
    send(&mut world, "discarded");
    world.run_rounds(ROUNDS_UNTIL_DISCARDED);
    assert_eq!(arrivals(&mut world, 0), ["lost n1"]);
    assert_eq!(arrivals(&mut world, 1), ["a gap"]);
    assert_eq!(reach(&mut world), [Reach::Lost]);
    assert_eq!(world.nodes[0].held_nodes().count(), 0);
    assert_eq!(send(&mut world, "lost"), SendOutcome::NotLinked);
    world.introduce(0, 1);
    send(&mut world, "next");
    world.settle();
    assert_eq!(arrivals(&mut world, 1), ["a gap", "n0: next"]);
}

#[test]
fn packets_beyond_the_queue_leave_a_gap_with_or_without_a_link() {
    let limits = Limits {
        peer_queue_bytes: 1000,
        ..Limits::default()
    };
    for is_linked in [true, false] {
        let mut world = receiving(World::with_limits(2, &limits));
        if !is_linked {
            world.cut(0, 1);
        }
        for _ in 0..100 {
            send(&mut world, "a packet");
            assert!(world.nodes[0].stats().backlog_bytes <= limits.peer_queue_bytes);
        }
        if !is_linked {
            world.link(0, 1);
        }
        world.settle();
        assert_eq!(arrivals(&mut world, 1).last().unwrap(), "a gap");
    }
}

#[test]
fn a_crash_fails_held_requests_and_gives_receivers_a_gap() {
    let mut world = receiving(World::new(2));
    world.cut(0, 1);
    send(&mut world, "held");
    report_crash(&mut world, 0, 1);
    report_crash(&mut world, 1, 0);
    assert_eq!(arrivals(&mut world, 0), ["lost n1"]);
    assert_eq!(arrivals(&mut world, 1), ["a gap"]);
    assert_eq!(world.nodes[0].held_nodes().count(), 0);
}

#[test]
fn a_receiver_that_opens_during_an_outage_gets_a_gap_only_if_a_packet_was_routed() {
    for has_routed in [true, false] {
        let mut world = World::new(2);
        world.settle();
        world.cut(0, 1);
        register(&mut world, TOPIC);
        if has_routed {
            assert_eq!(reach(&mut world), []);
        }
        relink(&mut world, 0, 1);
        assert_eq!(
            arrivals(&mut world, 1),
            ["a gap"][..usize::from(has_routed)]
        );
    }
}

#[test]
fn a_receiver_stays_listed_while_a_new_link_repeats_its_topics() {
    let sizes = BatchSizes {
        frame_bytes: 1,
        ..BatchSizes::default()
    };
    let mut world = World::with_batch_sizes(2, &Limits::default(), sizes);
    register(&mut world, b"\0headcount:first");
    let mut world = receiving(world);
    world.cut(0, 1);
    world.link(0, 1);
    world.transmit(1, usize::MAX);
    while world.deliver(1, 0, false) {
        assert_eq!(reach(&mut world).len(), 1);
    }
}

#[test]
fn a_peer_is_stale_until_its_writes_of_the_outage_have_arrived() {
    let mut world = receiving(World::new(2));
    world.cut(0, 1);
    world.sadd(1, "room", "joined during the outage");
    world.link(0, 1);
    while world.smembers(0, "room").is_empty() {
        assert_eq!(reach(&mut world), [Reach::Stale]);
        world.transmit(0, 1);
        world.transmit(1, 1);
        assert!(world.deliver(0, 1, false) | world.deliver(1, 0, false));
    }
    assert_eq!(reach(&mut world), [Reach::Current]);
}

#[test]
fn all_peers_are_stale_after_a_pause_of_the_sender() {
    let mut world = receiving(World::new(2));
    world.advance(1000);
    assert_eq!(reach(&mut world), [Reach::Stale]);
    world.run_rounds(1);
    assert_eq!(reach(&mut world), [Reach::Stale]);
    world.run_rounds(11);
    assert_eq!(reach(&mut world), [Reach::Current]);
}

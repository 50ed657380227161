//! Direct topics: their receivers, their order, and the loss of a peer.

use headcount_cluster::{NodeId, Origin};

use crate::format::subscription_kind::SubscriptionKind;
use crate::protocol::tests::world::World;
use crate::pubsub::direct::{DirectEvent, DirectMessage, LossCount, SendOutcome};
use crate::pubsub::{Delivery, Reader};
use crate::types::limits::Limits;

const TOPIC: &[u8] = b"\0headcount:test";

fn send(world: &mut World, from: usize, to: usize, payload: &str) -> SendOutcome {
    let message = DirectMessage::new(TOPIC, &[payload.as_bytes()]);
    let to = world.origin(to);
    world.nodes[from].publish_to(to, &message, Delivery::Transient)
}

/// The peer's loss counter at the time when the message was queued.
fn expect_queued(sent: SendOutcome) -> LossCount {
    let SendOutcome::Queued(losses) = sent else {
        panic!("{sent:?}")
    };
    losses
}

/// Takes a node's arrivals and formats them.
pub(super) fn arrivals(world: &mut World, node: usize) -> Vec<String> {
    let describe = |arrival| match arrival {
        DirectEvent::Message { node, payload, .. } => format!("{node}: {}", payload.escape_ascii()),
        DirectEvent::Gap { .. } => "a gap".to_owned(),
        DirectEvent::Lost { peer, .. } => {
            let lost = world.members.iter().find(|member| member.origin() == peer);
            format!(
                "lost {}",
                lost.map_or("a stranger", |member| member.node.as_str())
            )
        }
    };
    world.nodes[node]
        .take_arrivals()
        .into_iter()
        .map(describe)
        .collect()
}

fn receivers(world: &World, node: usize) -> Vec<&NodeId> {
    world.nodes[node]
        .receivers(TOPIC)
        .map(|(node, _)| node)
        .collect()
}

#[test]
fn direct_messages_arrive_in_order_and_match_no_pattern() {
    let mut world = World::new(3);
    let handle_id = world.nodes[1].pubsub.new_handle_id();
    let all = world.nodes[1]
        .subscribe(
            SubscriptionKind::Pattern,
            b"*",
            handle_id,
            crate::Owner::SHARED,
            Reader::Application,
        )
        .unwrap();
    world.nodes[1].register_receiver(TOPIC).unwrap();
    world.flush();
    assert_eq!(receivers(&world, 0), [&world.members[1].node]);
    for n in 0..3 {
        expect_queued(send(&mut world, 0, 1, &n.to_string()));
    }
    world.flush();
    assert_eq!(arrivals(&mut world, 1), ["n0: 0", "n0: 1", "n0: 2"]);
    assert_eq!(arrivals(&mut world, 2), [""; 0]);
    assert_eq!(
        world.nodes[1].stats().messages_delivered,
        0,
        "the subscriber of all topics received nothing: {all:?}"
    );
    for node in &world.nodes {
        assert_eq!(node.channels(None), Ok(vec![]));
    }
    world.nodes[1].unregister_receiver(TOPIC);
    world.flush();
    assert_eq!(receivers(&world, 0).len(), 0);
}

#[test]
fn a_direct_message_waits_for_the_preceding_operation() {
    let mut world = World::new(3);
    world.cut(0, 2);
    world.sadd(0, "lobby", "alice");
    world.flush();
    world.srem(1, "lobby", "alice");
    world.sadd(1, "lobby", "bob");
    send(&mut world, 1, 2, "bob is there");
    world.flush_one_way(1, 2);
    assert_eq!(
        (arrivals(&mut world, 2), world.smembers(2, "lobby").len()),
        (vec![], 0)
    );
    world.link(0, 2);
    world.settle();
    assert_eq!(world.smembers(2, "lobby"), ["bob"]);
    assert_eq!(arrivals(&mut world, 2), ["n1: bob is there"]);
}

#[test]
fn a_receiver_stays_listed_after_a_link_loss_until_it_is_down() {
    let mut world = World::new(3);
    world.nodes[1].register_receiver(TOPIC).unwrap();
    world.flush();
    world.cut(0, 1);
    assert_eq!(
        receivers(&world, 0).len(),
        1,
        "it is still Up, although unreachable"
    );
    assert_eq!(send(&mut world, 0, 1, "m"), SendOutcome::NotLinked);
    world.mark_down(1);
    assert_eq!(receivers(&world, 0).len(), 0);
    world.nodes[1].unregister_receiver(TOPIC);
    world.introduce(0, 1);
    assert_eq!(
        receivers(&world, 0).len(),
        1,
        "its last announcement applies until the next"
    );
    world.flush();
    assert_eq!(receivers(&world, 0).len(), 0);

    world.nodes[1].register_receiver(TOPIC).unwrap();
    world.flush();
    let old = world.origin(1);
    world.restart(1);
    world.flush();
    assert_eq!(
        receivers(&world, 0).len(),
        0,
        "the restarted process has not registered as a receiver"
    );
    world.nodes[1].register_receiver(TOPIC).unwrap();
    world.flush();
    let known: Vec<Origin> = world.nodes[0]
        .receivers(TOPIC)
        .map(|(_, origin)| origin)
        .collect();
    assert_eq!(known, [world.origin(1)]);
    assert_ne!(known, [old]);
}

#[test]
fn a_lost_peer_is_reported_once_to_senders_and_voids_only_earlier_messages() {
    let mut world = World::new(3);
    let before = expect_queued(send(&mut world, 0, 1, "before"));
    world.cut(0, 1);
    world.link(0, 1);
    let after = expect_queued(send(&mut world, 0, 1, "after"));
    let [DirectEvent::Lost { peer, losses, .. }] = world.nodes[0].take_arrivals()[..] else {
        panic!("expected one loss")
    };
    assert_eq!(peer, world.origin(1));
    assert!(before < losses && after >= losses);
    world.flush();
    assert_eq!(arrivals(&mut world, 1), ["n0: after"]);

    world.mark_down(1);
    assert_eq!(
        arrivals(&mut world, 0),
        ["lost n1"],
        "link loss followed by Down is reported once"
    );
    assert_eq!(arrivals(&mut world, 2), [""; 0], "it had sent nothing");
    world.introduce(0, 1);
    world.flush();
    send(&mut world, 0, 1, "again");
    world.mark_gone_at(0, 1);
    assert_eq!(arrivals(&mut world, 0), ["lost n1"]);
    assert_eq!(
        send(&mut world, 0, 1, "to the dead"),
        SendOutcome::NotLinked
    );
}

#[test]
fn the_direct_message_queue_of_a_peer_is_bounded() {
    let mut world = World::with_limits(
        2,
        &Limits {
            peer_queue_bytes: 100,
            ..Limits::default()
        },
    );
    let large = "x".repeat(60);
    expect_queued(send(&mut world, 0, 1, &large));
    assert_eq!(send(&mut world, 0, 1, &large), SendOutcome::Full);
    assert_eq!(world.nodes[0].stats().messages_dropped, 1);
    world.flush();
    expect_queued(send(&mut world, 0, 1, &large));
}

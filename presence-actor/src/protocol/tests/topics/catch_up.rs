//! Confirmations and the last gap follow the writes that preceded the missed messages.

use super::resumption::{ROUNDS_UNTIL_DISCARDED, RedisClient, publish, subscribed, texts};
use crate::format::dot::Owner;
use crate::protocol::tests::atomic::faults::InFlightFrame;
use crate::protocol::tests::world::{World, member};
use crate::pubsub::SubscriptionKind::Topic;
use crate::pubsub::direct::Reach;
use crate::pubsub::{Delivery, Reader};
use crate::types::limits::{Limits, MAX_QUEUED_FRAMES};

/// Exchanges all frames between nodes 0 and 1, except for the operations of node 0.
fn exchange_all_but_writes(world: &mut World) -> Vec<InFlightFrame> {
    let mut writes = Vec::new();
    for _ in 0..4 {
        for frame in world.take_sent(1, 0) {
            world.deliver_frame(&frame);
        }
        writes.extend(world.deliver_all_but_ops(0, 1));
    }
    writes
}

fn deliver(world: &mut World, writes: &[InFlightFrame]) {
    for frame in writes {
        world.deliver_frame(frame);
    }
}

fn end_wait(world: &mut World, topic: &str) {
    let node = &mut world.nodes[1];
    let names = [topic.as_bytes()].into_iter();
    node.pubsub.end_wait(&node.peers, Topic, names, world.now);
}

fn is_confirmed(world: &World, version: u64) -> bool {
    world.nodes[1].is_interest_confirmed(version)
}

#[test]
fn a_subscription_is_confirmed_after_the_earlier_writes_and_gets_a_gap_if_it_gave_up() {
    for gives_up in [false, true] {
        let mut world = World::new(2);
        world.set(0, "map", "new");
        let mailbox = world.subscribe(1, "t");
        let version = world.nodes[1].pubsub.interest_version();
        let writes = exchange_all_but_writes(&mut world);
        assert_eq!(world.nodes[1].acked_interest_version(), version);
        assert!(!is_confirmed(&world, version));
        if gives_up {
            end_wait(&mut world, "t");
        }
        deliver(&mut world, &writes);
        assert!(is_confirmed(&world, version));
        assert_eq!(texts(&mailbox), ["gap"][..usize::from(gives_up)]);
    }
}

#[test]
fn a_node_that_always_lags_keeps_confirming_subscriptions() {
    let mut world = World::new(2);
    let (mut backlog, mut versions) = (Vec::new(), Vec::new());
    for round in 0..20_usize {
        world.incrby(0, "moves", 1);
        world.subscribe(1, &round.to_string());
        versions.push(world.nodes[1].pubsub.interest_version());
        backlog.push(exchange_all_but_writes(&mut world));
        assert!(!is_confirmed(&world, versions[round.saturating_sub(3)]));
        if let Some(old) = round.checked_sub(3) {
            deliver(&mut world, &backlog[old]);
        }
        if let Some(older) = round.checked_sub(6) {
            assert!(is_confirmed(&world, versions[older]), "round {round}");
        }
    }
}

#[test]
fn a_gap_is_repeated_after_the_missed_writes_for_applications_only() {
    let (mut world, mailbox) = subscribed();
    let node = &mut world.nodes[1];
    let (handle, reader) = (
        node.pubsub.new_handle_id(),
        Reader::Internal(Delivery::Resumable),
    );
    let (_, internal, _) = (node.subscribe(Topic, b"t", handle, Owner::SHARED, reader)).unwrap();
    let unrelated = world.subscribe(1, "other");
    let gap_channel = world.subscribe(1, "__headcount__:gap");
    world.flush();
    world.cut(0, 1);
    world.run_rounds(ROUNDS_UNTIL_DISCARDED);
    world.set(0, "map", "new");
    publish(&mut world, "t", "lost");
    world.link(0, 1);
    let writes = exchange_all_but_writes(&mut world);
    let client = RedisClient::listen(&mut world, Topic, b"t");
    for mailbox in [&mailbox, &internal] {
        assert_eq!(texts(mailbox), ["gap", "gap 1"]);
    }
    texts(&unrelated);
    texts(&gap_channel);

    deliver(&mut world, &writes);
    world.settle();
    let repeats = [&mailbox, &gap_channel, &internal, &unrelated].map(|it| texts(it).join(" "));
    assert_eq!(repeats, ["gap", "gap", "", ""]);
    assert_eq!(client.state(), (0, false));
}

#[test]
fn a_crash_is_reported_again_when_its_last_writes_arrive_from_a_third_node() {
    for has_late_write in [false, true] {
        let mut world = World::new(3);
        let mailbox = world.subscribe(1, "t");
        world.settle();
        world.isolate(1);
        if has_late_write {
            world.set(0, "map", "new");
        }
        world.flush();
        world.mark_down(0);
        world.mark_gone_at(1, 0);
        world.run_rounds(10);
        assert_eq!(texts(&mailbox), ["gap"]);
        world.link(1, 2);
        world.settle();
        assert_eq!(texts(&mailbox), ["gap"][..usize::from(has_late_write)]);
    }
}

#[test]
fn a_subscription_from_before_readiness_gets_a_gap_for_the_writes_that_follow_it() {
    // A joiner that is to vote needs the leader's writes before it is ready.
    let limits = Limits {
        voters: [member(0, 1).node].into(),
        ..Limits::default()
    };
    let mut world = World::with_limits(1, &limits);
    world.add_with_peers(member(1, 1), limits, &[]);
    let mailbox = world.subscribe(1, "t");
    end_wait(&mut world, "t");
    world.introduce(0, 1);
    world.set(0, "map", "new");
    let writes = exchange_all_but_writes(&mut world);
    assert!(world.nodes[1].ready().is_some());
    assert_eq!(texts(&mailbox), [""; 0]);
    deliver(&mut world, &writes);
    assert_eq!(texts(&mailbox), ["gap"]);
}

#[test]
fn a_peer_that_has_confirmed_a_join_routes_packets_without_its_writes() {
    let topic = b"\0headcount:rooms";
    let mut world = World::new(2);
    world.nodes[0].register_receiver(topic).unwrap();
    world.settle();
    let reach = |world: &mut World| world.nodes[1].route_message(topic, world.now)[0].reach;
    world.sadd(0, "rooms", "lobby");
    let version = world.nodes[0].announce_writes();
    let writes = exchange_all_but_writes(&mut world);
    assert!(world.nodes[0].is_interest_confirmed(version));
    assert_eq!(reach(&mut world), Reach::Stale);
    deliver(&mut world, &writes);
    assert_eq!(reach(&mut world), Reach::Current);
}

#[test]
#[ignore = "slow"]
fn joins_do_not_overflow_the_queue_of_a_paused_peer() {
    let (mut world, _) = subscribed();
    let mut version = 0;
    for _ in 0..=MAX_QUEUED_FRAMES {
        world.nodes[0].announce_writes();
        publish(&mut world, "t", "");
        version = world.nodes[0].announce_writes();
    }
    assert!(!world.nodes[0].is_peer_overflowing(world.origin(1)));
    world.flush();
    assert!(world.nodes[0].is_interest_confirmed(version));
}

//! Subscriptions that a peer learns of late: a Redis client is disconnected only if it may have missed
//! a message.

use super::resumption::{RedisClient, publish, relink, subscribed};
use crate::protocol::tests::world::member;
use crate::pubsub::SubscriptionKind::{Pattern, Topic};
use crate::types::limits::Limits;

fn is_disconnected(client: &RedisClient) -> bool {
    client.state().1
}

#[test]
fn only_a_message_on_the_new_name_disconnects_its_client() {
    for is_link_broken in [true, false] {
        for (kind, name, published, is_lost) in [
            (Topic, "room", None, false),
            (Topic, "room", Some("t"), false),
            (Topic, "room", Some("room"), true),
            (Pattern, "r*", None, false),
            (Pattern, "r*", Some("room"), true),
        ] {
            let (mut world, _) = subscribed();
            let established = RedisClient::subscribe(&mut world, b"t");
            publish(&mut world, "room", "before the subscription");
            world.run_rounds(5);
            if is_link_broken {
                world.cut(0, 1);
            }
            let client = RedisClient::listen(&mut world, kind, name.as_bytes());
            if let Some(topic) = published {
                publish(&mut world, topic, "meanwhile");
            }
            if is_link_broken {
                world.run_rounds(50);
                world.link(0, 1);
            }
            world.settle();
            assert_eq!(is_disconnected(&client), is_lost, "{name} {published:?}");
            assert!(!is_disconnected(&established));
        }
    }
}

#[test]
fn a_loss_is_reported_however_early_the_next_link_breaks() {
    for frames in 0..12 {
        let (mut world, _) = subscribed();
        world.cut(0, 1);
        let client = RedisClient::subscribe(&mut world, b"room");
        publish(&mut world, "room", "lost");
        world.link(0, 1);
        for _ in 0..frames {
            for (from, to) in [(0, 1), (1, 0)] {
                world.transmit(from, 1);
                world.deliver(from, to, false);
            }
        }
        world.cut(0, 1);
        relink(&mut world, 0, 1);
        assert!(is_disconnected(&client), "after {frames} frames");
    }
}

#[test]
fn more_names_than_fit_into_one_query_are_all_checked() {
    let (mut world, _) = subscribed();
    world.cut(0, 1);
    let topics: Vec<String> = (0..100).map(|n| format!("{n:01000}")).collect();
    let subscribe = |topic: &String| RedisClient::subscribe(&mut world, topic.as_bytes());
    let clients: Vec<_> = topics.iter().map(subscribe).collect();
    publish(&mut world, &topics[99], "lost");
    relink(&mut world, 0, 1);
    let disconnected: Vec<usize> = (0..100).filter(|n| is_disconnected(&clients[*n])).collect();
    assert_eq!(disconnected, [99]);
}

#[test]
fn a_first_link_to_a_node_that_published_elsewhere_disconnects_nobody() {
    let (mut world, _) = subscribed();
    let client = RedisClient::subscribe(&mut world, b"t");
    world.mark_down(1);
    let late = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
    world.run_rounds(30);
    world.nodes[late].publish(b"other", b"m").unwrap();
    for other in [0, late] {
        world.introduce(other, 1);
    }
    world.run_rounds(6);
    assert!(!is_disconnected(&client));
}

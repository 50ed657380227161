//! A node with many subscriptions can be joined, and its links survive mass changes.

use crate::protocol::tests::world::{World, member};
use crate::types::limits::{Limits, MAX_QUEUED_FRAMES};

const TOPICS: usize = MAX_QUEUED_FRAMES + 100;

#[test]
fn a_node_at_its_limit_of_subscriptions_is_joined_on_the_first_link() {
    let limits = Limits {
        max_subscriptions: TOPICS,
        ..Limits::default()
    };
    let mut world = World::with_limits(1, &limits);
    let _mailboxes: Vec<_> = (0..TOPICS)
        .map(|user| world.subscribe(0, &user.to_string()))
        .collect();
    let joiner = world.add(member(1, 1), limits);
    assert!(!world.nodes[0].is_peer_overflowing(world.origin(joiner)));
    world.transmit(0, 5);
    while world.deliver(0, joiner, false) {}
    assert!(
        world.nodes[joiner].ready().is_none(),
        "its messages would miss most subscribers"
    );
    world.flush();
    assert!(world.nodes[joiner].ready().is_some());
}

#[test]
fn subscription_changes_close_a_link_only_far_beyond_the_limit() {
    let mut world = World::new(2);
    world.nodes[0].replica.limits.max_subscriptions = 1000;
    let peer = world.origin(1);
    for (changes, is_overflowing) in [(MAX_QUEUED_FRAMES + 2000, false), (1, true)] {
        world.nodes[0].peers.queue(peer, |outbox| {
            for _ in 0..changes {
                let kind = crate::format::subscription_kind::SubscriptionKind::Topic;
                outbox.enqueue_interest(kind, b"topic", 0, 1);
            }
        });
        assert_eq!(world.nodes[0].is_peer_overflowing(peer), is_overflowing);
    }
    world.transmit(0, usize::MAX);
    assert!(!world.nodes[0].is_peer_overflowing(peer));
}

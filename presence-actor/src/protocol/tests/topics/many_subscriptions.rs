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

#[cfg(debug_assertions)]
#[test]
fn no_step_visits_all_topics_when_a_peer_links_again_or_is_gone() {
    use crate::collections::work::visited_entries;
    const NAMES: usize = 20_000;
    let mut world = World::new(3);
    let _mailboxes: Vec<_> = (0..NAMES)
        .map(|user| world.subscribe(1, &format!("{user:0100}")))
        .collect();
    world.flush();
    let topic = format!("{:0100}", 7);
    let step = |world: &mut World, action: &dyn Fn(&mut World) -> bool| {
        let before = visited_entries();
        let is_unfinished = action(world);
        let visited = visited_entries() - before;
        assert!(visited < NAMES as u64 / 2, "{visited} entries");
        is_unfinished
    };

    world.cut(0, 1);
    world.link(0, 1);
    world.transmit(1, usize::MAX);
    while step(&mut world, &|world| world.deliver(1, 0, false)) {}
    assert_eq!(world.nodes[0].subscribers(topic.as_bytes()), 1);

    for peer in [2, 1] {
        step(&mut world, &|world| {
            world.isolate(peer);
            world.mark_gone_at(0, peer);
            false
        });
    }
    assert_eq!(world.nodes[0].subscribers(topic.as_bytes()), 0);
    let now = world.now;
    while step(&mut world, &|world| world.nodes[0].work(now)) {}
}

#[test]
fn subscribing_and_unsubscribing_take_three_frames() {
    use crate::format::dot::Owner;
    use crate::format::subscription_kind::SubscriptionKind::Topic;
    use crate::pubsub::Reader;
    let mut world = World::new(2);
    world.settle();
    let exchange = |world: &mut World| {
        [(0, 1), (1, 0)].map(|(from, to)| {
            world.transmit(from, usize::MAX);
            std::iter::from_fn(|| world.deliver(from, to, false).then_some(())).count()
        })
    };
    let node = &mut world.nodes[0];
    let handle = node.pubsub.new_handle_id();
    let subscribed = node.subscribe(Topic, b"chat", handle, Owner::SHARED, Reader::Application);
    let (id, _mailbox, _) = subscribed.unwrap();
    assert_eq!(exchange(&mut world), [1, 1]);
    world.nodes[0].unsubscribe(Topic, b"chat", id);
    assert_eq!(exchange(&mut world), [1, 0]);
    assert_eq!(world.nodes[1].subscribers(b"chat"), 0);
    let node = &world.nodes[0];
    assert_eq!(
        node.acked_interest_version(),
        node.pubsub.interest_version()
    );
}

//! No step under the state lock visits all players, topics or followers. These tests count visited
//! entries, so they need debug assertions.

use std::sync::Arc;

use headcount_cluster::Origin;

use super::world::{World, drain, member};
use crate::collections::work::visited_entries;
use crate::format::dot::Owner;
use crate::format::subscription_kind::SubscriptionKind::Topic;
use crate::protocol::State;
use crate::pubsub::{Event, Mailbox, Reader};
use crate::replica::presences::keys::{parse_field, topic_key};
use crate::types::limits::Limits;

const PLAYERS: usize = 6_000;
const FRIENDS: usize = 100;

const GAP: Event = Event::Gap { missed: None };

/// Long enough for the names to need many frames.
fn topic_of(player: usize) -> String {
    format!("{player:0100}")
}

fn subscribe_all(world: &mut World, node: usize) -> Vec<Arc<Mailbox<Event>>> {
    let subscribe = |player| world.subscribe(node, &topic_of(player));
    let inboxes = (0..PLAYERS).map(subscribe).collect();
    world.flush();
    inboxes
}

#[track_caller]
fn step<R>(action: impl FnOnce() -> R) -> R {
    let before = visited_entries();
    let result = action();
    let visited = visited_entries() - before;
    assert!(visited < PLAYERS as u64 / 2, "{visited} entries");
    result
}

/// Like `World::flush`, but checks each step.
fn flush_in_steps(world: &mut World) {
    let (now, nodes) = (world.now, world.nodes.len());
    let mut is_busy = true;
    while std::mem::take(&mut is_busy) {
        for from in 0..nodes {
            step(|| world.transmit(from, 1));
            for (to, is_bulk) in (0..nodes).flat_map(|to| [(to, false), (to, true)]) {
                is_busy |= step(|| world.deliver(from, to, is_bulk));
                while step(|| world.nodes[to].work(now)) {}
            }
        }
    }
}

fn report_loss(node: &mut State, peer: Origin) {
    (node.pubsub).handle_missed(&node.replica, &node.peers, peer, None, 1);
}

#[test]
fn a_new_link_gets_the_topics_in_steps_with_the_changes_made_meanwhile() {
    let mut world = World::new(1);
    let _inboxes = subscribe_all(&mut world, 0);
    let handle = world.nodes[0].pubsub.new_handle_id();
    let subscribe = |world: &mut World, topic: &str| {
        let node = &mut world.nodes[0];
        let reader = Reader::Application;
        (node.subscribe(Topic, topic.as_bytes(), handle, Owner::SHARED, reader)).unwrap()
    };
    let ending: Vec<_> = (PLAYERS..PLAYERS + 50)
        .map(|player| (player, subscribe(&mut world, &topic_of(player))))
        .collect();
    let joiner = step(|| world.add(member(1, 1), Limits::default()));
    (0..5).for_each(|_| step(|| world.transmit(0, 1)));
    for (player, (id, ..)) in ending {
        world.nodes[0].unsubscribe(Topic, topic_of(player).as_bytes(), id);
        subscribe(&mut world, &format!("new {player}"));
    }
    flush_in_steps(&mut world);
    assert_eq!(
        world.nodes[joiner].channels(None),
        world.nodes[0].channels(None)
    );
}

#[test]
fn a_crash_is_reported_in_steps_and_before_any_later_message() {
    let mut world = World::new(2);
    world.settle();
    let inboxes = subscribe_all(&mut world, 0);
    step(|| {
        world.mark_down(1);
        world.mark_gone_at(0, 1);
    });
    let newcomers: Vec<_> = (0..50)
        .map(|it| world.subscribe(0, &topic_of(it)))
        .collect();
    for player in 50..100 {
        world.nodes[0]
            .publish(topic_of(player).as_bytes(), b"hello")
            .unwrap();
    }
    flush_in_steps(&mut world);
    for (player, inbox) in inboxes.iter().enumerate() {
        let events = drain(inbox);
        assert_eq!(events[0], GAP);
        assert_eq!(events.len(), 1 + usize::from((50..100).contains(&player)));
    }
    assert!(newcomers.iter().all(|inbox| drain(inbox).is_empty()));
}

#[test]
fn a_gap_during_the_report_of_another_reaches_every_subscriber() {
    let mut world = World::new(2);
    let inboxes = subscribe_all(&mut world, 0);
    let peer = world.origin(1);
    report_loss(&mut world.nodes[0], peer);
    assert!(inboxes.iter().any(|inbox| drain(inbox).is_empty()));
    for inbox in &inboxes {
        drain(inbox);
    }
    report_loss(&mut world.nodes[0], peer);
    flush_in_steps(&mut world);
    assert!(inboxes.iter().all(|inbox| drain(inbox).contains(&GAP)));
}

#[test]
fn a_node_closes_in_one_short_step_and_its_streams_end_afterwards() {
    let mut world = World::new(1);
    let inboxes = subscribe_all(&mut world, 0);
    drop(step(|| world.nodes[0].close()));
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(
        inboxes
            .iter()
            .all(|it| it.poll_next(&mut context) == None.into())
    );
}

#[test]
fn a_node_that_closes_during_the_report_of_a_gap_completes_it() {
    let mut world = World::new(2);
    let inboxes = subscribe_all(&mut world, 0);
    let peer = world.origin(1);
    report_loss(&mut world.nodes[0], peer);
    drop(world.nodes[0].close());
    assert!(inboxes.iter().all(|inbox| drain(inbox) == [GAP]));
}

#[test]
fn leaving_a_topic_does_not_visit_its_other_subscribers() {
    let mut world = World::new(1);
    let node = &mut world.nodes[0];
    let handle = node.pubsub.new_handle_id();
    let subscribe = |_| node.subscribe(Topic, b"news", handle, Owner(7), Reader::Application);
    let subscriptions: Vec<_> = (0..PLAYERS).map(subscribe).collect();
    let (id, ..) = subscriptions[PLAYERS / 2].as_ref().unwrap();
    step(|| node.unsubscribe(Topic, b"news", *id));
    assert_eq!(node.subscribers(b"news"), PLAYERS - 1);
}

#[test]
fn a_change_of_metadata_does_not_search_the_index() {
    let (mut world, roster) = (World::new(1), topic_key(b"online"));
    let (now, replica) = (world.now, &mut world.nodes[0].replica);
    replica.build_presence_index(usize::MAX, now);
    let (_, field) = replica
        .track(Owner::NODE, &roster, b"ann", b"1", now)
        .unwrap();
    // Only an update of the index would list her again.
    let (reference, _) = parse_field(&field).unwrap();
    let index = replica.presence_index_mut().unwrap();
    assert!(index.remove(b"online", b"ann", reference));
    for (owner, players) in [(Owner::NODE, 0), (Owner::SHARED, 1)] {
        replica
            .hset(owner, &roster, &[&field[..], b"2"], now)
            .unwrap();
        let index = replica.presence_index().unwrap();
        assert_eq!(index.occupancy(b"online").players, players);
    }
}

#[test]
fn followed_players_join_leave_and_crash_in_steps() {
    let (mut world, roster) = (World::new(2), topic_key(b"online"));
    let now = world.now;
    let names: Vec<String> = (0..PLAYERS).map(|it| it.to_string()).collect();
    let replica = &mut world.nodes[0].replica;
    replica.build_presence_index(usize::MAX, now);
    let followers = replica.add_follower(&roster).unwrap();
    // Each player has 20 followers.
    let ids: Vec<_> = (names.chunks(FRIENDS).cycle().take(20 * PLAYERS / FRIENDS))
        .map(|friends| {
            let mut directory = followers.lock();
            let (id, _) = directory.add();
            for friend in friends {
                let slot = directory
                    .table
                    .follow(&friend.as_bytes().into(), id)
                    .unwrap();
                directory.table.refresh(slot, |_| Vec::new());
            }
            id
        })
        .collect();
    let take_invalidations = || -> usize {
        followers.dispatch();
        let mut directory = followers.lock();
        let changed = ids
            .iter()
            .flat_map(|id| directory.take_changed::<Vec<_>>(*id));
        let changed: Vec<_> = changed.collect();
        for slot in &changed {
            directory.table.refresh(*slot, |_| Vec::new());
        }
        changed.len()
    };

    let replica = &mut world.nodes[1].replica;
    let fields: Vec<_> = (names.iter())
        .map(|name| step(|| replica.track(Owner::NODE, &roster, name.as_bytes(), b"", now)))
        .map(|tracked| tracked.unwrap().1)
        .collect();
    flush_in_steps(&mut world);
    assert_eq!(take_invalidations(), 20 * PLAYERS);

    for field in &fields[..PLAYERS / 2] {
        step(|| world.nodes[1].replica.hdel(&roster, &[field], now)).unwrap();
    }
    flush_in_steps(&mut world);
    assert_eq!(take_invalidations(), 10 * PLAYERS);

    step(|| world.mark_down(1));
    flush_in_steps(&mut world);
    assert_eq!(take_invalidations(), 10 * PLAYERS);
}

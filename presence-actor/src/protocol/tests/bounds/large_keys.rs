//! Commands on large keys do a bounded amount of work, or little for each entry.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crate::format::dot::Owner;
use crate::format::element::{ElementKey, End};
use crate::protocol::tests::world::World;
use crate::pubsub::Mailbox;
use crate::replica::store::watching::change::WatchEvent;
use crate::replica::store::watching::watches::Selector;
use crate::types::limits::{MAX_POPPED_ELEMENTS, MAX_WATCHED_ENTRIES};

fn names(count: usize) -> Vec<String> {
    (0..count).map(|n| n.to_string()).collect()
}

fn bytes(names: &[String]) -> Vec<&[u8]> {
    names.iter().map(String::as_bytes).collect()
}

/// Watches the key `k` with a queue that would hold all changes.
fn watch(world: &mut World, node: usize) -> Arc<Mailbox<WatchEvent>> {
    let selector = Selector::Key(b"k"[..].into());
    world.nodes[node]
        .replica
        .watch_with_queue(
            &selector,
            usize::MAX,
            crate::internal::Isolation::Committed,
            world.now,
        )
        .unwrap()
        .1
}

/// The lengths of the gaps in a watcher's queue, and the number of changes.
fn received(mailbox: &Mailbox<WatchEvent>) -> (Vec<usize>, usize) {
    let (mut gaps, mut changes) = (Vec::new(), 0);
    while let Poll::Ready(Some(event)) = mailbox.poll_next(&mut Context::from_waker(Waker::noop()))
    {
        match event {
            WatchEvent::Gap { missed } => gaps.push(missed as usize),
            WatchEvent::Change(_) => changes += 1,
        }
    }
    (gaps, changes)
}

#[test]
#[ignore = "slow"]
fn watchers_get_one_gap_for_a_key_that_is_too_large_to_describe() {
    let many = MAX_WATCHED_ENTRIES + 1;
    let names = names(many);
    let mut world = World::new(2);
    let mailbox = watch(&mut world, 0);
    let store = |world: &mut World, count: usize| {
        world.nodes[0]
            .replica
            .store_set(b"k", &bytes(&names[..count]), world.now)
            .unwrap();
    };
    store(&mut world, MAX_WATCHED_ENTRIES);
    world.del(0, "k");
    assert_eq!(received(&mailbox), (vec![], 2 * MAX_WATCHED_ENTRIES));

    store(&mut world, many);
    assert_eq!(received(&mailbox), (vec![many], 0));
    world.flush();
    world.del(1, "k");
    world.flush();
    assert_eq!(received(&mailbox), (vec![many], 0), "a peer's DEL");

    store(&mut world, many);
    world.nodes[0].replica.expire(b"k", 1, world.now).unwrap();
    mailbox.clear();
    world.advance(1000);
    assert_eq!(received(&mailbox), (vec![many], 0), "expiry");
    world.sadd(0, "k", "m");
    assert_eq!(received(&mailbox), (vec![], 1));
}

#[test]
#[ignore = "slow"]
fn a_long_trim_is_applied_at_once_and_reaches_peers() {
    let mut world = World::new(2);
    let now = world.now;
    let names = names(MAX_POPPED_ELEMENTS + 2000);
    for (run, values) in names.chunks(500).enumerate() {
        world.nodes[run % 2]
            .replica
            .push(Owner::SHARED, End::Right, b"k", &bytes(values), now)
            .unwrap();
        world.flush();
    }
    let mailbox = watch(&mut world, 0);
    let elements = world.nodes[0].elements(b"k", now).unwrap();
    let trimmed: Vec<ElementKey> = elements
        .map(|(name, _)| name)
        .take(names.len() - 1)
        .collect();
    world.nodes[0].remove_elements(b"k", &trimmed, now);
    assert_eq!(received(&mailbox), (vec![1999], MAX_POPPED_ELEMENTS));
    world.flush();
    assert_eq!(
        world.nodes[1].lrange(b"k", 0, -1, now).unwrap(),
        names[names.len() - 1..]
    );
    world.assert_converged();
    world.check_invariants();
}

#[test]
fn lengths_follow_writes_while_an_owner_is_down() {
    let mut world = World::new(2);
    let now = world.now;
    let add = |world: &mut World, node: usize, player: usize| {
        let name = player.to_string();
        let replica = &mut world.nodes[node].replica;
        replica
            .sadd(Owner::NODE, b"set", &[name.as_bytes()], now)
            .unwrap();
        replica
            .hincrby(Owner::NODE, b"hash", name.as_bytes(), 1, now)
            .unwrap();
        replica
            .push(Owner::NODE, End::Right, b"list", &[name.as_bytes()], now)
            .unwrap();
    };
    let lengths = |world: &World| {
        let node = &world.nodes[0];
        [
            node.scard(b"set", now),
            node.hlen(b"hash", now),
            node.llen(b"list", now),
        ]
        .map(Result::unwrap)
    };
    (0..100).for_each(|player| add(&mut world, 1, player));
    world.flush();
    world.mark_down(1);
    assert_eq!(lengths(&world), [0; 3]);
    (90..120).for_each(|player| add(&mut world, 0, player));
    assert_eq!(lengths(&world), [30; 3]);
    world.introduce(0, 1);
    world.flush();
    assert_eq!(lengths(&world), [120, 120, 130]);
    world.mark_gone_at(0, 1);
    assert_eq!(lengths(&world), [30; 3]);
    world.work();
    assert_eq!(lengths(&world), [30; 3]);
    world.check_invariants();
}

#[test]
fn counting_keys_while_a_node_is_down_visits_only_the_keys_in_which_it_owns_entries() {
    let mut world = World::new(2);
    let now = world.now;
    for key in ["shared", "both"] {
        world.sadd(0, key, "m");
    }
    world.nodes[0]
        .replica
        .set(Owner::NODE, b"of the survivor", b"v", None, now)
        .unwrap();
    let replica = &mut world.nodes[1].replica;
    replica
        .sadd(Owner::NODE, b"both", &[b"a", b"b"], now)
        .unwrap();
    replica
        .sadd(Owner::NODE, b"set", &[b"a", b"b", b"c"], now)
        .unwrap();
    replica
        .set(Owner::NODE, b"string", b"v", None, now)
        .unwrap();
    world.flush();
    world.mark_down(1);
    let node = &world.nodes[0];
    let visited: Vec<&[u8]> = node
        .keyspace
        .ledger
        .keys_owned_by(|origin| origin != node.me)
        .map(|key| &**key)
        .collect();
    assert_eq!(visited, [&b"both"[..], b"set", b"string"]);
    assert_eq!(node.keys(now).len(), 3);
    world.introduce(0, 1);
    world.flush();
    assert_eq!(world.nodes[0].keys(now).len(), 5);
}

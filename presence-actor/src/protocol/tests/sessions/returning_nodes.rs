//! A node that returns is shown once its writes have been applied, or after ten seconds.

use crate::format::dot::Owner;
use crate::protocol::StateEvent;
use crate::protocol::tests::world::World;
use crate::types::limits::Limits;

const ROUNDS_OF_10_S: usize = 50;

/// Node 0 is Down on node 1, and one of its two players has quit since.
fn after_outage(world: &mut World, owner: Owner) {
    for player in ["ann", "bob"] {
        world.sadd_as(owner, 0, "online", player);
    }
    world.flush();
    world.set_status(1, 0, false);
    world.srem(0, "online", "bob");
}

fn warnings(world: &mut World) -> usize {
    let events = std::iter::from_fn(|| world.nodes[1].poll_event());
    (events.filter(|it| matches!(it, StateEvent::ShownWhileLagging { .. }))).count()
}

#[test]
fn a_returning_node_is_hidden_until_its_writes_are_applied() {
    for has_link_survived in [false, true] {
        let mut world = World::new(2);
        after_outage(&mut world, Owner(7));
        if !has_link_survived {
            world.cut(0, 1);
        }
        world.introduce(0, 1);
        let mut writes = Vec::new();
        for (from, to) in [(1, 0), (0, 1), (1, 0), (0, 1)] {
            writes.extend(world.deliver_all_but_ops(from, to));
        }
        assert_eq!(world.smembers(1, "online"), [""; 0]);
        assert_eq!(world.nodes[1].held_nodes().count(), 1);
        for frame in &writes {
            world.deliver_frame(frame);
        }
        assert_eq!(world.smembers(1, "online"), ["ann"]);
        assert_eq!(world.nodes[1].held_nodes().count(), 0);
        assert_eq!(warnings(&mut world), 0);
    }
}

/// A longer wait would hide entries whose writes this node has acknowledged, or whose messages it has
/// delivered.
#[test]
fn a_returning_node_is_shown_although_a_later_removal_is_in_flight() {
    let mut world = World::new(2);
    after_outage(&mut world, Owner(7));
    world.cut(0, 1);
    world.introduce(0, 1);
    let mut writes = Vec::new();
    for (from, to) in [(1, 0), (0, 1), (1, 0), (0, 1)] {
        writes.extend(world.deliver_all_but_ops(from, to));
    }
    world.srem(0, "online", "ann");
    for frame in &writes {
        world.deliver_frame(frame);
    }
    assert_eq!(world.smembers(1, "online"), ["ann"]);
    world.flush();
    assert_eq!(world.smembers(1, "online"), [""; 0]);
}

#[test]
fn a_node_that_does_not_catch_up_is_shown_after_ten_seconds_even_if_it_flaps() {
    let mut world = World::new(2);
    after_outage(&mut world, Owner(7));
    world.cut(0, 1);
    let suspicions = world.nodes[1].suspicions();
    for rounds in [20, ROUNDS_OF_10_S - 21] {
        world.set_status(1, 0, false);
        world.run_rounds(ROUNDS_OF_10_S);
        world.set_status(1, 0, true);
        world.run_rounds(rounds);
        assert_eq!(world.smembers(1, "online"), [""; 0]);
    }
    world.run_rounds(1);
    assert_eq!(world.smembers(1, "online"), ["ann", "bob"]);
    assert_eq!(warnings(&mut world), 1);
    assert_eq!(world.nodes[1].suspicions(), suspicions + 1);
}

#[test]
fn the_grace_period_of_clients_does_not_end_while_their_node_catches_up() {
    let limits = Limits {
        client_grace: std::time::Duration::from_secs(2),
        ..Limits::default()
    };
    let mut world = World::with_limits(2, &limits);
    let session = world.nodes[0].replica.open_client_session();
    after_outage(&mut world, session.owner());
    world.cut(0, 1);
    world.run_rounds(5);
    world.set_status(1, 0, true);
    for _ in 0..=ROUNDS_OF_10_S {
        world.run_rounds(1);
        assert_eq!(world.smembers(1, "online"), ["ann", "bob"]);
    }
}

#[test]
fn the_entries_of_a_new_incarnation_lose_to_those_written_while_it_was_away() {
    let mut world = World::new(2);
    let write = |world: &mut World, node: usize, value: &[u8]| {
        world.advance(1_000);
        let (now, replica) = (world.now, &mut world.nodes[node].replica);
        replica.set(Owner(7), b"string", value, None, now).unwrap();
        replica
            .hset(Owner(7), b"hash", &[b"f", value], now)
            .unwrap();
    };
    write(&mut world, 0, b"old");
    world.sadd_as(Owner(7), 0, "mixed", "old");
    world.flush();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    write(&mut world, 1, b"new");
    let (now, replica) = (world.now, &mut world.nodes[1].replica);
    replica
        .hset(Owner(7), b"mixed", &[b"f", b"new"], now)
        .unwrap();
    world.advance(1_000);
    world.reincarnate(0);
    world.introduce(0, 1);
    world.settle();
    assert_eq!(world.get_on_all("string").as_deref(), Some("new"));
    for node in &world.nodes {
        for key in [&b"hash"[..], b"mixed"] {
            assert_eq!(node.hget(key, b"f", world.now).unwrap().unwrap(), "new");
        }
    }
}

//! When a writer receives confirmation that its operations were applied.

use crate::protocol::tests::world::World;

/// Node 0 has written, and has sent nothing yet.
fn with_unsent_write() -> World {
    let mut world = World::new(2);
    world.subscribe(0, "topic");
    world.flush();
    world.set(0, "k", "v");
    world
}

/// Transmits only from nodes that have frames pending, as the network shell does.
fn is_confirmed(world: &mut World) -> bool {
    for (from, to) in [(0, 1), (1, 0)] {
        if !world.nodes[from].peers_with_output().is_empty() {
            world.transmit(from, usize::MAX);
        }
        while world.deliver(from, to, false) {}
    }
    world.nodes[0].unacked_ops() == 0
}

#[test]
fn a_confirmation_is_delayed_until_a_gossip_round_a_waiting_writer_or_many_writes() {
    let causes: [fn(&mut World); 4] = [
        |world| world.gossip(1),
        |world| world.nodes[0].request_acks(),
        |world| drop(world.nodes[0].close()),
        |world| world.fill(0, "set", 1_000),
    ];
    for cause in causes {
        let mut world = with_unsent_write();
        assert!(!is_confirmed(&mut world));
        world.nodes[1].publish(b"topic", b"").unwrap();
        assert!(!is_confirmed(&mut world));
        cause(&mut world);
        world.flush();
        assert!(is_confirmed(&mut world));
    }
}

#[test]
fn every_peer_confirms_within_two_cycles_of_gossip() {
    let mut world = World::new(8);
    for _ in 0..10 {
        world.set(0, "k", "v");
        world.flush();
        world.run_rounds(2 * 7 - 1);
        assert_eq!(world.nodes[0].unacked_ops(), 0);
    }
}

#[test]
fn a_wait_outlasts_a_broken_link() {
    let mut world = with_unsent_write();
    world.nodes[0].request_acks();
    world.cut(0, 1);
    world.link(0, 1);
    world.flush();
    assert_eq!(world.nodes[0].unacked_ops(), 0);
}

#[test]
fn a_wait_sent_before_its_operation_applies_only_to_that_operation() {
    let mut world = with_unsent_write();
    world.nodes[0].request_acks();
    assert!(is_confirmed(&mut world));
    world.set(0, "k", "w");
    assert!(!is_confirmed(&mut world));
}

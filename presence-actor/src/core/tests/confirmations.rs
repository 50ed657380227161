//! When a writer receives confirmation that its operations were applied.

use headcount_cluster::link::handshake::PROTOCOL_MAX;

use super::world::World;

/// Node 0 has written, and has sent nothing yet.
fn with_unsent_write(version: u16) -> World {
    let mut world = World::new(2);
    world.cut(0, 1);
    world.link_with_version(version, 0, 1);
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
fn a_confirmation_is_delayed_until_a_frame_a_release_or_a_waiting_writer() {
    let causes: [fn(&mut World); 4] = [
        |world| _ = world.nodes[1].publish(b"topic", b""),
        |world| world.nodes[1].flush_acks(),
        |world| world.nodes[0].request_acks(),
        |world| world.nodes[0].close(),
    ];
    for cause in causes {
        let mut world = with_unsent_write(PROTOCOL_MAX);
        assert!(!is_confirmed(&mut world) && world.nodes[1].has_delayed_acks());
        cause(&mut world);
        assert!(is_confirmed(&mut world));
    }
}

#[test]
fn a_wait_sent_before_its_operation_applies_only_to_that_operation() {
    let mut world = with_unsent_write(PROTOCOL_MAX);
    world.nodes[0].request_acks();
    assert!(is_confirmed(&mut world));
    world.set(0, "k", "w");
    assert!(!is_confirmed(&mut world));
}

#[test]
fn an_older_peer_is_confirmed_at_once_and_is_not_sent_waits() {
    for version in [1, 2] {
        let mut world = with_unsent_write(version);
        world.transmit(0, usize::MAX);
        world.nodes[0].request_acks();
        assert_eq!(world.nodes[0].peers_with_output(), []);
        assert!(is_confirmed(&mut world));
    }
}

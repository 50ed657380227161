//! Whether writers wait for peers from which no frame has been read.

use crate::protocol::tests::world::World;

/// Whether node 0's writers wait a second after a burst that its peers have not acknowledged.
fn waits_for_silent_peers(has_unread_frames: bool) -> bool {
    let mut world = World::new(3);
    for _ in 0..300 {
        world.incrby(0, "burst", 1);
    }
    let mut waits = false;
    for _ in 0..100 {
        world.advance(10);
        waits = world.nodes[0].update_backpressure(has_unread_frames, world.now);
    }
    assert_eq!(world.nodes[0].stats().write_pauses, 1);
    waits
}

#[test]
fn peers_are_silent_only_to_a_node_that_has_read_all_frames() {
    assert!(!waits_for_silent_peers(false));
    assert!(waits_for_silent_peers(true));
}

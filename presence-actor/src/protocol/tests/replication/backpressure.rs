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

/// For how long node 0's writers still wait after the last bytes from peers that have acknowledged nothing.
fn wait_after_bytes_for(heard_ms: u64) -> u64 {
    let mut world = World::new(3);
    for _ in 0..300 {
        world.incrby(0, "burst", 1);
    }
    for _ in 0..heard_ms / 10 {
        world.advance(10);
        for peer in 1..3 {
            let origin = world.nodes[peer].origin();
            world.nodes[0].record_bytes(origin, world.now);
        }
        world.nodes[0].update_backpressure(false, world.now);
    }
    let heard_at = world.now;
    while world.nodes[0].update_backpressure(false, world.now) {
        world.advance(10);
    }
    world.now.since_ms(heard_at)
}

#[test]
fn peers_that_have_been_heard_for_longer_may_be_silent_for_longer_up_to_a_limit() {
    let waits = [500, 1_000, 5_000, 60_000].map(wait_after_bytes_for);
    assert!(waits[0] >= 250, "{waits:?}");
    assert_eq!(waits[1], waits[0] + 500, "{waits:?}");
    assert_eq!(waits[2], waits[3], "{waits:?}");
    assert!(waits[3] < 1_600, "{waits:?}");
}

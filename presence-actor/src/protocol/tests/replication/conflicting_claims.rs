//! The claims that both sides of a partition wrote stay distinguishable until one is chosen.

use crate::format::atomic::AtomicReply;
use crate::protocol::tests::world::World;

const KEY: &str = "headcount:actor:1:kind:id";

fn with_conflict() -> World {
    let mut world = World::new(2);
    world.cut(0, 1);
    world.set(0, KEY, "earlier");
    world.advance(10);
    world.set(1, KEY, "later");
    world.link(0, 1);
    world.settle();
    world
}

fn replaces(world: &mut World, expected: &[u8]) -> bool {
    let (now, replica) = (world.now, &mut world.nodes[0].replica);
    let reply = replica.compare_and_set(
        KEY.as_bytes(),
        Some(expected),
        Some(b"new"),
        None,
        None,
        now,
    );
    reply.unwrap() == AtomicReply::Flag(true)
}

#[test]
fn only_a_call_that_expects_all_claims_replaces_them_even_on_a_full_node() {
    let mut world = with_conflict();
    let values = [0, 1].map(|node| world.nodes[node].conflicting_values(KEY.as_bytes(), None));
    assert_eq!(values, [["earlier", "later"], ["later", "earlier"]]);
    assert!(!replaces(&mut world, b"later"));
    world.nodes[0].replica.limits.max_memory_bytes = 1;
    let expected = world.nodes[1].expected_value(KEY.as_bytes(), world.now);
    assert!(replaces(&mut world, &expected.unwrap().unwrap()));
    assert!(replaces(&mut world, b"new"));
}

#[test]
fn a_later_claim_of_the_own_side_stays_the_first() {
    let mut world = World::new(3);
    world.isolate(2);
    world.set(0, KEY, "own");
    world.set(2, KEY, "other");
    world.flush();
    world.cut(0, 1);
    world.link(1, 2);
    world.flush();
    assert_eq!(
        world.nodes[1].conflicting_values(KEY.as_bytes(), None),
        ["own", "other"]
    );
    world.set(0, KEY, "renewed");
    world.link(0, 1);
    world.flush();
    assert_eq!(
        world.nodes[1].conflicting_values(KEY.as_bytes(), None),
        ["renewed", "other"]
    );
}

//! Reordering of operations, requests and replies.
//!
//! These frames can arrive in a different order than they were produced in. That must not be
//! visible to a caller.

use super::*;

/// The request may overtake the caller's own push. The leader must apply the push first.
#[test]
fn a_pop_sees_an_earlier_push_from_the_same_node() {
    let mut world = World::new(2);
    world.push(1, KEY, &["a"]);
    let mut popped = world.call(1, pop(KEY));
    world.flush_frame_by_frame();
    assert_eq!(
        popped.outcome(),
        Some(Ok(value("a"))),
        "pushed on this node before it popped"
    );
}

/// The request may overtake the caller's own write. The leader must not treat the key as missing.
#[test]
fn set_nx_sees_an_earlier_set_from_the_same_node() {
    let mut world = World::new(2);
    world.set(1, KEY, "mine");
    let mut nx = world.call(
        1,
        AtomicCommand::SetNx {
            key: key(KEY),
            value: key("other"),
            seconds: None,
        },
    );
    world.flush_frame_by_frame();
    assert_eq!(
        nx.outcome(),
        Some(Ok(AtomicReply::Flag(false))),
        "and the value is {:?}",
        world.get_on_all(KEY)
    );
}

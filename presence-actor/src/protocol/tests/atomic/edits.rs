//! Atomic edits are executed once.

use super::*;
use crate::format::atomic::{Edit, WriteCondition};
use crate::protocol::tests::world::drain;

type Prepare = fn(&mut World, &str);

#[test]
fn the_next_home_does_not_repeat_an_edit_that_a_live_node_has_seen() {
    let field = |value: Option<&str>, condition| Edit::SetField {
        field: key("f"),
        value: value.map(key),
        condition,
    };
    let cases: [(Prepare, Edit, AtomicReply); 5] = [
        (
            |world, name| world.set(0, name, "a"),
            Edit::Splice {
                offset: None,
                bytes: key("b"),
            },
            AtomicReply::Number(2),
        ),
        (
            |world, name| world.set(0, name, "a"),
            Edit::GetDel,
            value("a"),
        ),
        (
            |world, name| _ = world.sadd(0, name, "m"),
            Edit::PopMember { seed: 1 },
            value("m"),
        ),
        (
            |_, _| {},
            field(Some("1"), WriteCondition::IF_MISSING),
            AtomicReply::Nil,
        ),
        (
            |world, name| {
                _ = world.nodes[0].replica.hset(
                    crate::Owner::SHARED,
                    name.as_bytes(),
                    &[b"f", b"1"],
                    world.now,
                );
            },
            field(None, WriteCondition::if_equal(b"1")),
            value("1"),
        ),
    ];
    for (prepare, edit, expected) in cases {
        let mut world = World::new(3);
        let name = world.key_with_home(2);
        prepare(&mut world, &name);
        let mut warm = world.call(
            0,
            AtomicCommand::CompareAndSet {
                key: key(&name),
                expected: Some(key("no")),
                new: None,
                seconds: None,
            },
        );
        world.flush();
        assert!(warm.outcome().is_some(), "the home serves");
        let before = world.nodes[2].last_seq();
        let mut call = world.call(
            0,
            AtomicCommand::Edit {
                key: key(&name),
                edit: edit.clone(),
            },
        );
        world.transmit(0, usize::MAX);
        while world.deliver(0, 2, false) {}
        world.work();
        assert!(world.nodes[2].last_seq() > before, "{edit:?} is executed");
        world.transmit(2, usize::MAX);
        while world.deliver(2, 1, false) {}
        world.isolate(2);
        world.mark_down(2);
        world.run_rounds(30);
        assert_eq!(call.outcome(), Some(Ok(expected)), "{edit:?}");
        assert_eq!(
            world.nodes[0].digest(),
            world.nodes[2].digest(),
            "{edit:?} was written once"
        );
    }
}

#[test]
fn a_trim_converges_with_a_concurrent_push_and_pop() {
    let mut world = World::new(3);
    let name = world.key_with_home(2);
    world.push(0, &name, &["a", "b", "c"]);
    world.flush();
    let now = world.now;
    let trimmed: Vec<_> = world.nodes[0]
        .elements(name.as_bytes(), now)
        .unwrap()
        .take(2)
        .map(|(it, _)| it)
        .collect();
    world.nodes[0].remove_elements(name.as_bytes(), &trimmed, now);
    world.push(1, &name, &["d"]);
    let mut call = world.call(2, pop(&name));
    world.settle_and_prune();
    let popped = call.outcome().unwrap().unwrap();
    let remaining = if popped == value("a") {
        vec!["c", "d"]
    } else {
        vec!["d"]
    };
    assert_eq!(world.elements(1, &name), remaining, "{popped:?}");
    world.assert_converged();
    world.assert_no_open_calls();
}

#[test]
fn an_lrem_that_is_concurrent_with_a_pop_of_its_element_is_reported() {
    // Only the latest 1,024 removals are remembered.
    for (claimed, later, is_reported) in [(0, 1023, true), (0, 1024, false), (1, 0, false)] {
        let mut world = World::new(3);
        let name = world.key_with_home(2);
        let mut lease_request = world.call(2, pop(&name));
        world.flush();
        assert!(lease_request.outcome().is_some());
        world.push(0, &name, &["a", "b"]);
        world.flush();
        let (now, key) = (world.now, name.as_bytes());
        let elements = world.nodes[0].elements(key, now).unwrap();
        let element = elements.map(|(it, _)| it).nth(claimed).unwrap();
        let mut call = world.call(2, pop(&name));
        world.nodes[0].claim_elements(key, &[element], now);
        for _ in 0..later {
            world.push(0, "other", &["x"]);
            let (element, _) = (world.nodes[0].elements(b"other", now).unwrap().next()).unwrap();
            world.nodes[0].claim_elements(b"other", &[element], now);
        }
        world.settle();
        assert_eq!(call.outcome(), Some(Ok(value("a"))));
        let key = key.to_vec().into();
        let expected = crate::protocol::StateEvent::ElementRemovedTwice { key };
        let mut events = std::iter::from_fn(|| world.nodes[0].poll_event());
        assert_eq!(events.any(|event| event == expected), is_reported);
    }
}

#[test]
fn a_message_waits_at_its_subscriber_for_what_a_home_wrote_for_its_publisher() {
    let mut world = World::new(3);
    let (name, mailbox) = (world.key_with_home(2), world.subscribe(1, "news"));
    world.call(0, incr(&name));
    world.flush();
    let mut call = world.call(0, incr(&name));
    for (from, to) in [(0, 2), (2, 0)] {
        world.transmit(from, usize::MAX);
        while world.deliver(from, to, false) {}
        world.work();
    }
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(2))));
    world.nodes[0].publish(b"news", b"").unwrap();
    world.transmit(0, usize::MAX);
    while world.deliver(0, 1, false) {}
    assert_eq!(
        (drain(&mailbox).len(), world.get(1, &name).as_deref()),
        (0, Some("1"))
    );
    world.flush();
    assert_eq!(
        (drain(&mailbox).len(), world.get(1, &name).as_deref()),
        (1, Some("2"))
    );
    world.settle_and_prune();
    world.assert_converged();
}

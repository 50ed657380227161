//! Atomic edits are executed once.

use super::*;
use crate::format::atomic::{Edit, WriteCondition};
use crate::protocol::tests::world::drain;

type Prepare = fn(&mut World);

#[test]
fn the_next_leader_does_not_repeat_an_edit_that_a_live_node_has_seen() {
    let field = |value: Option<&str>, condition| Edit::SetField {
        field: key("f"),
        value: value.map(key),
        condition,
    };
    let cases: [(Prepare, Edit, AtomicReply); 5] = [
        (
            |world| world.set(0, KEY, "a"),
            Edit::Splice {
                offset: None,
                bytes: key("b"),
            },
            AtomicReply::Number(2),
        ),
        (|world| world.set(0, KEY, "a"), Edit::GetDel, value("a")),
        (
            |world| _ = world.sadd(0, KEY, "m"),
            Edit::PopMember { seed: 1 },
            value("m"),
        ),
        (
            |_| {},
            field(Some("1"), WriteCondition::IF_MISSING),
            AtomicReply::Nil,
        ),
        (
            |world| {
                _ = world.nodes[0].replica.hset(
                    crate::Owner::SHARED,
                    KEY.as_bytes(),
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
        prepare(&mut world);
        world.flush();
        let before = world.nodes[0].digest();
        let mut call = world.call(
            1,
            AtomicCommand::Edit {
                key: key(KEY),
                edit: edit.clone(),
            },
        );
        world.commit_without_caller();
        let executed = world.nodes[0].digest();
        assert_ne!(executed, before, "{edit:?} is executed");
        world.mark_down(0);
        world.run_rounds(30);
        assert_eq!(call.outcome(), Some(Ok(expected)), "{edit:?}");
        assert_eq!(
            world.nodes[1].digest(),
            executed,
            "{edit:?} was written once"
        );
    }
}

#[test]
fn a_trim_converges_with_a_concurrent_push_and_pop() {
    let mut world = World::new(3);
    world.push(0, KEY, &["a", "b", "c"]);
    world.flush();
    let now = world.now;
    let trimmed: Vec<_> = world.nodes[0]
        .elements(KEY.as_bytes(), now)
        .unwrap()
        .take(2)
        .map(|(it, _)| it)
        .collect();
    world.nodes[0].remove_elements(KEY.as_bytes(), &trimmed, now);
    world.push(1, KEY, &["d"]);
    let mut call = world.call(2, pop(KEY));
    world.settle_and_prune();
    let popped = call.outcome().unwrap().unwrap();
    let remaining = if popped == value("a") {
        vec!["c", "d"]
    } else {
        vec!["d"]
    };
    assert_eq!(world.elements(1, KEY), remaining, "{popped:?}");
    world.assert_converged();
    world.assert_no_open_calls();
}

#[test]
fn an_lrem_that_is_concurrent_with_a_pop_of_its_element_is_reported() {
    // Only the latest 1,024 removals are remembered.
    for (claimed, later, is_reported) in [(0, 1023, true), (0, 1024, false), (1, 0, false)] {
        let mut world = World::new(3);
        world.push(0, KEY, &["a", "b"]);
        world.flush();
        let (now, key) = (world.now, KEY.as_bytes());
        let elements = world.nodes[0].elements(key, now).unwrap();
        let element = elements.map(|(it, _)| it).nth(claimed).unwrap();
        let mut call = world.call(0, pop(KEY));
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
fn a_message_waits_at_its_subscriber_for_what_a_leader_wrote_for_its_publisher() {
    let mut world = World::new(3);
    let mailbox = world.subscribe(2, "news");
    world.call(1, incr(KEY));
    world.flush();
    let mut call = world.call(1, incr(KEY));
    world.exchange(&[0, 1]);
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(2))));
    world.nodes[1].publish(b"news", b"").unwrap();
    world.deliver_all(1, 2);
    assert_eq!(
        (drain(&mailbox).len(), world.get(2, KEY).as_deref()),
        (0, Some("1"))
    );
    world.flush();
    assert_eq!(
        (drain(&mailbox).len(), world.get(2, KEY).as_deref()),
        (1, Some("2"))
    );
    world.settle_and_prune();
    world.assert_converged();
}

#[test]
fn the_leaders_own_caller_learns_which_limit_an_edit_exceeds() {
    let mut world = World::new(1);
    let offset = Some(Limits::default().max_value_bytes as u64);
    let edit = Edit::Splice {
        offset,
        bytes: key("x"),
    };
    let mut call = world.call(
        0,
        AtomicCommand::Edit {
            key: key(KEY),
            edit,
        },
    );
    let error = call.outcome().unwrap().unwrap_err();
    assert!(
        matches!(
            error,
            Error::TooLarge {
                name: "max_value_bytes",
                ..
            }
        ),
        "{error}"
    );
}

//! G12: reads after a handoff.

use super::*;

/// Each handoff in the plan: the key that it guards, the sender's commands, and the receiver's.
const HANDOFFS: [(&str, &[&str], &str); 4] = [
    (
        "locked",
        &["SET lock first NX", "SET locked 1", "DEL lock"],
        "SET lock second NX",
    ),
    (
        "pushed",
        &["GETSET pushed 1", "RPUSH jobs job"],
        "LPOP jobs",
    ),
    (
        "swapped",
        &["SET swapped 1", "GETSET swap first"],
        "GETSET swap second",
    ),
    (
        "published",
        &["GETSET published 1", "PUBLISH news it"],
        "GET nothing",
    ),
];

/// A real history in which n0 hands four keys over to n1, and n2 reads them without having received
/// anything.
fn handoffs() -> History {
    let mut builder = StepList(Vec::new());
    builder.request(
        7_000,
        3,
        1,
        ClientRequest::Subscribe {
            topic: "news".to_owned(),
        },
    );
    let mut times = (8_000..).step_by(200);
    for (key, sent, received) in HANDOFFS {
        let read = format!("GET {key}");
        let commands =
            sent.iter()
                .map(|args| (0, *args))
                .chain([(1, received), (1, &read), (2, &read)]);
        for (node, args) in commands {
            builder.command(
                times.next().unwrap(),
                node as u32,
                node,
                HandleKind::Shared,
                args,
            );
        }
    }
    let plan = Plan {
        steps: builder.0,
        storm_ms: 20_000,
        calm_ms: 12_000,
        ..plan()
    };
    play(&plan, &mut CoreWorld::of(&plan))
}

/// The history with a read of `key` on `node` that finds nothing.
fn with_stale_read(history: &History, key: &str, node: usize) -> History {
    let mut history = history.clone();
    let read = ClientRequest::Command {
        via: HandleKind::Shared,
        words: format!("GET {key}"),
    };
    let request = history
        .requests
        .iter_mut()
        .find(|request| request.node == node && request.ask == read)
        .unwrap();
    request.answer.as_mut().unwrap().1 = Ok(Reply::Nil);
    history
}

#[test]
#[ignore = "slow"]
fn only_the_receiver_must_read_what_the_sender_wrote() {
    let history = handoffs();
    assert!(atomic::check_visibility(&history).is_kept());
    for (key, ..) in HANDOFFS {
        let verdict = atomic::check_visibility(&with_stale_read(&history, key, 1));
        assert!(
            verdict
                .broken
                .iter()
                .any(|violation| violation.words.contains("does not see")),
            "{key}: {verdict:?}"
        );
        assert!(
            atomic::check_visibility(&with_stale_read(&history, key, 2)).is_kept(),
            "{key}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_receiver_has_applied_the_senders_operations() {
    let mut history = handoffs();
    let sender = find_request(&mut history, "DEL lock").process.unwrap();
    find_request(&mut history, "GET locked")
        .saw
        .insert(sender, 0);
    let verdict = atomic::check_visibility(&history);
    assert!(
        verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("n1 has 0 of the")),
        "{verdict:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_lock_guards_nothing_if_it_was_refused_or_most_voters_were_lost() {
    let stale = with_stale_read(&handoffs(), "locked", 1);
    let mut refused = stale.clone();
    set_reply(&mut refused, "SET lock second NX", Reply::Nil);
    assert!(atomic::check_visibility(&refused).is_kept());
    let mut partitioned = stale;
    let cut = Step {
        at_ms: 7_500,
        event: plan::Event::Fault(Fault::Cut { from: 0, to: 1 }),
    };
    partitioned.plan.steps.insert(1, cut);
    assert!(!atomic::check_visibility(&partitioned).is_kept());
    lose_majority(&mut partitioned, 7_500);
    assert!(atomic::check_visibility(&partitioned).is_kept());
}

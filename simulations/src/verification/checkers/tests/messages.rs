//! G7: messages and change notifications.

use super::*;

#[test]
#[ignore = "slow"]
fn messages_must_arrive_once_and_in_order_or_be_counted_as_lost() {
    assert_rejects(topics::check, "published later", |history| {
        history.events.swap(1, 3);
    });
    assert_rejects(topics::check, "2 times", |history| {
        history.events.insert(2, history.events[1].clone());
    });
    assert_rejects(topics::check, "was never published there", |history| {
        let Event::Message { payload, .. } = &mut history.events[0].event else {
            panic!("not a message")
        };
        *payload = "other".into();
    });
    assert_rejects(topics::check, "was never published there", |history| {
        history.events[0].at = 1_000;
    });
    assert_rejects(topics::check, "was never published there", |history| {
        history.events[0].topic = "olds".to_owned();
    });
    assert_rejects(topics::check, "missed `PUBLISH news m2`", |history| {
        drop(history.events.remove(2));
    });
    assert_rejects(topics::check, "missed `PUBLISH news late`", |history| {
        history.events.clear();
    });
}

#[test]
#[ignore = "slow"]
fn a_subscriber_must_see_the_writes_that_preceded_a_message() {
    assert_rejects(causality::check, "but sees only 0 of them", |history| {
        history.events[3].saw.clear();
    });
    assert_rejects(causality::check, "received b\"m4\"", |history| {
        let mut requests = history.requests.iter();
        let publication = requests.find(|it| it.ask.to_string().contains("m4"));
        let publisher = publication.unwrap().process.unwrap();
        for received in &mut history.events {
            *received.saw.get_mut(&publisher).unwrap() -= 1;
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_subscribers_last_load_must_have_the_writes_of_missed_messages() {
    assert_rejects(reloads::check, "last loaded 0 operations", |history| {
        history.events.clear();
        let before_the_end = history.samples.len() - 1;
        for sample in &mut history.samples[..before_the_end] {
            (sample.nodes.iter_mut().flatten()).for_each(|node| node.vector.clear());
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_counted_message_loss_is_allowed() {
    // The node that counted the drop, the peer that it was for, and the time.
    for (by, of, between, passes) in [
        (0, 1, 15_000..15_400, true),
        (0, 2, 15_000..15_400, false),
        (2, 1, 15_000..15_400, false),
        (0, 1, 8_000..9_000, false),
        (0, 1, 19_000..20_000, false),
    ] {
        let mut history = real_history();
        history.events.remove(2);
        let peer = history.processes[of].origin;
        let count = |history: &mut History, from: u64| {
            let samples = history.samples.iter_mut().filter(|sample| sample.at > from);
            for observed in samples.filter_map(|sample| sample.nodes[by].as_mut()) {
                observed.stats.messages_dropped += 1;
                *observed.dropped_for.entry(peer).or_default() += 1;
            }
        };
        count(&mut history, between.start);
        assert_eq!(
            topics::check(&history).is_kept(),
            passes,
            "by {by} for {of} in {between:?}"
        );
        history.events.remove(2);
        assert!(
            !topics::check(&history).is_kept(),
            "one counted drop explains only one loss"
        );
        count(&mut history, between.end);
        let explains_two = passes && between.end < 16_000;
        assert_eq!(
            topics::check(&history).is_kept(),
            explains_two,
            "by {by} for {of} in {between:?}, twice"
        );
    }

    let mut history = real_history();
    history.events[2].event = Event::Gap { missed: Some(1) };
    assert!(topics::check(&history).is_kept());
    history.events.remove(5);
    assert!(
        !topics::check(&history).is_kept(),
        "a gap does not explain later losses"
    );
    history.events.remove(3);
    history.events[2].event = Event::Gap { missed: Some(3) };
    assert!(!topics::check(&history).is_kept(), "nor does a larger gap");
}

/// A fault's description, and a function that applies it to a history.
type NamedFault = (&'static str, fn(&mut History));

/// Changes a node's sample so that it is disconnected from another node.
type Disconnect = fn(&mut NodeSample, Origin);

/// A falsified history: the message from n0 to n1 at 15.2 s was lost without being counted.
fn history_with_lost_message() -> History {
    let mut history = real_history();
    history.events.remove(2);
    history
}

/// Adds a fault to the history's plan.
fn add_fault(history: &mut History, at_ms: u64, fault: Fault) {
    history.plan.steps.push(Step {
        at_ms,
        event: plan::Event::Fault(fault),
    });
    history.plan.steps.sort_by_key(|step| step.at_ms);
}

/// The samples around the time of the message.
fn samples_around_message(history: &mut History) -> impl Iterator<Item = &mut Sample> {
    history
        .samples
        .iter_mut()
        .filter(|sample| (12_000..20_000).contains(&sample.at))
}

/// Unlinks n0 and n2 around that time, and marks each as Down for the other.
fn disconnect_third_node(history: &mut History) {
    for sample in samples_around_message(history) {
        for (one, other) in [(0, 2), (2, 0)] {
            let other = node_mut(sample, other).origin;
            let observed = node_mut(sample, one);
            observed.linked.retain(|peer| *peer != other);
            observed.members.insert(other, MemberState::Down);
        }
    }
}

#[test]
#[ignore = "slow"]
fn faults_of_a_third_node_do_not_excuse_a_lost_message() {
    let faults: [NamedFault; 6] = [
        ("is cut off", |history| {
            add_fault(history, 13_000, Fault::Cut { from: 0, to: 2 });
            add_fault(history, 13_000, Fault::Cut { from: 2, to: 0 });
            disconnect_third_node(history);
        }),
        ("is behind a slow link and paused", |history| {
            add_fault(
                history,
                13_000,
                Fault::Narrow {
                    from: 0,
                    to: 2,
                    bytes_per_second: 200,
                },
            );
            add_fault(history, 14_000, Fault::Pause { node: 2 });
            samples_around_message(history).for_each(|sample| node_mut(sample, 2).paused = true);
        }),
        ("restarts", |history| {
            add_fault(history, 13_000, Fault::Crash { node: 2 });
            add_fault(history, 18_000, Fault::Start { node: 2 });
            let before = history
                .processes
                .iter_mut()
                .find(|process| process.node == 2)
                .unwrap();
            let mut after = before.clone();
            before.until = Some((13_000, ProcessEnd::Died));
            (after.origin, after.from) = (Origin(99), 18_000);
            history.processes.push(after);
            samples_around_message(history)
                .filter(|sample| sample.at < 18_000)
                .for_each(|sample| sample.nodes[2] = None);
        }),
        ("leaves", |history| {
            add_fault(history, 14_000, Fault::Leave { node: 2 });
        }),
        ("loads a snapshot that breaks", |history| {
            add_fault(history, 13_000, Fault::BreakSnapshot { from: 0, to: 2 });
            samples_around_message(history).for_each(|sample| node_mut(sample, 2).loading = true);
            let later = history
                .samples
                .iter_mut()
                .filter(|sample| sample.at > 14_500);
            later.for_each(|sample| sample.broken_snapshots = 1);
        }),
        (
            "is cut off and the subscriber's node loads a snapshot",
            |history| {
                disconnect_third_node(history);
                samples_around_message(history)
                    .for_each(|sample| node_mut(sample, 1).loading = true);
            },
        ),
    ];
    for (description, inject) in faults {
        let mut history = real_history();
        inject(&mut history);
        assert!(
            topics::check(&history).is_kept(),
            "no loss, while the third node {description}"
        );
        history.events.remove(2);
        assert!(
            !topics::check(&history).is_kept(),
            "an uncounted loss, while the third node {description}"
        );
        let peer = history
            .processes
            .iter()
            .find(|process| process.node == 1)
            .unwrap()
            .origin;
        for sample in history
            .samples
            .iter_mut()
            .filter(|sample| sample.at > 15_000)
        {
            node_mut(sample, 0).dropped_for.insert(peer, 1);
        }
        assert!(
            topics::check(&history).is_kept(),
            "a counted loss, while the third node {description}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn faults_between_publisher_and_subscriber_excuse_a_lost_message() {
    for fault in [
        Fault::Cut { from: 0, to: 1 },
        Fault::Cut { from: 1, to: 0 },
        Fault::Lose {
            from: 0,
            to: 1,
            percent: 5,
        },
        Fault::Narrow {
            from: 0,
            to: 1,
            bytes_per_second: 200,
        },
        Fault::Delay {
            from: 1,
            to: 0,
            min_ms: 1,
            max_ms: 4_000,
        },
        Fault::Clog {
            from: 0,
            to: 1,
            ms: 500,
        },
        Fault::Pause { node: 1 },
        Fault::Leave { node: 0 },
    ] {
        let mut history = history_with_lost_message();
        add_fault(&mut history, 15_100, fault);
        assert!(topics::check(&history).is_kept(), "{fault}");
    }
    let disconnects: [Disconnect; 4] = [
        |observed, other| *observed.members.get_mut(&other).unwrap() = MemberState::Down,
        |observed, other| observed.linked.retain(|peer| *peer != other),
        |observed, _| observed.ready = false,
        |observed, _| observed.paused = true,
    ];
    for (index, disconnect) in disconnects.iter().enumerate() {
        for (node, other) in [(0, 1), (1, 0), (2, 0)] {
            let mut history = history_with_lost_message();
            for sample in samples_around_message(&mut history) {
                let other = node_mut(sample, other).origin;
                disconnect(node_mut(sample, node), other);
            }
            assert_eq!(
                topics::check(&history).is_kept(),
                node < 2,
                "n{node} and n{other}, {index}"
            );
        }
    }
    for (pair, passes) in [([0, 1], true), ([1, 0], true), ([0, 2], false)] {
        let mut history = history_with_lost_message();
        add_fault(
            &mut history,
            13_000,
            Fault::BreakSnapshot {
                from: pair[0],
                to: pair[1],
            },
        );
        history
            .samples
            .iter_mut()
            .filter(|sample| sample.at > 14_500)
            .for_each(|sample| sample.broken_snapshots = 1);
        assert_eq!(topics::check(&history).is_kept(), passes, "{pair:?}");
    }
    let mut history = history_with_lost_message();
    let process = history
        .processes
        .iter_mut()
        .find(|process| process.node == 1)
        .unwrap();
    process.until = Some((18_100, ProcessEnd::Reincarnated));
    let mut next = process.clone();
    (next.origin, next.from, next.until) = (Origin(99), 18_100, None);
    history.processes.push(next);
    assert!(
        topics::check(&history).is_kept(),
        "the subscriber's node had been declared Gone"
    );
}

#[test]
#[ignore = "slow"]
fn a_cut_link_does_not_excuse_losing_a_local_message() {
    for (fault, passes) in [
        (Fault::Cut { from: 0, to: 1 }, false),
        (Fault::Pause { node: 1 }, true),
    ] {
        let mut history = history_with_lost_message();
        add_fault(&mut history, 13_000, fault);
        let subscriber = history
            .processes
            .iter()
            .find(|process| process.node == 1)
            .unwrap()
            .origin;
        let lost = find_request(&mut history, "PUBLISH news m2");
        (lost.node, lost.process) = (1, Some(subscriber));
        lost.saw.clear();
        assert_eq!(topics::check(&history).is_kept(), passes, "{fault}");
    }
}

/// A message waits on the subscriber's node for the publisher's earlier writes, which may wait for
/// a third node's.
#[test]
#[ignore = "slow"]
fn a_message_may_wait_for_the_writes_of_an_unreachable_third_node() {
    let lags = |history: &mut History| {
        for sample in samples_around_message(history) {
            let author = node_mut(sample, 0).origin;
            *node_mut(sample, 1).vector.get_mut(&author).unwrap() = 1;
        }
    };
    let mut history = history_with_lost_message();
    lags(&mut history);
    assert!(
        !topics::check(&history).is_kept(),
        "a healthy cluster must not delay a message this long"
    );
    disconnect_third_node(&mut history);
    assert!(
        topics::check(&history).is_kept(),
        "{:?}",
        topics::check(&history)
    );
}

/// A subscriber stops reading at 16.5 s and never resumes. Its process dies at 25.5 s.
fn history_with_unread_message() -> History {
    let mut history = real_history();
    let process = history.events[0].process;
    history
        .processes
        .iter_mut()
        .find(|of| of.origin == process)
        .unwrap()
        .until = Some((25_500, ProcessEnd::Died));
    history
        .events
        .retain(|received| received.at < 16_500 || received.topic != "news");
    history
}

#[test]
#[ignore = "slow"]
fn messages_unread_when_a_process_dies_are_not_counted_as_missed() {
    let mut history = history_with_unread_message();
    history
        .requests
        .retain(|request| request.ask != ClientRequest::Listen);
    assert!(topics::check(&history).is_kept());
    let stop_reading = history
        .requests
        .iter_mut()
        .find(|request| request.ask == ClientRequest::Dawdle)
        .unwrap();
    stop_reading.process = Some(Origin(99));
    assert!(
        !topics::check(&history).is_kept(),
        "the client stopped reading only on another process"
    );
    history
        .requests
        .retain(|request| request.ask != ClientRequest::Dawdle);
    assert!(!topics::check(&history).is_kept());
}

/// A node may die while it is paused, after its client has asked to resume reading.
#[test]
#[ignore = "slow"]
fn messages_unread_by_a_process_paused_until_its_death_are_not_missed() {
    // When the client resumes reading, and when the pause that starts at 21 s ends.
    for (resumes_at, paused_until, passes) in [
        (23_000, 30_000, true),
        (21_000, 30_000, true),
        (25_500, 24_000, true),
        (20_500, 30_000, false),
        (23_000, 24_000, false),
        (24_500, 24_000, false),
    ] {
        let mut history = history_with_unread_message();
        history
            .requests
            .iter_mut()
            .find(|request| request.ask == ClientRequest::Listen)
            .unwrap()
            .at = resumes_at;
        add_fault(&mut history, 21_000, Fault::Pause { node: 1 });
        add_fault(&mut history, paused_until, Fault::Resume { node: 1 });
        let meanwhile = history
            .samples
            .iter_mut()
            .filter(|sample| (21_000..paused_until).contains(&sample.at));
        meanwhile.for_each(|sample| node_mut(sample, 1).paused = true);
        assert_eq!(
            topics::check(&history).is_kept(),
            passes,
            "reads from {resumes_at}, paused until {paused_until}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn watchers_and_presence_trackers_must_match_the_stored_state() {
    let check = watchers::check;
    assert_rejects(check, "but the node shows", |history| {
        history.copies[0].known = KeyContents::Missing;
    });
    assert_rejects(check, "but the node shows", |history| {
        set_final_value(history, "set", |visible| *visible = KeyContents::Missing);
    });
    assert_rejects(check, "an inconsistent change", |history| {
        history.copies[0].misfit = Some((9_000, "a change".to_owned()));
    });
    let key = "headcount:presence:room";
    assert_rejects(check, "the tracked sessions are", |history| {
        set_final_value(history, key, |visible| *visible = KeyContents::Missing);
    });
    assert_rejects(check, "the tracked sessions are", |history| {
        let is_untrack = |request: &RequestRecord| request.ask == ClientRequest::Untrack;
        history.requests.retain(|request| !is_untrack(request));
    });
    assert_rejects(leaks::check, "watches is", |history| {
        drop(history.copies.pop());
    });
}

#[test]
#[ignore = "slow"]
fn a_pattern_subscription_must_deliver_matching_messages_with_its_pattern() {
    fn by_pattern(history: &mut History) -> &mut ReceivedEvent {
        history
            .events
            .iter_mut()
            .find(|received| received.is_pattern)
            .unwrap()
    }
    assert_rejects(topics::check, "as a match for", |history| {
        let Event::Message { pattern, .. } = &mut by_pattern(history).event else {
            panic!("not a message")
        };
        *pattern = None;
    });
    assert_rejects(topics::check, "was never published there", |history| {
        let Event::Message { topic, .. } = &mut by_pattern(history).event else {
            panic!("not a message")
        };
        *topic = "news".into();
    });
    assert_rejects(topics::check, "missed `PUBLISH olds second`", |history| {
        let is_second = |received: &&ReceivedEvent| matches!(&received.event, Event::Message { payload, .. } if payload == "second");
        let index = history
            .events
            .iter()
            .position(|received| is_second(&received))
            .unwrap();
        history.events.remove(index);
    });
    // After the pattern is unsubscribed, its messages are no longer due.
    let mut history = real_history();
    let mut end = history
        .requests
        .iter()
        .find(|request| matches!(request.ask, ClientRequest::SubscribePattern { .. }))
        .unwrap()
        .clone();
    (end.ask, end.at) = (
        ClientRequest::UnsubscribePattern {
            pattern: "ol*".to_owned(),
        },
        15_000,
    );
    history.requests.push(end);
    history.events.retain(|received| !received.is_pattern);
    assert!(
        topics::check(&history).is_kept(),
        "{:?}",
        topics::check(&history)
    );
}

/// A client may cancel a change of its metadata while its node is paused.
#[test]
#[ignore = "slow"]
fn a_track_request_that_never_started_does_not_end_a_presence() {
    for (begun, passes) in [(None, true), (Some(50_000), false)] {
        let mut history = real_history();
        let tracks = |request: &&RequestRecord| matches!(request.ask, ClientRequest::Track { .. });
        let mut again = history.requests.iter().find(tracks).unwrap().clone();
        (again.at, again.begun, again.wrote, again.answer) = (50_000, begun, None, None);
        history.requests.push(again);
        assert_eq!(watchers::check(&history).is_kept(), passes, "{begun:?}");
    }
}

//! Acknowledged writes survive, even if their node leaves, and requests in a healthy cluster
//! complete.

use super::*;
use crate::verification::history::Process;

#[test]
#[ignore = "slow"]
fn acknowledged_writes_must_survive() {
    let lose = |history: &mut History, command: &str| {
        let (author, (first, _)) = (
            find_request(history, command).process.unwrap(),
            find_request(history, command).wrote.unwrap(),
        );
        for sample in &mut history.samples {
            sample
                .nodes
                .iter_mut()
                .flatten()
                .filter_map(|observed| observed.vector.get_mut(&author))
                .for_each(|seq| *seq = first - 1);
        }
    };
    assert_rejects(durability::check, "SADD set after", |history| {
        lose(history, "SADD set after");
    });
    assert_rejects(durability::check, "SADD set of-most", |history| {
        lose(history, "SADD set of-most");
    });
    assert_rejects(durability::check, "SADD set of-all", |history| {
        lose(history, "SADD set of-all");
    });
}

/// Removes all of an origin's writes from a node's samples, starting at `from`.
fn forget(history: &mut History, node: usize, author: Origin, from: u64) {
    let observed = history
        .samples
        .iter_mut()
        .filter(|sample| sample.at >= from)
        .filter_map(|it| it.nodes[node].as_mut());
    observed.for_each(|observed| {
        observed.vector.remove(&author);
        observed.forgotten.remove(&author);
    });
}

#[test]
#[ignore = "slow"]
fn acknowledged_writes_must_survive_a_new_incarnation_of_their_author() {
    // The first node takes a new origin. All nodes then forget the old one, either from the start
    // or after receiving its writes.
    let reincarnate = |history: &mut History, survives: bool| {
        let (at, old, new) = (27_000, history.processes[0].origin, Origin(77));
        history.processes[0].until = Some((
            at,
            if survives {
                ProcessEnd::Reincarnated
            } else {
                ProcessEnd::Died
            },
        ));
        if survives {
            let again = Process {
                node: 0,
                origin: new,
                from: at,
                until: None,
            };
            history.processes.push(again);
        }
        history
            .requests
            .retain(|request| request.process != Some(old) || request.at < at);
        for sample in history.samples.iter_mut().filter(|sample| sample.at >= at) {
            for observed in sample.nodes.iter_mut().flatten() {
                observed.origin = if observed.origin == old {
                    new
                } else {
                    observed.origin
                };
                if let Some(state) = observed.members.remove(&old) {
                    observed.members.insert(new, state);
                }
                observed
                    .linked
                    .iter_mut()
                    .filter(|peer| **peer == old)
                    .for_each(|peer| *peer = new);
                observed.linked.sort_unstable();
            }
        }
        old
    };
    assert_rejects(durability::check, "SADD set c", |history| {
        let old = reincarnate(history, true);
        (0..3).for_each(|node| forget(history, node, old, 0));
    });
    // The author died, and a surviving node was observed to have its writes.
    assert_rejects(durability::check, "SADD set c", |history| {
        let old = reincarnate(history, false);
        (0..3).for_each(|node| forget(history, node, old, 33_000));
    });
    // The author died, and no surviving node was observed to have its writes.
    let mut history = real_history();
    let old = reincarnate(&mut history, false);
    (0..3).for_each(|node| forget(&mut history, node, old, 0));
    assert!(durability::check(&history).is_kept());
}

#[test]
#[ignore = "slow"]
fn requests_in_a_healthy_cluster_must_complete_in_time() {
    let check = liveness::check;
    let lock = "SET calm:lock:1 n1 NX EX 5";
    for falsify in [None, Some(Err(OutcomeUnknown)), Some(Ok(Reply::Nil))] {
        assert_rejects(check, lock, |history| {
            let request = find_request(history, lock);
            request.answer = falsify.map(|reply| (request.at + 100, reply));
        });
    }
    assert_rejects(check, "calm:count", |history| {
        find_request(history, "INCRBY calm:count 1")
            .answer
            .as_mut()
            .unwrap()
            .0 += 2_000;
    });
    assert_rejects(check, "subscribe calm:topic", |history| {
        let mut subscriptions = history
            .requests
            .iter_mut()
            .filter(|request| matches!(request.ask, ClientRequest::Subscribe { .. }));
        subscriptions.next_back().unwrap().answer = None;
    });
    // A plan's request just as faults stop may find nothing (deadline-race, seed 14501).
    for (after, passes) in [(0, true), (real_history().plan.calm_ms / 2, false)] {
        let mut history = real_history();
        let mut last = find_request(&mut history, lock).clone();
        last.at = history.calm_at + after;
        last.answer = Some((last.at, Ok(Reply::Nil)));
        history.requests.push(last);
        assert_eq!(liveness::check(&history).is_kept(), passes, "{after}");
    }
    // Nothing is checked during a fault, or if the leader may be out of memory.
    let mut history = real_history();
    let (at, before) = (
        find_request(&mut history, lock).at,
        liveness::check(&history).judged,
    );
    find_request(&mut history, lock).answer = None;
    let around = history
        .samples
        .iter_mut()
        .filter(|sample| sample.at <= at && at < sample.at + 1_000);
    around.for_each(|sample| {
        node_mut(sample, 2).stats.memory_bytes = history.plan.settings.max_memory_bytes;
    });
    let verdict = liveness::check(&history);
    assert!(
        verdict.is_kept() && (1..before).contains(&verdict.judged),
        "{verdict:?}"
    );
    let mut history = real_history();
    find_request(&mut history, lock).answer = None;
    history
        .samples
        .iter_mut()
        .filter(|sample| sample.at > at)
        .for_each(|sample| node_mut(sample, 0).paused = true);
    assert!(liveness::check(&history).is_kept());
}

#[test]
#[ignore = "slow"]
fn enough_replicas_must_have_a_write_when_it_is_acknowledged() {
    for (command, had_by) in [
        ("SADD set of-most", 1),
        ("SADD set of-all", 2),
        ("SADD calm:set peer.0", 1),
    ] {
        assert_rejects(durability::check, "had to have it by then", |history| {
            let request = find_request(history, command);
            assert!(request.had_by >= Some(request.holders));
            request.had_by = Some(had_by);
        });
    }
    // One of the nodes ended before the write was acknowledged.
    let mut history = real_history();
    let request = find_request(&mut history, "SADD set of-most");
    request.had_by = Some(1);
    let (at, author) = (request.at, request.process);
    request.answer.as_mut().unwrap().0 = at + 10;
    let other = history
        .processes
        .iter_mut()
        .find(|process| Some(process.origin) != author && process.until.is_none());
    other.unwrap().until = Some((at + 5, ProcessEnd::Died));
    let verdict = durability::check(&history);
    assert!(
        !verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("had to have it by then")),
        "{verdict:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_write_with_two_replicas_must_survive_unless_both_died_or_left() {
    const LEAVE_TIMEOUT_MS: u64 = headcount::node::LEAVE_DEADLINE.as_millis() as u64;
    let left_before = |history: &mut History, by_ms: u64| {
        let request = find_request(history, "SADD calm:set peer.0");
        let (at, author) = (request.at, request.process.unwrap());
        (0..3).for_each(|node| forget(history, node, author, 0));
        let mut others = history.processes.iter_mut();
        let leaver = others
            .find(|it| it.origin != author && it.until.is_none())
            .unwrap();
        leaver.until = Some((at - by_ms, ProcessEnd::Left));
        history
            .processes
            .iter_mut()
            .find(|it| it.origin == author)
            .unwrap()
            .until = Some((at + 1_000, ProcessEnd::Died));
    };
    assert_rejects(durability::check, "2 nodes had to have", |history| {
        left_before(history, LEAVE_TIMEOUT_MS + 1);
    });
    // A leaving node accepts writes until it sends its leave message.
    let mut history = real_history();
    left_before(&mut history, LEAVE_TIMEOUT_MS);
    let verdict = durability::check(&history);
    assert!(
        !verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("calm:set peer.0")),
        "{verdict:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_leaving_node_must_be_gone_promptly_and_its_writes_must_survive() {
    let history = play(&leave_plan(), &mut CoreWorld::of(&leave_plan()));
    let verdict = leave::check(&history);
    assert!(verdict.is_kept() && verdict.judged > 0, "{verdict:?}");
    let leaver = history
        .processes
        .iter()
        .find(|process| process.until.is_some())
        .unwrap()
        .origin;
    let with = |falsify: &dyn Fn(&mut NodeSample)| {
        let mut history = history.clone();
        let after = history
            .samples
            .iter_mut()
            .filter(|sample| (17_000..22_000).contains(&sample.at));
        after.for_each(|sample| falsify(node_mut(sample, 0)));
        leave::check(&history)
    };
    for state in [MemberState::Up, MemberState::Down] {
        let kept = with(&|observed| observed.members.extend([(leaver, state)]));
        assert!(
            kept.broken
                .iter()
                .any(|violation| violation.words.contains("still lists")),
            "{kept:?}"
        );
    }
    let lost = with(&|observed| {
        observed.vector.remove(&leaver);
        observed.forgotten.remove(&leaver);
    });
    assert!(
        lost.broken
            .iter()
            .any(|violation| violation.words.contains("had acknowledged 1")),
        "{lost:?}"
    );
    // A leaving node waits for the leader of an unanswered pop, even if that node died during
    // the request and the next leader has replied.
    let nothing = Some((14_500, Ok(Reply::Nil)));
    for (reply, down_from, passes) in [
        (None, 14_000, true),
        (None, 0, false),
        (None, 15_000, false),
        (nothing.clone(), 14_000, true),
        (nothing, 0, false),
    ] {
        let mut history = history.clone();
        *find_request(&mut history, "SADD set a") = RequestRecord {
            ask: ClientRequest::Command {
                via: HandleKind::Shared,
                words: "LPOP line".to_owned(),
            },
            answer: reply,
            ..find_request(&mut history, "SADD set a").clone()
        };
        for sample in history
            .samples
            .iter_mut()
            .filter(|sample| (down_from..15_000).contains(&sample.at))
        {
            sample.nodes[2]
                .iter_mut()
                .for_each(|observed| observed.members.extend([(Origin(77), MemberState::Down)]));
        }
        let after = history
            .samples
            .iter_mut()
            .filter(|sample| (17_000..22_000).contains(&sample.at));
        after.for_each(|sample| {
            node_mut(sample, 0)
                .members
                .extend([(leaver, MemberState::Up)]);
        });
        assert_eq!(leave::check(&history).is_kept(), passes, "{down_from}");
    }
    // A paused node has not received the leave message.
    let while_paused = with(&|observed| {
        observed.paused = true;
        observed.members.insert(leaver, MemberState::Down);
    });
    assert!(while_paused.is_kept(), "{while_paused:?}");
}

#[test]
#[ignore = "slow"]
fn a_leave_may_take_longer_only_while_it_holds_a_message_for_a_vanished_node() {
    let mut steps = StepList(Vec::new());
    let topic = "news".to_owned();
    steps.request(6_000, 1, 1, ClientRequest::Subscribe { topic });
    steps.0.push(Step {
        at_ms: 8_000,
        event: plan::Event::Fault(Fault::PowerOff { node: 1 }),
    });
    steps.command(13_000, 0, 2, HandleKind::Shared, "PUBLISH news held");
    let mut plan = leave_plan();
    plan.steps.splice(..0, steps.0);
    let history = play(&plan, &mut CoreWorld::of(&plan));
    let verdict = leave::check(&history);
    assert!(verdict.is_kept() && verdict.judged > 0, "{verdict:?}");

    let mut published_before = history.clone();
    let publish = find_request(&mut published_before, "PUBLISH news held");
    (publish.at, publish.answer) = (6_500, Some((6_500, Ok(Reply::Integer(1)))));
    assert!(!leave::check(&published_before).is_kept());

    let mut other_topic = history.clone();
    find_request(&mut other_topic, "PUBLISH news held").ask = ClientRequest::Command {
        via: HandleKind::Shared,
        words: "PUBLISH sports held".to_owned(),
    };
    assert!(!leave::check(&other_topic).is_kept());

    let mut never_gone = history;
    let leaver = find_request(&mut never_gone, "PUBLISH news held").process;
    for sample in never_gone.samples.iter_mut().filter(|it| it.at > 15_000) {
        let members = &mut node_mut(sample, 0).members;
        members.insert(leaver.unwrap(), MemberState::Up);
    }
    assert!(!leave::check(&never_gone).is_kept());

    // A start during the wait does not exempt the leave from the check.
    never_gone.processes.push(Process {
        node: 1,
        origin: Origin(77),
        from: 19_000,
        until: None,
    });
    assert!(!leave::check(&never_gone).is_kept());
}

#[test]
#[ignore = "slow"]
fn only_a_crash_of_the_leaving_node_during_its_leave_excuses_it() {
    let mut history = play(&leave_plan(), &mut CoreWorld::of(&leave_plan()));
    let leaver = find_request(&mut history, "SADD set a").process.unwrap();
    for sample in history.samples.iter_mut().filter(|it| it.at > 15_000) {
        let members = &mut node_mut(sample, 0).members;
        members.insert(leaver, MemberState::Down);
    }
    for (at_ms, node, passes) in [(15_400, 2, true), (20_000, 2, false), (15_400, 1, false)] {
        let mut history = history.clone();
        let event = plan::Event::Fault(Fault::Crash { node });
        history.plan.steps.push(Step { at_ms, event });
        assert_eq!(leave::check(&history).is_kept(), passes, "{at_ms} {node}");
    }
}

#[test]
#[ignore = "slow"]
fn without_a_majority_only_an_unresolved_pop_excuses_a_slow_leave() {
    let mut history = play(&leave_plan(), &mut CoreWorld::of(&leave_plan()));
    // Half of the nodes never start.
    history.plan.nodes = 6;
    for sample in &mut history.samples {
        sample.nodes.resize(6, None);
    }
    for (failed_after_ms, open_calls, is_excused) in [(1, 1, true), (0, 1, false), (1, 0, false)] {
        let mut history = history.clone();
        let pop = find_request(&mut history, "SADD set a");
        if let ClientRequest::Command { words, .. } = &mut pop.ask {
            *words = "LPOP queue".to_owned();
        }
        // It ends before the last sample that precedes the leave.
        pop.begun = Some(12_000);
        pop.answer = Some((12_000 + failed_after_ms, Err(OutcomeUnknown)));
        for leaver in history
            .samples
            .iter_mut()
            .filter_map(|it| it.nodes[2].as_mut())
        {
            leaver.stats.open_calls = open_calls;
        }
        assert_eq!(leave::check(&history).judged == 0, is_excused);
    }
}

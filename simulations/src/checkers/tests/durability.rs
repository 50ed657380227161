//! Acknowledged writes survive, even if their node leaves, and requests in a healthy cluster complete.

use super::*;

#[test]
fn acknowledged_writes_must_survive() {
    let lose = |history: &mut History, words: &str| {
        let (author, (first, _)) = (asked(history, words).process.unwrap(), asked(history, words).wrote.unwrap());
        for sample in &mut history.samples {
            sample
                .nodes
                .iter_mut()
                .flatten()
                .filter_map(|seen| seen.vector.get_mut(&author))
                .for_each(|seq| *seq = first - 1);
        }
    };
    rejects(acknowledged::check, "SADD set after", |history| lose(history, "SADD set after"));
    rejects(acknowledged::check, "SADD set of-most", |history| lose(history, "SADD set of-most"));
    rejects(acknowledged::check, "SADD set of-all", |history| lose(history, "SADD set of-all"));
}

/// Removes all of an origin's writes from a node's samples, starting at `from`.
fn forget(history: &mut History, node: usize, author: Origin, from: u64) {
    let seen = history.samples.iter_mut().filter(|sample| sample.at >= from).filter_map(|it| it.nodes[node].as_mut());
    seen.for_each(|seen| {
        seen.vector.remove(&author);
        seen.forgotten.remove(&author);
    });
}

#[test]
fn acknowledged_writes_must_survive_a_new_incarnation_of_their_author() {
    // The first node takes a new origin. All nodes then forget the old one, either from the start or after receiving
    // its writes.
    let go_on = |history: &mut History, lives: bool| {
        let (at, old, new) = (27_000, history.processes[0].origin, Origin(77));
        history.processes[0].until = Some((at, if lives { End::Reincarnated } else { End::Died }));
        if lives {
            let again = crate::history::Process { node: 0, origin: new, from: at, until: None };
            history.processes.push(again);
        }
        history.asked.retain(|asked| asked.process != Some(old) || asked.at < at);
        for sample in history.samples.iter_mut().filter(|sample| sample.at >= at) {
            for seen in sample.nodes.iter_mut().flatten() {
                seen.origin = if seen.origin == old { new } else { seen.origin };
                if let Some(state) = seen.members.remove(&old) {
                    seen.members.insert(new, state);
                }
                seen.linked.iter_mut().filter(|peer| **peer == old).for_each(|peer| *peer = new);
                seen.linked.sort_unstable();
            }
        }
        old
    };
    rejects(acknowledged::check, "SADD set c", |history| {
        let old = go_on(history, true);
        (0..3).for_each(|node| forget(history, node, old, 0));
    });
    // The author died, and a surviving node was observed to have its writes.
    rejects(acknowledged::check, "SADD set c", |history| {
        let old = go_on(history, false);
        (0..3).for_each(|node| forget(history, node, old, 33_000));
    });
    // The author died, and no surviving node was observed to have its writes.
    let mut history = truth();
    let old = go_on(&mut history, false);
    (0..3).for_each(|node| forget(&mut history, node, old, 0));
    assert!(acknowledged::check(&history).is_kept());
}

#[test]
fn requests_in_a_healthy_cluster_must_complete_in_time() {
    let check = calm::check;
    let lock = "SET calm:lock:1 n1 NX EX 5";
    for lie in [None, Some(Err(OutcomeUnknown)), Some(Ok(Reply::Nil))] {
        rejects(check, lock, |history| {
            let asked = asked(history, lock);
            asked.answer = lie.map(|answer| (asked.at + 100, answer));
        });
    }
    rejects(check, "calm:count", |history| asked(history, "INCRBY calm:count 1").answer.as_mut().unwrap().0 += 2_000);
    rejects(check, "subscribe calm:topic", |history| {
        let mut subscriptions = history.asked.iter_mut().filter(|asked| matches!(asked.ask, Ask::Subscribe { .. }));
        subscriptions.next_back().unwrap().answer = None;
    });
    // A plan's request just as faults stop may find nothing (deadline-race, seed 14501).
    for (after, is_kept) in [(0, true), (truth().plan.calm_ms / 2, false)] {
        let mut history = truth();
        let mut last = asked(&mut history, lock).clone();
        last.at = history.calm_at + after;
        last.answer = Some((last.at, Ok(Reply::Nil)));
        history.asked.push(last);
        assert_eq!(calm::check(&history).is_kept(), is_kept, "{after}");
    }
    // Nothing is checked during a fault, or if the home node may be out of memory.
    let mut history = truth();
    let (at, before) = (asked(&mut history, lock).at, calm::check(&history).judged);
    asked(&mut history, lock).answer = None;
    let around = history.samples.iter_mut().filter(|sample| sample.at <= at && at < sample.at + 1_000);
    around.for_each(|sample| seen(sample, 2).stats.memory_bytes = history.plan.settings.max_memory_bytes);
    let verdict = calm::check(&history);
    assert!(verdict.is_kept() && (1..before).contains(&verdict.judged), "{verdict:?}");
    let mut history = truth();
    asked(&mut history, lock).answer = None;
    history.samples.iter_mut().filter(|sample| sample.at > at).for_each(|sample| seen(sample, 0).paused = true);
    assert!(calm::check(&history).is_kept());
}

#[test]
fn enough_replicas_must_have_a_write_when_it_is_acknowledged() {
    for (words, had_by) in [("SADD set of-most", 1), ("SADD set of-all", 2), ("SADD calm:set peer.0", 1)] {
        rejects(acknowledged::check, "had to have it by then", |history| {
            let asked = asked(history, words);
            assert!(asked.had_by >= Some(asked.holders));
            asked.had_by = Some(had_by);
        });
    }
    // One of the nodes ended before the write was acknowledged.
    let mut history = truth();
    let asked = asked(&mut history, "SADD set of-most");
    asked.had_by = Some(1);
    let (at, author) = (asked.at, asked.process);
    asked.answer.as_mut().unwrap().0 = at + 10;
    let other = history.processes.iter_mut().find(|process| Some(process.origin) != author && process.until.is_none());
    other.unwrap().until = Some((at + 5, End::Died));
    let verdict = acknowledged::check(&history);
    assert!(!verdict.broken.iter().any(|breach| breach.words.contains("had to have it by then")), "{verdict:?}");
}

#[test]
fn a_write_with_two_replicas_must_survive_unless_both_died_or_left() {
    const LEAVES_MS: u64 = headcount::node::LEAVE_DEADLINE.as_millis() as u64;
    let left_before = |history: &mut History, by_ms: u64| {
        let asked = asked(history, "SADD calm:set peer.0");
        let (at, author) = (asked.at, asked.process.unwrap());
        (0..3).for_each(|node| forget(history, node, author, 0));
        let mut others = history.processes.iter_mut();
        let leaver = others.find(|it| it.origin != author && it.until.is_none()).unwrap();
        leaver.until = Some((at - by_ms, End::Left));
        history.processes.iter_mut().find(|it| it.origin == author).unwrap().until = Some((at + 1_000, End::Died));
    };
    rejects(acknowledged::check, "2 nodes had to have", |history| left_before(history, LEAVES_MS + 1));
    // A leaving node accepts writes until its goodbye.
    let mut history = truth();
    left_before(&mut history, LEAVES_MS);
    let verdict = acknowledged::check(&history);
    assert!(!verdict.broken.iter().any(|breach| breach.words.contains("calm:set peer.0")), "{verdict:?}");
}

#[test]
fn a_leaving_node_must_be_gone_promptly_and_its_writes_must_survive() {
    let history = play(&plan_of_a_leave(), &mut CoreWorld::of(&plan_of_a_leave()));
    let verdict = parting::check(&history);
    assert!(verdict.is_kept() && verdict.judged > 0, "{verdict:?}");
    let leaver = history.processes.iter().find(|process| process.until.is_some()).unwrap().origin;
    let with = |lie: &dyn Fn(&mut Seen)| {
        let mut history = history.clone();
        let after = history.samples.iter_mut().filter(|sample| (17_000..22_000).contains(&sample.at));
        after.for_each(|sample| lie(seen(sample, 0)));
        parting::check(&history)
    };
    for state in [MemberState::Up, MemberState::Down] {
        let kept = with(&|seen| seen.members.extend([(leaver, state)]));
        assert!(kept.broken.iter().any(|breach| breach.words.contains("still lists")), "{kept:?}");
    }
    let lost = with(&|seen| {
        seen.vector.remove(&leaver);
        seen.forgotten.remove(&leaver);
    });
    assert!(lost.broken.iter().any(|breach| breach.words.contains("had acknowledged 1")), "{lost:?}");
    // A leaving node waits for the home node of an unanswered pop, even if that node died during the request and the
    // next home node has replied.
    let nothing = Some((14_500, Ok(Reply::Nil)));
    for (answer, down_from, is_kept) in [
        (None, 14_000, true),
        (None, 0, false),
        (None, 15_000, false),
        (nothing.clone(), 14_000, true),
        (nothing, 0, false),
    ] {
        let mut history = history.clone();
        *asked(&mut history, "SADD set a") = Asked {
            ask: Ask::Command { via: Via::Shared, words: "LPOP line".to_owned() },
            answer,
            ..asked(&mut history, "SADD set a").clone()
        };
        for sample in history.samples.iter_mut().filter(|sample| (down_from..15_000).contains(&sample.at)) {
            sample.nodes[2].iter_mut().for_each(|seen| seen.members.extend([(Origin(77), MemberState::Down)]));
        }
        let after = history.samples.iter_mut().filter(|sample| (17_000..22_000).contains(&sample.at));
        after.for_each(|sample| seen(sample, 0).members.extend([(leaver, MemberState::Up)]));
        assert_eq!(parting::check(&history).is_kept(), is_kept, "{down_from}");
    }
    // A paused node has not received the goodbye.
    let excused = with(&|seen| {
        seen.paused = true;
        seen.members.insert(leaver, MemberState::Down);
    });
    assert!(excused.is_kept(), "{excused:?}");
}

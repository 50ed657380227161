//! G8 and G9: an idle cluster leaks nothing, and limits hold.

use super::*;

#[test]
fn an_idle_cluster_must_not_leak_resources() {
    rejects(leaks::check, "open_calls is 1", |history| last(history, 0).stats.open_calls = 1);
    rejects(leaks::check, "unconfirmed_ops is 2", |history| last(history, 1).stats.unconfirmed_ops = 2);
    rejects(leaks::check, "oplog_bytes is 9", |history| last(history, 2).stats.oplog_bytes = 9);
    rejects(leaks::check, "subscriptions is 0, not 3", |history| last(history, 1).stats.subscriptions = 0);
    rejects(leaks::check, "topics is {}", |history| last(history, 2).topics.clear());
    rejects(leaks::check, "ghost", |history| last(history, 2).topics.push("ghost".into()));
    rejects(leaks::check, "watches is 1", |history| last(history, 2).stats.watches = 1);
}

#[test]
fn an_unsubscribe_cancelled_before_it_starts_keeps_the_subscription() {
    let begun_at = |begun: Option<u64>| {
        move |history: &mut History| {
            let is_it = |asked: &&Asked| matches!(asked.ask, Ask::Subscribe { .. });
            let mut later = history.asked.iter().rfind(is_it).unwrap().clone();
            let Ask::Subscribe { topic } = later.ask else { unreachable!() };
            let now = later.answer.take().unwrap().0 + 1;
            (later.ask, later.at, later.begun, later.given_up) =
                (Ask::Unsubscribe { topic }, now, begun, Some(now + 1));
            history.asked.push(later);
        }
    };
    let mut history = truth();
    begun_at(None)(&mut history);
    assert!(leaks::check(&history).is_kept(), "{:?}", leaks::check(&history));
    rejects(leaks::check, "subscriptions is", begun_at(Some(0)));
}

#[test]
fn exceeding_a_gauge_or_backlog_limit_is_a_violation() {
    rejects(bounds::check, "memory_bytes", |history| last(history, 0).stats.memory_bytes = usize::MAX);
    rejects(bounds::check, "oplog_bytes", |history| {
        calm(history, 0, 10_000).for_each(|seen| seen.stats.oplog_bytes = 1 << 30);
    });
    // There are many samples, but no gossip round since the last write.
    let mut history = truth();
    let begin = history.samples.iter().position(|sample| sample.at >= history.calm_at + 10_000).unwrap();
    let writer = seen(&mut history.samples[begin], 0);
    writer.stats.oplog_bytes = 1 << 30;
    *writer.vector.get_mut(&writer.origin).unwrap() += 1;
    let often = history.samples[begin].clone();
    history.samples.splice(begin..begin, std::iter::repeat_n(often, 5));
    assert!(bounds::check(&history).is_kept(), "{:?}", bounds::check(&history));
    rejects(bounds::check, "garbage_frames", |history| last(history, 1).stats.garbage_frames = 1);
    rejects(bounds::check, "over the limit of 1", |history| {
        history.plan.settings.subscriber_queue = 1;
        let again = history.heard.last().unwrap().clone();
        history.heard.push(again);
    });
    rejects(bounds::check, "subscriptions", |history| {
        history.plan.settings.max_subscriptions = 0;
    });
}

#[test]
fn exceeding_a_limit_on_pending_work_or_memory_is_a_violation() {
    rejects(bounds::check, "queued_bytes", |history| last(history, 0).stats.queued_bytes = usize::MAX);
    rejects(bounds::check, "was allowed to run `SADD set c`", |history| {
        asked(history, "SADD set c").memory_bytes = usize::MAX;
    });
    rejects(bounds::check, "origins", |history| last(history, 1).stats.origins += 10);
    rejects(bounds::check, "has 2 blocked pops pending, over the limit of 1", |history| {
        history.plan.settings.max_blocked_pops = 1;
        asked(history, "BLPOP line 8").process = asked(history, "BLPOP line 9").process;
    });
    rejects(bounds::check, "atomic commands pending, over the limit of 0", |history| {
        history.plan.settings.max_homed_calls = 0
    });
}

#[test]
fn an_idle_cluster_must_forget_dead_origins_without_entries() {
    let check = leaks::check;
    let dead = truth().processes.iter().find(|process| process.until.is_some()).unwrap().origin;
    let release = |history: &mut History| (0..3).for_each(|node| last(history, node).held = false);
    rejects(check, "which is dead and has had no entries", |history| {
        release(history);
        (0..3).for_each(|node| last(history, node).authors.clear());
    });
    let mut history = truth();
    release(&mut history);
    last(&mut history, 1).authors.insert(dead);
    assert!(check(&history).is_kept(), "an origin with entries is kept: {:?}", check(&history));
    // A node keeps records of removals for the nodes that were absent when it joined, and keeps their authors.
    (0..3).for_each(|node| last(&mut history, node).authors.clear());
    assert!(!check(&history).is_kept());
    last(&mut history, 0).expects_strangers = true;
    assert!(check(&history).is_kept(), "origins are kept for nodes not met yet: {:?}", check(&history));
    rejects(check, "for a node that timed out, but no node timed out", |history| {
        history.plan.settings.grace_ms = 600_000;
    });
    // A node timed out a member that it had never met, while a live peer still considered that member Up.
    for has_met in [false, true] {
        let mut history = truth();
        for sample in &mut history.samples {
            for (node, seen) in sample.nodes.iter_mut().take(2).enumerate() {
                let Some(seen) = seen.as_mut().filter(|seen| seen.members.contains_key(&dead)) else { continue };
                if node == 1 || has_met && sample.at < 27_000 {
                    seen.members.insert(dead, MemberState::Up);
                } else {
                    seen.members.remove(&dead);
                }
            }
        }
        assert_eq!(check(&history).is_kept(), !has_met, "{:?}", check(&history));
    }
}

#[test]
fn an_idle_cluster_must_not_store_invisible_keys() {
    rejects(leaks::check, "of which readers saw", |history| last(history, 0).stats.keys += 1);
    // A node with a data file is absent.
    let mut history = truth();
    last(&mut history, 0).stats.keys += 1;
    last(&mut history, 0).stats.disks_absent = 1;
    assert!(leaks::check(&history).is_kept());
    // The key expires at the very end.
    let mut history = truth();
    shown_in_the_end(&mut history, "set", |shown| *shown = Shown::Missing);
    assert!(leaks::check(&history).is_kept());
    // A second sample at the same time does not cover all keys.
    let looked =
        history.samples.iter().rposition(|sample| sample.at + BEFORE_THE_END_MS <= history.samples.last().unwrap().at);
    let mut again = history.samples[looked.unwrap()].clone();
    again.nodes.iter_mut().flatten().for_each(|seen| seen.keys = Keys::default());
    history.samples.insert(looked.unwrap() + 1, again);
    assert!(leaks::check(&history).is_kept(), "{:?}", leaks::check(&history));
    let judged = leaks::check(&history).judged;
    assert_eq!(judged, leaks::check(&truth()).judged, "the extra sample must not reduce the number of checks");
    last(&mut history, 0).stats.keys += 1;
    assert!(!leaks::check(&history).is_kept());
}

/// The real history with `majority` and two more nodes, which have failed permanently at `failed_at`.
fn with_two_failed_nodes(failed_at: u64) -> History {
    let mut history = truth();
    history.plan.settings.home_requires = HomeRequires::Majority;
    history.plan.nodes = 5;
    for sample in &mut history.samples {
        let copy = sample.nodes[0].clone().filter(|_| sample.at < failed_at);
        sample.nodes.extend([copy.clone(), copy]);
    }
    history
}

#[test]
fn a_restarted_node_does_not_count_while_too_few_voters_remain() {
    let has_majority = |history: &History| history.has_majority(history.samples.last().unwrap());
    // n2 crashes at 26 s and restarts at 34 s.
    assert!(!has_majority(&with_two_failed_nodes(20_000)));
    assert!(has_majority(&with_two_failed_nodes(60_000)));
}

#[test]
fn without_a_majority_only_pops_may_stay_open() {
    let mut history = with_two_failed_nodes(20_000);
    let has_open_calls =
        |history: &History| leaks::check(history).broken.iter().any(|it| it.words.contains("open_calls"));
    last(&mut history, 0).stats.open_calls = 1;
    assert!(has_open_calls(&history));
    asked(&mut history, "LPOP queue").answer = Some((14_000, Err(OutcomeUnknown)));
    assert!(!has_open_calls(&history));
}

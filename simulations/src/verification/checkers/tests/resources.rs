//! G8 and G9: an idle cluster leaks nothing, and limits hold.

use super::*;

#[test]
#[ignore = "slow"]
fn an_idle_cluster_must_not_leak_resources() {
    assert_rejects(leaks::check, "open_calls is 1", |history| {
        final_node_mut(history, 0).stats.open_calls = 1;
    });
    assert_rejects(leaks::check, "unconfirmed_ops is 2", |history| {
        final_node_mut(history, 1).stats.unconfirmed_ops = 2;
    });
    assert_rejects(leaks::check, "oplog_bytes is 9", |history| {
        final_node_mut(history, 2).stats.oplog_bytes = 9;
    });
    assert_rejects(leaks::check, "subscriptions is 0, not 3", |history| {
        final_node_mut(history, 1).stats.subscriptions = 0;
    });
    assert_rejects(leaks::check, "topics is {}", |history| {
        final_node_mut(history, 2).topics.clear();
    });
    assert_rejects(leaks::check, "ghost", |history| {
        final_node_mut(history, 2).topics.push("ghost".into());
    });
    assert_rejects(leaks::check, "watches is 1", |history| {
        final_node_mut(history, 2).stats.watches = 1;
    });
}

#[test]
#[ignore = "slow"]
fn an_unsubscribe_cancelled_before_it_starts_keeps_the_subscription() {
    let begun_at = |begun: Option<u64>| {
        move |history: &mut History| {
            let is_subscribe =
                |request: &&RequestRecord| matches!(request.ask, ClientRequest::Subscribe { .. });
            let mut later = history.requests.iter().rfind(is_subscribe).unwrap().clone();
            let ClientRequest::Subscribe { topic } = later.ask else {
                unreachable!()
            };
            let now = later.answer.take().unwrap().0 + 1;
            (later.ask, later.at, later.begun, later.given_up) = (
                ClientRequest::Unsubscribe { topic },
                now,
                begun,
                Some(now + 1),
            );
            history.requests.push(later);
        }
    };
    let mut history = real_history();
    begun_at(None)(&mut history);
    assert!(
        leaks::check(&history).is_kept(),
        "{:?}",
        leaks::check(&history)
    );
    assert_rejects(leaks::check, "subscriptions is", begun_at(Some(0)));
}

#[test]
#[ignore = "slow"]
fn exceeding_a_gauge_or_backlog_limit_is_a_violation() {
    assert_rejects(limits::check, "memory_bytes", |history| {
        final_node_mut(history, 0).stats.memory_bytes = usize::MAX;
    });
    assert_rejects(limits::check, "oplog_bytes", |history| {
        recovery_samples(history, 0, 10_000)
            .for_each(|observed| observed.stats.oplog_bytes = 1 << 30);
    });
    // There are many samples, but no gossip round since the last write.
    let mut history = real_history();
    let begin = history
        .samples
        .iter()
        .position(|sample| sample.at >= history.calm_at + 10_000)
        .unwrap();
    let writer = node_mut(&mut history.samples[begin], 0);
    writer.stats.oplog_bytes = 1 << 30;
    *writer.vector.get_mut(&writer.origin).unwrap() += 1;
    let repeated = history.samples[begin].clone();
    history
        .samples
        .splice(begin..begin, std::iter::repeat_n(repeated, 5));
    assert!(
        limits::check(&history).is_kept(),
        "{:?}",
        limits::check(&history)
    );
    assert_rejects(limits::check, "garbage_frames", |history| {
        final_node_mut(history, 1).stats.garbage_frames = 1;
    });
    assert_rejects(limits::check, "over the limit of 1", |history| {
        history.plan.settings.subscriber_queue = 1;
        let again = history.events.last().unwrap().clone();
        history.events.push(again);
    });
    assert_rejects(limits::check, "subscriptions", |history| {
        history.plan.settings.max_subscriptions = 0;
    });
}

#[test]
#[ignore = "slow"]
fn exceeding_a_limit_on_pending_work_or_memory_is_a_violation() {
    assert_rejects(limits::check, "queued_bytes", |history| {
        final_node_mut(history, 0).stats.queued_bytes = usize::MAX;
    });
    assert_rejects(
        limits::check,
        "was allowed to run `SADD set c`",
        |history| {
            find_request(history, "SADD set c").memory_bytes = usize::MAX;
        },
    );
    assert_rejects(limits::check, "origins", |history| {
        final_node_mut(history, 1).stats.origins += 10;
    });
    assert_rejects(
        limits::check,
        "has 2 blocked pops pending, over the limit of 1",
        |history| {
            history.plan.settings.max_blocked_pops = 1;
            find_request(history, "BLPOP line 8").process =
                find_request(history, "BLPOP line 9").process;
        },
    );
    assert_rejects(
        limits::check,
        "atomic commands pending, over the limit of 0",
        |history| history.plan.settings.max_atomic_calls = 0,
    );
}

#[test]
#[ignore = "slow"]
fn an_idle_cluster_must_forget_dead_origins() {
    let check = leaks::check;
    let dead = real_history()
        .processes
        .iter()
        .find(|process| process.until.is_some())
        .unwrap()
        .origin;
    let release = |history: &mut History| {
        let nodes = history.samples.iter_mut().flat_map(|it| &mut it.nodes);
        nodes.flatten().for_each(|observed| observed.held = false);
    };
    let mut history = real_history();
    for node in 0..3 {
        final_node_mut(&mut history, node).held = false;
    }
    assert!(check(&history).is_kept(), "the hold has only just ended");
    assert_rejects(check, "which is dead, although", release);
    let mut history = real_history();
    release(&mut history);
    // A node keeps records of removals for the nodes that were absent when it joined, and keeps
    // their authors.
    final_node_mut(&mut history, 0).expects_strangers = true;
    assert!(
        check(&history).is_kept(),
        "origins are kept for nodes not met yet: {:?}",
        check(&history)
    );
    assert_rejects(
        check,
        "for a node that timed out, but no node timed out",
        |history| {
            history.plan.settings.grace_ms = 600_000;
        },
    );
    // A node timed out a member that it had never met, while a live peer still considered that
    // member Up.
    for has_met in [false, true] {
        let mut history = real_history();
        for sample in &mut history.samples {
            for (node, observed) in sample.nodes.iter_mut().take(2).enumerate() {
                let Some(observed) = observed
                    .as_mut()
                    .filter(|observed| observed.members.contains_key(&dead))
                else {
                    continue;
                };
                if node == 1 || has_met && sample.at < 27_000 {
                    observed.members.insert(dead, MemberState::Up);
                } else {
                    observed.members.remove(&dead);
                }
            }
        }
        assert_eq!(check(&history).is_kept(), !has_met, "{:?}", check(&history));
    }
}

#[test]
#[ignore = "slow"]
fn an_idle_cluster_must_not_store_invisible_keys() {
    assert_rejects(leaks::check, "of which readers saw", |history| {
        final_node_mut(history, 0).stats.keys += 1;
    });
    // A node with a data file is absent.
    let mut history = real_history();
    final_node_mut(&mut history, 0).stats.keys += 1;
    final_node_mut(&mut history, 0).stats.disks_absent = 1;
    assert!(leaks::check(&history).is_kept());
    // The key expires at the very end.
    let mut history = real_history();
    set_final_value(&mut history, "set", |visible| {
        *visible = KeyContents::Missing;
    });
    assert!(leaks::check(&history).is_kept());
    // A second sample at the same time does not cover all keys.
    let full_sample = history
        .samples
        .iter()
        .rposition(|sample| sample.at + FINAL_SAMPLE_LEAD_MS <= history.samples.last().unwrap().at);
    let mut again = history.samples[full_sample.unwrap()].clone();
    again
        .nodes
        .iter_mut()
        .flatten()
        .for_each(|observed| observed.keys = Keys::default());
    history.samples.insert(full_sample.unwrap() + 1, again);
    assert!(
        leaks::check(&history).is_kept(),
        "{:?}",
        leaks::check(&history)
    );
    let judged = leaks::check(&history).judged;
    assert_eq!(
        judged,
        leaks::check(&real_history()).judged,
        "the extra sample must not reduce the number of checks"
    );
    final_node_mut(&mut history, 0).stats.keys += 1;
    assert!(!leaks::check(&history).is_kept());
}

/// The real history with two more nodes, which have failed permanently at
/// `failed_at`.
fn with_two_failed_nodes(failed_at: u64) -> History {
    let mut history = real_history();
    history.plan.nodes = 5;
    for sample in &mut history.samples {
        let copy = sample.nodes[0].clone().filter(|_| sample.at < failed_at);
        sample.nodes.extend([copy.clone(), copy]);
    }
    history
}

#[test]
#[ignore = "slow"]
fn a_restarted_node_does_not_count_while_too_few_voters_remain() {
    let has_majority = |history: &History| history.has_majority(history.samples.last().unwrap());
    // n2 crashes at 26 s and restarts at 34 s.
    assert!(!has_majority(&with_two_failed_nodes(20_000)));
    assert!(has_majority(&with_two_failed_nodes(60_000)));
}

#[test]
#[ignore = "slow"]
fn without_a_majority_only_pops_may_stay_open() {
    let mut history = with_two_failed_nodes(20_000);
    let has_open_calls = |history: &History| {
        leaks::check(history)
            .broken
            .iter()
            .any(|it| it.words.contains("open_calls"))
    };
    final_node_mut(&mut history, 0).stats.open_calls = 1;
    assert!(has_open_calls(&history));
    find_request(&mut history, "LPOP queue").answer = Some((14_000, Err(OutcomeUnknown)));
    assert!(!has_open_calls(&history));
    let refused = find_request(&mut history, "LPOP queue");
    refused.answer = Some((refused.begun.unwrap(), Err(Closed)));
    assert!(has_open_calls(&history));
}

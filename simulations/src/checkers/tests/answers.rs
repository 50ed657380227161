//! G6: atomic commands return each result once, and no element is lost.

use super::*;

#[test]
fn repeated_or_impossible_atomic_results_are_rejected() {
    let check = homed::check;
    for requires in [HomeRequires::Any, HomeRequires::Majority] {
        let with = |lie: fn(&mut History)| {
            move |history: &mut History| {
                history.plan.settings.home_requires = requires;
                lie(history);
            }
        };
        rejects(
            check,
            "the same sum",
            with(|history| {
                let counts =
                    history.asked.iter_mut().filter(|asked| matches!(&asked.ask, Ask::Command { via: Via::Homed, .. }));
                counts.for_each(|asked| asked.answer.as_mut().unwrap().1 = Ok(Reply::Integer(1)));
            }),
        );
        rejects(
            check,
            "the same previous value",
            with(|history| answer(history, "GETSET swap s3", Reply::Bulk("s0".into()))),
        );
        rejects(
            check,
            "two clients acquired",
            with(|history| {
                let locks = history
                    .asked
                    .iter_mut()
                    .filter(|asked| matches!(&asked.ask, Ask::Command { words, .. } if words.starts_with("SET lock")));
                locks.for_each(|asked| asked.answer.as_mut().unwrap().1 = Ok(Reply::Ok));
            }),
        );
        rejects(
            check,
            "the same element",
            with(|history| {
                answer(history, "BLPOP queue more 1", Reply::Array(vec!["queue".into(), "e0".into()].into()));
            }),
        );
    }
    rejects(check, "was never pushed", |history| answer(history, "LPOP queue", Reply::Bulk("e9".into())));
    rejects(check, "sees less than", |history| answer(history, "GET tickets", Reply::Bulk("1".into())));
    rejects(check, "neither popped nor left", |history| {
        shown_in_the_end(history, "queue", |shown| *shown = Shown::List(vec!["e3".into()]));
    });
    rejects(check, "is still in", |history| {
        history.plan.settings.home_requires = HomeRequires::Majority;
        shown_in_the_end(history, "queue", |shown| *shown = Shown::List(["e0", "e2", "e3"].map(Bytes::from).to_vec()));
    });
}

#[test]
fn results_stay_unique_across_failover_while_the_first_caller_lives() {
    let twice = |history: &mut History| answer(history, "INCRBY spanning 3", Reply::Integer(2));
    rejects(homed::check, "the same sum", twice);
    let excuses: [fn(&mut History); 4] = [
        |history| history.processes[0].until = Some((26_200, End::Died)),
        |history| {
            let (at_ms, pause) = (26_000, Fault::Pause { node: 1 });
            let place = history.plan.steps.partition_point(|step| step.at_ms <= at_ms);
            history.plan.steps.insert(place, Step { at_ms, event: plan::Event::Fault(pause) });
        },
        |history| {
            let before = history.samples.iter_mut().filter(|sample| (24_000..=25_500).contains(&sample.at));
            before.for_each(|sample| seen(sample, 1).linked.clear());
        },
        |history| {
            let later = history.samples.iter_mut().filter(|sample| (28_000..30_000).contains(&sample.at));
            later.for_each(|sample| seen(sample, 1).members.clear());
        },
    ];
    assert!(is_handed_over(&mut truth()));
    for excuse in excuses {
        let mut history = truth();
        excuse(&mut history);
        assert!(!is_handed_over(&mut history));
    }
}

#[test]
fn a_cancelled_pop_has_an_unknown_outcome_if_its_process_dies_soon_after() {
    let lost = |(died, is_disturbed): (Option<u64>, bool)| {
        let mut history = truth();
        if is_disturbed {
            disturb(&mut history, 14_100);
        }
        shown_in_the_end(&mut history, "queue", |shown| *shown = Shown::List(vec!["e2".into(), "e3".into()]));
        let pop = asked(&mut history, "BLPOP queue more 1");
        (pop.answer, pop.given_up) = (None, Some(14_000));
        let process = pop.process;
        let of_it = history.processes.iter_mut().filter(|one| Some(one.origin) == process);
        of_it.for_each(|one| one.until = died.map(|at| (at, End::Died)));
        homed::check(&history).broken.iter().any(|breach| breach.words.contains("neither popped nor left"))
    };
    let deaths = [(None, false), (None, true), (Some(14_500), false), (Some(19_000), false)];
    assert_eq!(deaths.map(lost), [true, true, false, true]);
    // The caller died before it learned which element was popped for it.
    assert!(!lost((Some(19_000), true)));
}

#[test]
fn a_result_may_repeat_only_if_all_its_replicas_may_have_ended() {
    // More than half of the nodes had the result, and once they had converged, all did.
    for (has_settled, is_kept) in [(false, [false, true, true]), (true, [false, false, true])] {
        let mut history = truth();
        history.plan.settings.home_requires = HomeRequires::Majority;
        answer(&mut history, "GETSET swap s3", Reply::Bulk("s0".into()));
        let between = history.samples.iter_mut().filter(|sample| (12_100..13_100).contains(&sample.at));
        between.filter(|_| !has_settled).for_each(|sample| seen(sample, 1).digest ^= 1);
        for (process, is_kept) in is_kept.into_iter().enumerate() {
            history.processes[process].until = Some((12_900, End::Died));
            assert_eq!(homed::check(&history).is_kept(), is_kept, "{process} {has_settled}");
        }
    }
}

/// Whether the increment after a home node's death had to reflect the one before it.
fn is_handed_over(history: &mut History) -> bool {
    let (one, other) = (asked(history, "INCRBY spanning 2").clone(), asked(history, "INCRBY spanning 3").clone());
    handover::knows_the_first(&Stability::of(history), &one, &other, (one.at, other.answer.as_ref().unwrap().0))
}

/// All seed nodes died. Two of them restarted and found each other, but none of the surviving nodes.
#[test]
fn handover_is_not_required_in_a_separately_formed_cluster() {
    for (finds_others, holds) in [(true, true), (false, false)] {
        let mut history = truth();
        for sample in history.samples.iter_mut().filter(|sample| (28_000..30_000).contains(&sample.at)) {
            let old = seen(sample, 0).clone();
            let new = [Origin(1), Origin(2)].map(|origin| {
                let members = [Origin(1), Origin(2)].map(|member| (member, MemberState::Up)).into();
                Some(Seen { origin, members, ..old.clone() })
            });
            sample.nodes.extend(new);
            if finds_others {
                sample.nodes[3].as_mut().unwrap().members.insert(old.origin, MemberState::Up);
                seen(sample, 0).members.insert(Origin(1), MemberState::Up);
            }
        }
        assert_eq!(is_handed_over(&mut history), holds, "{finds_others}");
    }
}

fn disturb(history: &mut History, at_ms: u64) {
    let faults = [(at_ms, Fault::Cut { from: 0, to: 1 }), (at_ms + 1, Fault::Mend { from: 0, to: 1 })];
    history.plan.steps.extend(faults.map(|(at_ms, fault)| Step { at_ms, event: plan::Event::Fault(fault) }));
    history.plan.steps.sort_by_key(|step| step.at_ms);
}

#[test]
fn a_fully_replicated_result_must_not_repeat_after_a_later_partition() {
    let again = |history: &mut History| {
        disturb(history, 12_150);
        answer(history, "GETSET swap s3", Reply::Bulk("s0".into()));
    };
    rejects(homed::check, "the same previous value", again);
    // The partition began before all nodes had the result.
    let mut history = truth();
    again(&mut history);
    for sample in history.samples.iter_mut().filter(|sample| (12_100..13_100).contains(&sample.at)) {
        seen(sample, 1).digest ^= 1;
    }
    assert!(homed::check(&history).is_kept());
    // A node became ready without the result, between two samples.
    for knows in [true, false] {
        let mut history = truth();
        again(&mut history);
        let at = asked(&mut history, "GETSET swap s3").answer.as_ref().unwrap().0;
        let before = history.until(at).last().unwrap();
        let all = before.nodes[0].as_ref().unwrap().vector.clone();
        let knew = if knows { all } else { Vector::new() };
        history.readied.push(Readied { origin: Origin(77), at, knew });
        assert_eq!(homed::check(&history).is_kept(), !knows);
        // The node that had it left before the next sample.
        for sample in history.samples.iter_mut().filter(|sample| sample.at > at) {
            sample.nodes.iter_mut().flatten().for_each(|seen| seen.vector.clear());
        }
        assert_eq!(homed::check(&history).is_kept(), !knows);
    }
}

/// A node that joined before the first reply also allows the anomaly, while the partition lasts.
#[test]
fn a_result_may_repeat_during_a_partition_that_a_node_has_joined() {
    for (heals, is_kept) in [(false, true), (true, false)] {
        let mut history = truth();
        history.plan.settings.home_requires = HomeRequires::Majority;
        answer(&mut history, "GETSET swap s3", Reply::Bulk("s0".into()));
        disturb(&mut history, 12_500);
        history.processes[2].from = 11_000;
        let one = history.processes[1].origin;
        for sample in &mut history.samples {
            if sample.at < 11_000 {
                sample.nodes[2] = None;
            }
            let is_split = !heals || sample.at < 12_000;
            if (10_000..14_000).contains(&sample.at) && is_split {
                seen(sample, 0).members.remove(&one);
            }
        }
        assert_eq!(homed::check(&history).is_kept(), is_kept, "{heals}");
    }
}

#[test]
fn a_lock_has_one_holder_until_it_is_released() {
    let check = homed::check;
    // The deletion completed before any client requested the lock.
    let all_win = |history: &mut History| {
        let is_lock =
            |asked: &&mut Asked| matches!(&asked.ask, Ask::Command { words, .. } if words.starts_with("SET lock"));
        history.asked.iter_mut().filter(is_lock).for_each(|asked| asked.answer.as_mut().unwrap().1 = Ok(Reply::Ok));
    };
    rejects(check, "two clients acquired", all_win);
    let mut history = truth();
    all_win(&mut history);
    asked(&mut history, "DEL lock").at = 12_250;
    (asked(&mut history, "DEL lock")).answer = Some((13_500, Ok(Reply::Integer(1))));
    assert!(check(&history).is_kept(), "the lock may have been released in between");
    for other in [Reply::Nil, Reply::Bulk("other".into())] {
        rejects(check, "does not see the lock", |history| answer(history, "GET lock", other));
    }
    rejects(check, "at the end n0 shows", |history| {
        shown_in_the_end(history, "lock", |shown| *shown = Shown::Value("other".into()));
    });
}

#[test]
fn two_compare_and_sets_must_not_replace_the_same_value() {
    let told_yes = |n: usize| {
        move |history: &mut History| {
            let is_exchange = |asked: &&mut Asked| matches!(&asked.ask, Ask::CompareAndSet { seconds: None, .. });
            let exchange = history.asked.iter_mut().filter(is_exchange).nth(n).unwrap();
            exchange.answer.as_mut().unwrap().1 = Ok(Reply::Bulk("x0".into()));
        }
    };
    rejects(homed::check, "the same previous value", told_yes(3));
}

/// Elements pushed by a session do not count as lost after it ends.
#[test]
fn elements_pushed_by_a_session_may_disappear_when_it_ends() {
    for (via, ends, is_lost) in [
        (Via::Session, Some(1), false),
        (Via::Session, Some(-1), true),
        (Via::Session, None, true),
        (Via::Shared, Some(1), true),
    ] {
        let mut history = truth();
        shown_in_the_end(&mut history, "queue", |shown| *shown = Shown::List(vec!["e3".into()]));
        let push = asked(&mut history, "RPUSH queue e2");
        push.ask = Ask::Command { via, words: "RPUSH queue e2".to_owned() };
        let (client, node, at) = (push.client, push.node, push.at);
        let end =
            ends.map(|later: i64| Asked::of_nobody(client, node, &Ask::EndSession, at.saturating_add_signed(later)));
        history.asked.extend(end);
        let verdict = homed::check(&history);
        let words = verdict.broken.iter().any(|breach| breach.words.contains("neither popped nor left"));
        assert_eq!(words, is_lost, "{via:?} {ends:?}: {verdict:?}");
    }
}

#[test]
fn lost_elements_must_not_outnumber_pops_with_unknown_outcomes() {
    let lost = |errors: [headcount::Error; 2]| {
        let mut history = truth();
        shown_in_the_end(&mut history, "queue", |shown| *shown = Shown::List(vec!["e3".into()]));
        for (words, error) in ["BLPOP queue more 1", "LPOP queue"].into_iter().zip(errors) {
            asked(&mut history, words).answer.as_mut().unwrap().1 = Err(error);
        }
        homed::check(&history).broken.iter().any(|breach| breach.words.contains("neither popped nor left"))
    };
    assert!(lost([OutcomeUnknown, OutcomeUnknown]), "three elements are missing");
    assert!(lost([OutcomeUnknown, Closed]));
    let mut history = truth();
    asked(&mut history, "LPOP queue").answer.as_mut().unwrap().1 = Err(OutcomeUnknown);
    assert!(homed::check(&history).is_kept(), "one element is missing");
    asked(&mut history, "LPOP queue").answer.as_mut().unwrap().1 = Err(Closed);
    assert!(!homed::check(&history).is_kept(), "the pop was not executed");
    // A leaving node first waits for the replies to its pops, unless the home node stops responding.
    let (process, at) = (asked(&mut history, "LPOP queue").process.unwrap(), asked(&mut history, "LPOP queue").at);
    history.processes.iter_mut().find(|of| of.origin == process).unwrap().until = Some((at + 10, End::Left));
    assert!(!homed::check(&history).is_kept(), "a leaving node waits for the home node's reply");
    let fault = Step { at_ms: at + 5, event: plan::Event::Fault(Fault::Crash { node: 2 }) };
    history.plan.steps.push(fault);
    history.plan.steps.sort_by_key(|step| step.at_ms);
    assert!(homed::check(&history).is_kept(), "the home node may be dead");
}

#[test]
fn a_result_may_repeat_on_a_node_that_started_alone_but_not_on_a_joiner() {
    // Try a long-running node, and one that started between the two replies.
    for (from, knows_others, is_kept) in
        [(1_000, true, false), (1_000, false, true), (12_600, true, false), (12_600, false, true)]
    {
        let mut history = truth();
        history.plan.settings.home_requires = HomeRequires::Majority;
        answer(&mut history, "GETSET swap s3", Reply::Bulk("s0".into()));
        history.processes[2].from = from;
        let third = history.processes[2].origin;
        for sample in &mut history.samples {
            if sample.at < from {
                sample.nodes[2] = None;
            }
            if !knows_others {
                for seen in sample.nodes.iter_mut().flatten() {
                    seen.members.remove(&third);
                }
                sample.nodes[2].iter_mut().for_each(|seen| seen.members.clear());
            }
        }
        assert_eq!(homed::check(&history).is_kept(), is_kept, "{from} {knows_others}");
    }
}

#[test]
fn a_pop_must_not_block_while_an_element_is_available_in_a_stable_cluster() {
    rejects(homed::check, "is still waiting", |history| {
        asked(history, "BLPOP beside 9").answer = Some((22_000, Ok(Reply::Nil)));
    });
}

/// A caller that began waiting before the majority died is not reported as skipped.
#[test]
fn a_pop_may_block_despite_an_available_element_without_a_majority() {
    for (requires, dead, is_kept) in [
        (HomeRequires::Majority, vec![1, 2], true),
        (HomeRequires::Majority, vec![2], false),
        (HomeRequires::Any, vec![1, 2], false),
    ] {
        let mut history = truth();
        history.plan.settings.home_requires = requires;
        asked(&mut history, "BLPOP beside 9").answer = Some((22_000, Ok(Reply::Nil)));
        for sample in history.samples.iter_mut().filter(|sample| (13_500..20_000).contains(&sample.at)) {
            for node in &dead {
                sample.nodes[*node] = None;
            }
        }
        let verdict = homed::check(&history);
        let waits = verdict.broken.iter().any(|breach| breach.words.contains("is still waiting"));
        assert_eq!(!waits, is_kept, "{requires:?} {dead:?}: {verdict:?}");
    }
}

fn counted_too_much(history: &mut History) {
    let is_count = |asked: &&mut Asked| matches!(&asked.ask, Ask::Command { words, .. } if words == "INCRBY tickets 1");
    let counts = history.asked.iter_mut().filter(is_count);
    counts.last().unwrap().answer.as_mut().unwrap().1 = Ok(Reply::Integer(5));
}

/// A home node may be partitioned and Down between two samples, and its unreplicated increments surface later.
#[test]
fn double_counting_is_allowed_if_a_node_went_down_between_samples() {
    for (went_down, is_kept) in [(11_500, false), (12_500, true), (13_500, false)] {
        let mut history = truth();
        counted_too_much(&mut history);
        let later = history.samples.iter_mut().filter(|sample| sample.at > went_down);
        later.flat_map(|sample| &mut sample.nodes[1]).for_each(|seen| seen.suspicions += 1);
        let verdict = homed::check(&history);
        let grew = verdict.broken.iter().any(|breach| breach.words.contains("grew by more than"));
        assert_eq!(!grew, is_kept, "{went_down}: {verdict:?}");
    }
}

#[test]
fn increments_apply_once_and_waiters_are_served_in_order() {
    rejects(homed::check, "grew by more than", counted_too_much);
    rejects(homed::check, "must be at least", |history| {
        answer(history, "INCRBY spanning 3", Reply::Integer(0));
    });
    rejects(homed::check, "sees less than", |history| {
        // This also holds on a node that received no reply, once all nodes have the sum.
        let reads = history.asked.iter_mut().filter(|asked| asked.ask.to_string() == "GET tickets");
        reads.last().unwrap().answer.as_mut().unwrap().1 = Ok(Reply::Bulk("3".into()));
        disturb(history, 12_150);
    });
    rejects(homed::check, "instead of client 7", |history| {
        let served = asked(history, "BLPOP line 9").answer.replace((26_200, Ok(Reply::Nil)));
        asked(history, "BLPOP line 8").answer = served;
    });
}

#[test]
fn an_element_is_requeued_only_if_a_caller_did_not_receive_it() {
    let again = |history: &mut History| {
        disturb(history, 11_500);
        asked(history, "LPOP queue").at = 11_450;
        asked(history, "LPOP queue").answer = Some((11_600, Ok(Reply::Bulk("e0".into()))));
        answer(history, "BLPOP queue more 1", Reply::Array(vec!["queue".into(), "e0".into()].into()));
    };
    rejects(homed::check, "the same element", again);
    // A third client popped it on the other side of the partition, and cancelled.
    let mut history = truth();
    again(&mut history);
    let mut third = asked(&mut history, "LPOP queue").clone();
    (third.client, third.answer, third.given_up) = (12, None, Some(11_700));
    history.asked.push(third);
    let verdict = homed::check(&history);
    assert!(!verdict.broken.iter().any(|breach| breach.words.contains("the same element")), "{verdict:?}");
}

#[test]
fn a_value_that_two_home_nodes_may_have_written_may_be_replaced_twice() {
    let twice = |history: &mut History| answer(history, "GETSET swap s3", Reply::Bulk("s0".into()));
    rejects(homed::check, "the same previous value", twice);
    let mut history = truth();
    twice(&mut history);
    let written = asked(&mut history, "GETSET swap s0").at;
    disturb(&mut history, written);
    assert!(homed::check(&history).is_kept());
}

//! G6: atomic commands return each result once, and no element is lost.

use super::*;

#[test]
#[ignore = "slow"]
fn repeated_or_impossible_atomic_results_are_rejected() {
    let check = atomic::check;
    assert_rejects(check, "the same sum", |history| {
        let counts = history.requests.iter_mut().filter(|request| {
            matches!(
                &request.ask,
                ClientRequest::Command {
                    via: HandleKind::Atomic,
                    ..
                }
            )
        });
        counts.for_each(|request| request.answer.as_mut().unwrap().1 = Ok(Reply::Integer(1)));
    });
    assert_rejects(check, "the same previous value", |history| {
        set_reply(history, "GETSET swap s3", Reply::Bulk("s0".into()));
    });
    assert_rejects(check, "two clients acquired", |history| {
        let locks = history
                    .requests
                    .iter_mut()
                    .filter(|request| matches!(&request.ask, ClientRequest::Command { words, .. } if words.starts_with("SET lock")));
        locks.for_each(|request| request.answer.as_mut().unwrap().1 = Ok(Reply::Ok));
    });
    assert_rejects(check, "the same element", |history| {
        set_reply(
            history,
            "BLPOP queue more 1",
            Reply::Array(vec!["queue".into(), "e0".into()].into()),
        );
    });
    assert_rejects(check, "was never pushed", |history| {
        set_reply(history, "LPOP queue", Reply::Bulk("e9".into()));
    });
    assert_rejects(check, "sees less than", |history| {
        set_reply(history, "GET tickets", Reply::Bulk("1".into()));
    });
    assert_rejects(check, "neither popped nor left", |history| {
        set_final_value(history, "queue", |visible| {
            *visible = KeyContents::List(vec!["e3".into()]);
        });
    });
    assert_rejects(check, "is still in", |history| {
        set_final_value(history, "queue", |visible| {
            *visible = KeyContents::List(["e0", "e2", "e3"].map(Bytes::from).to_vec());
        });
    });
}

#[test]
#[ignore = "slow"]
fn a_call_that_overtakes_an_earlier_one_of_its_process_is_rejected() {
    assert_rejects(atomic::check, "has overtaken", |history| {
        let first = find_request(history, "INCRBY tickets 1");
        first.answer = Some((13_000, Ok(Reply::Integer(4))));
    });
}

#[test]
#[ignore = "slow"]
fn results_stay_unique_across_a_failover_and_a_partition() {
    for is_partitioned in [false, true] {
        assert_rejects(atomic::check, "the same sum", |history| {
            if is_partitioned {
                add_partition(history, 26_100);
            }
            set_reply(history, "INCRBY spanning 3", Reply::Integer(2));
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_cancelled_pop_has_an_unknown_outcome_if_its_process_dies_soon_after() {
    let lost = |(died, is_disturbed): (Option<u64>, bool)| {
        let mut history = real_history();
        if is_disturbed {
            add_partition(&mut history, 14_100);
        }
        set_final_value(&mut history, "queue", |visible| {
            *visible = KeyContents::List(vec!["e2".into(), "e3".into()]);
        });
        let pop = find_request(&mut history, "BLPOP queue more 1");
        (pop.answer, pop.given_up) = (None, Some(14_000));
        let process = pop.process;
        let matching = history
            .processes
            .iter_mut()
            .filter(|one| Some(one.origin) == process);
        matching.for_each(|one| one.until = died.map(|at| (at, ProcessEnd::Died)));
        atomic::check(&history)
            .broken
            .iter()
            .any(|violation| violation.words.contains("neither popped nor left"))
    };
    let deaths = [
        (None, false),
        (None, true),
        (Some(14_500), false),
        (Some(19_000), false),
    ];
    assert_eq!(deaths.map(lost), [true, true, false, true]);
    // The caller died before it learned which element was popped for it.
    assert!(!lost((Some(19_000), true)));
}

#[test]
#[ignore = "slow"]
fn a_result_may_repeat_only_if_all_its_replicas_may_have_ended() {
    // More than half of the nodes had the result, and once they had converged, all did.
    for (has_converged, passes) in [(false, [false, true, true]), (true, [false, false, true])] {
        let mut history = real_history();
        set_reply(&mut history, "GETSET swap s3", Reply::Bulk("s0".into()));
        let between = history
            .samples
            .iter_mut()
            .filter(|sample| (12_100..13_100).contains(&sample.at));
        between
            .filter(|_| !has_converged)
            .for_each(|sample| node_mut(sample, 1).digest ^= 1);
        for (process, passes) in passes.into_iter().enumerate() {
            history.processes[process].until = Some((12_900, ProcessEnd::Died));
            assert_eq!(
                atomic::check(&history).is_kept(),
                passes,
                "{process} {has_converged}"
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_result_may_repeat_only_if_a_new_node_reached_no_other() {
    for (started, is_linked, had_data, passes) in [
        // It had heard of the others by gossip.
        (11_500, false, false, true),
        (11_500, true, false, false),
        // It started and became ready between two samples.
        (12_500, true, false, true),
        (12_500, true, true, false),
    ] {
        let mut history = real_history();
        set_reply(&mut history, "GETSET swap s3", Reply::Bulk("s0".into()));
        let (origin, at) = (Origin(77), 12_500);
        let mut knew = Vector::new();
        // The nodes have not converged since the first reply.
        let between = history.samples.iter_mut();
        between
            .filter(|sample| (12_100..13_100).contains(&sample.at))
            .for_each(|sample| node_mut(sample, 1).digest ^= 1);
        for sample in &mut history.samples {
            if !(started..14_500).contains(&sample.at) {
                sample.nodes.push(None);
                continue;
            }
            let mut new = NodeSample {
                origin,
                ready: sample.at > at,
                ..node_mut(sample, 0).clone()
            };
            if had_data {
                knew.clone_from(&new.vector);
            }
            if !is_linked {
                new.linked.clear();
                new.vector.clear();
            }
            sample.nodes.push(Some(new));
        }
        history.ready_records.push(ReadyRecord { origin, at, knew });
        assert_eq!(
            atomic::check(&history).is_kept(),
            passes,
            "{started} {is_linked} {had_data}"
        );
    }
}

fn add_partition(history: &mut History, at_ms: u64) {
    let faults = [
        (at_ms, Fault::Cut { from: 0, to: 1 }),
        (at_ms + 1, Fault::Mend { from: 0, to: 1 }),
    ];
    history.plan.steps.extend(faults.map(|(at_ms, fault)| Step {
        at_ms,
        event: plan::Event::Fault(fault),
    }));
    history.plan.steps.sort_by_key(|step| step.at_ms);
}

#[test]
#[ignore = "slow"]
fn a_fully_replicated_result_must_not_repeat_after_most_voters_are_lost() {
    let again = |history: &mut History| {
        lose_majority(history, 12_150);
        set_reply(history, "GETSET swap s3", Reply::Bulk("s0".into()));
    };
    assert_rejects(atomic::check, "the same previous value", again);
    // They were lost before all nodes had the result.
    let mut history = real_history();
    again(&mut history);
    for sample in history
        .samples
        .iter_mut()
        .filter(|sample| (12_100..13_100).contains(&sample.at))
    {
        node_mut(sample, 1).digest ^= 1;
    }
    assert!(atomic::check(&history).is_kept());
    // A node became ready without the result, between two samples.
    for knows in [true, false] {
        let mut history = real_history();
        again(&mut history);
        let at = find_request(&mut history, "GETSET swap s3")
            .answer
            .as_ref()
            .unwrap()
            .0;
        let before = history.samples_until(at).last().unwrap();
        let all = before.nodes[0].as_ref().unwrap().vector.clone();
        let knew = if knows { all } else { Vector::new() };
        history.ready_records.push(ReadyRecord {
            origin: Origin(77),
            at,
            knew,
        });
        assert_eq!(atomic::check(&history).is_kept(), !knows);
        // The node that had it left before the next sample.
        for sample in history.samples.iter_mut().filter(|sample| sample.at > at) {
            sample
                .nodes
                .iter_mut()
                .flatten()
                .for_each(|observed| observed.vector.clear());
        }
        assert_eq!(atomic::check(&history).is_kept(), !knows);
    }
}

#[test]
#[ignore = "slow"]
fn a_lock_has_one_holder_until_it_is_released() {
    let check = atomic::check;
    // The deletion completed before any client requested the lock.
    let all_win = |history: &mut History| {
        let is_lock = |request: &&mut RequestRecord| matches!(&request.ask, ClientRequest::Command { words, .. } if words.starts_with("SET lock"));
        history
            .requests
            .iter_mut()
            .filter(is_lock)
            .for_each(|request| request.answer.as_mut().unwrap().1 = Ok(Reply::Ok));
    };
    assert_rejects(check, "two clients acquired", all_win);
    let mut history = real_history();
    all_win(&mut history);
    find_request(&mut history, "DEL lock").at = 12_250;
    (find_request(&mut history, "DEL lock")).answer = Some((13_500, Ok(Reply::Integer(1))));
    assert!(
        check(&history).is_kept(),
        "the lock may have been released in between"
    );
    for other in [Reply::Nil, Reply::Bulk("other".into())] {
        assert_rejects(check, "does not see the lock", |history| {
            set_reply(history, "GET lock", other);
        });
    }
    assert_rejects(check, "at the end n0 shows", |history| {
        set_final_value(history, "lock", |visible| {
            *visible = KeyContents::Value("other".into());
        });
    });
}

#[test]
#[ignore = "slow"]
fn two_compare_and_sets_must_not_replace_the_same_value() {
    let succeed = |n: usize| {
        move |history: &mut History| {
            let is_cas = |request: &&mut RequestRecord| {
                matches!(
                    &request.ask,
                    ClientRequest::CompareAndSet { seconds: None, .. }
                )
            };
            let cas = history.requests.iter_mut().filter(is_cas).nth(n).unwrap();
            cas.answer.as_mut().unwrap().1 = Ok(Reply::Bulk("x0".into()));
        }
    };
    assert_rejects(atomic::check, "the same previous value", succeed(3));
}

/// Elements pushed by a session do not count as lost after it ends.
#[test]
#[ignore = "slow"]
fn elements_pushed_by_a_session_may_disappear_when_it_ends() {
    for (via, ends, is_lost) in [
        (HandleKind::Session, Some(1), false),
        (HandleKind::Session, Some(-1), true),
        (HandleKind::Session, None, true),
        (HandleKind::Shared, Some(1), true),
    ] {
        let mut history = real_history();
        set_final_value(&mut history, "queue", |visible| {
            *visible = KeyContents::List(vec!["e3".into()]);
        });
        let push = find_request(&mut history, "RPUSH queue e2");
        push.ask = ClientRequest::Command {
            via,
            words: "RPUSH queue e2".to_owned(),
        };
        let (client, node, at) = (push.client, push.node, push.at);
        let end = ends.map(|later: i64| {
            RequestRecord::of_nobody(
                client,
                node,
                &ClientRequest::EndSession,
                at.saturating_add_signed(later),
            )
        });
        history.requests.extend(end);
        let verdict = atomic::check(&history);
        let words = verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("neither popped nor left"));
        assert_eq!(words, is_lost, "{via:?} {ends:?}: {verdict:?}");
    }
}

#[test]
#[ignore = "slow"]
fn lost_elements_must_not_outnumber_pops_with_unknown_outcomes() {
    let lost = |errors: [headcount::Error; 2]| {
        let mut history = real_history();
        set_final_value(&mut history, "queue", |visible| {
            *visible = KeyContents::List(vec!["e3".into()]);
        });
        for (words, error) in ["BLPOP queue more 1", "LPOP queue"].into_iter().zip(errors) {
            find_request(&mut history, words).answer.as_mut().unwrap().1 = Err(error);
        }
        atomic::check(&history)
            .broken
            .iter()
            .any(|violation| violation.words.contains("neither popped nor left"))
    };
    assert!(
        lost([OutcomeUnknown, OutcomeUnknown]),
        "three elements are missing"
    );
    assert!(lost([OutcomeUnknown, Closed]));
    let mut history = real_history();
    find_request(&mut history, "LPOP queue")
        .answer
        .as_mut()
        .unwrap()
        .1 = Err(OutcomeUnknown);
    assert!(atomic::check(&history).is_kept(), "one element is missing");
    find_request(&mut history, "LPOP queue")
        .answer
        .as_mut()
        .unwrap()
        .1 = Err(Closed);
    assert!(
        !atomic::check(&history).is_kept(),
        "the pop was not executed"
    );
    // A leaving node first waits for the replies to its pops, unless the leader stops
    // responding.
    let (process, at) = (
        find_request(&mut history, "LPOP queue").process.unwrap(),
        find_request(&mut history, "LPOP queue").at,
    );
    history
        .processes
        .iter_mut()
        .find(|of| of.origin == process)
        .unwrap()
        .until = Some((at + 10, ProcessEnd::Left));
    assert!(
        !atomic::check(&history).is_kept(),
        "a leaving node waits for the leader's reply"
    );
    let fault = Step {
        at_ms: at + 5,
        event: plan::Event::Fault(Fault::Crash { node: 2 }),
    };
    history.plan.steps.push(fault);
    history.plan.steps.sort_by_key(|step| step.at_ms);
    assert!(atomic::check(&history).is_kept(), "the leader may be dead");
}

#[test]
#[ignore = "slow"]
fn a_result_may_repeat_on_a_node_that_started_alone_but_not_on_a_joiner() {
    // Try a long-running node, and one that started between the two replies.
    for (from, knows_others, passes) in [
        (1_000, true, false),
        (1_000, false, true),
        (12_600, true, false),
        (12_600, false, true),
    ] {
        let mut history = real_history();
        set_reply(&mut history, "GETSET swap s3", Reply::Bulk("s0".into()));
        history.processes[2].from = from;
        let third = history.processes[2].origin;
        for sample in &mut history.samples {
            if sample.at < from {
                sample.nodes[2] = None;
            }
            if !knows_others {
                for observed in sample.nodes.iter_mut().flatten() {
                    observed.members.remove(&third);
                }
                sample.nodes[2]
                    .iter_mut()
                    .for_each(|observed| observed.members.clear());
            }
        }
        assert_eq!(
            atomic::check(&history).is_kept(),
            passes,
            "{from} {knows_others}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_pop_must_not_block_while_an_element_is_available_in_a_stable_cluster() {
    assert_rejects(atomic::check, "is still waiting", |history| {
        find_request(history, "BLPOP beside 9").answer = Some((22_000, Ok(Reply::Nil)));
    });
}

/// A caller that began waiting before the majority died is not reported as skipped.
#[test]
#[ignore = "slow"]
fn a_pop_may_block_despite_an_available_element_without_a_majority() {
    for (dead, passes) in [(vec![1, 2], true), (vec![2], false)] {
        let mut history = real_history();
        find_request(&mut history, "BLPOP beside 9").answer = Some((22_000, Ok(Reply::Nil)));
        for sample in history
            .samples
            .iter_mut()
            .filter(|sample| (13_500..20_000).contains(&sample.at))
        {
            for node in &dead {
                sample.nodes[*node] = None;
            }
        }
        let verdict = atomic::check(&history);
        let waits = verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("is still waiting"));
        assert_eq!(!waits, passes, "{dead:?}: {verdict:?}");
    }
}

fn overcount(history: &mut History) {
    let is_count = |request: &&mut RequestRecord| matches!(&request.ask, ClientRequest::Command { words, .. } if words == "INCRBY tickets 1");
    let counts = history.requests.iter_mut().filter(is_count);
    counts.last().unwrap().answer.as_mut().unwrap().1 = Ok(Reply::Integer(5));
}

#[test]
#[ignore = "slow"]
fn double_counting_is_rejected_also_if_a_node_went_down_between_samples() {
    for down_at in [11_500, 12_500, 13_500] {
        assert_rejects(atomic::check, "grew by more than", |history| {
            overcount(history);
            let later = history.samples.iter_mut().filter(|it| it.at > down_at);
            later
                .flat_map(|sample| &mut sample.nodes[1])
                .for_each(|observed| observed.suspicions += 1);
        });
    }
}

#[test]
#[ignore = "slow"]
fn increments_apply_once_and_waiters_are_served_in_order() {
    assert_rejects(atomic::check, "grew by more than", overcount);
    assert_rejects(atomic::check, "must be at least", |history| {
        set_reply(history, "INCRBY spanning 3", Reply::Integer(0));
    });
    assert_rejects(atomic::check, "sees less than", |history| {
        // This also holds on a node that received no reply, once all nodes have the sum.
        let reads = history
            .requests
            .iter_mut()
            .filter(|request| request.ask.to_string() == "GET tickets");
        reads.last().unwrap().answer.as_mut().unwrap().1 = Ok(Reply::Bulk("3".into()));
        add_partition(history, 12_150);
    });
    assert_rejects(atomic::check, "instead of client 7", |history| {
        let served = find_request(history, "BLPOP line 9")
            .answer
            .replace((26_200, Ok(Reply::Nil)));
        find_request(history, "BLPOP line 8").answer = served;
    });
}

#[test]
#[ignore = "slow"]
fn an_element_is_requeued_only_if_a_caller_did_not_receive_it() {
    let again = |history: &mut History| {
        lose_majority(history, 11_500);
        find_request(history, "LPOP queue").at = 11_450;
        find_request(history, "LPOP queue").answer = Some((11_600, Ok(Reply::Bulk("e0".into()))));
        set_reply(
            history,
            "BLPOP queue more 1",
            Reply::Array(vec!["queue".into(), "e0".into()].into()),
        );
    };
    assert_rejects(atomic::check, "the same element", again);
    // A third client popped it under a leader that was lost, and cancelled.
    let mut history = real_history();
    again(&mut history);
    let mut third = find_request(&mut history, "LPOP queue").clone();
    (third.client, third.answer, third.given_up) = (12, None, Some(11_700));
    history.requests.push(third);
    let verdict = atomic::check(&history);
    assert!(
        !verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("the same element")),
        "{verdict:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_value_that_two_leaders_may_have_written_may_be_replaced_twice() {
    let twice =
        |history: &mut History| set_reply(history, "GETSET swap s3", Reply::Bulk("s0".into()));
    assert_rejects(atomic::check, "the same previous value", twice);
    let mut history = real_history();
    twice(&mut history);
    let written = find_request(&mut history, "GETSET swap s0").at;
    lose_majority(&mut history, written + 1);
    assert!(atomic::check(&history).is_kept());
}

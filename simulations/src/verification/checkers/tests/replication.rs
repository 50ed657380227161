//! G1 and G4: nodes converge, vectors only grow, a ready node has the cluster's data, and no live
//! node is declared Gone early.

use super::*;

#[test]
#[ignore = "slow"]
fn diverged_or_disconnected_nodes_violate_convergence() {
    assert_rejects(convergence::check, "have differed for", |history| {
        recovery_samples(history, 1, 20_000).for_each(|observed| observed.digest ^= 1);
    });
    assert_rejects(convergence::check, "still not fully connected", |history| {
        recovery_samples(history, 1, 0).for_each(|observed| observed.linked.clear());
    });
    assert_rejects(convergence::check, "still not fully connected", |history| {
        recovery_samples(history, 0, 0).for_each(|observed| {
            observed
                .members
                .values_mut()
                .for_each(|state| *state = MemberState::Down);
        });
    });
    assert_rejects(convergence::check, "still not fully connected", |history| {
        recovery_samples(history, 2, 0).for_each(|observed| observed.loading = true);
    });
    assert_rejects(convergence::check, "were fully connected only", |history| {
        let begin = history.calm_at;
        let early = history
            .samples
            .iter_mut()
            .filter(|sample| (begin..begin + 25_000).contains(&sample.at));
        early.for_each(|sample| sample.nodes[0].as_mut().unwrap().paused = true);
    });
}

#[test]
#[ignore = "slow"]
fn a_repair_that_never_succeeds_is_reported_on_a_large_cluster() {
    let scenario = crate::verification::scenarios::by_name("deleted-counters+knobs").unwrap();
    let mut plans = (0..50).map(|seed| scenario.plan(seed, 7, std::time::Duration::from_secs(5)));
    let plan = plans.find(crate::shared::knobs::evicts_tombstones).unwrap();
    let mut history = play(&plan, &mut CoreWorld::of(&plan));
    assert!(convergence::check(&history).is_kept());
    for (index, observed) in recovery_samples(&mut history, 1, 0).enumerate() {
        observed.digest ^= 1;
        observed.loading = index % 10 == 0;
    }
    let verdict = convergence::check(&history);
    assert!(
        verdict
            .broken
            .iter()
            .any(|it| it.words.contains("have differed for"))
    );
}

#[test]
#[ignore = "slow"]
fn sequence_numbers_must_not_decrease_or_exceed_what_was_written() {
    let author = real_history().samples.last().unwrap().nodes[0]
        .as_ref()
        .unwrap()
        .origin;
    let dead = real_history()
        .processes
        .iter()
        .find(|process| process.until.is_some())
        .unwrap()
        .origin;
    assert_rejects(
        monotonicity::check,
        "and now has it up to Some",
        |history| {
            *final_node_mut(history, 1).vector.get_mut(&author).unwrap() -= 1;
        },
    );
    assert_rejects(
        monotonicity::check,
        "and now has it up to None",
        |history| {
            assert!(final_node_mut(history, 1).vector.remove(&author).is_some());
        },
    );
    assert_rejects(monotonicity::check, "that origin wrote only", |history| {
        *final_node_mut(history, 1).vector.get_mut(&author).unwrap() += 1;
    });
    assert_rejects(monotonicity::check, "that origin wrote only", |history| {
        let after = history
            .samples
            .iter_mut()
            .find(|sample| sample.at > 27_000)
            .unwrap();
        *node_mut(after, 1).vector.get_mut(&dead).unwrap() += 1;
    });
}

#[test]
#[ignore = "slow"]
fn nodes_with_the_same_entries_must_return_the_same_reads() {
    assert_rejects(convergence::check, "with identical entries", |history| {
        *final_node_mut(history, 1).keys.get_mut("text").unwrap() = KeyContents::Value("x".into());
    });
}

#[test]
#[ignore = "slow"]
fn a_ready_node_must_have_the_data_of_a_peer() {
    assert_rejects(joining::check, "less than any other node had", |history| {
        let origin = history.processes.last().unwrap().origin;
        let joiner = history
            .ready_records
            .iter_mut()
            .find(|record| record.origin == origin);
        joiner.unwrap().knew.clear();
    });
}

#[test]
#[ignore = "slow"]
fn a_restarted_seed_must_load_the_data_of_survivors_that_know_it() {
    let fault = |at_ms, fault| Step {
        at_ms,
        event: plan::Event::Fault(fault),
    };
    let mut builder = StepList(Vec::new());
    builder.command(14_000, 0, 3, HandleKind::Shared, "SADD set a");
    builder
        .0
        .extend((0..3).map(|node| fault(15_000, Fault::PowerOff { node })));
    builder
        .0
        .extend((0..3).map(|node| fault(30_000, Fault::Start { node })));
    let plan = Plan {
        nodes: 4,
        storm_ms: 50_000,
        steps: builder.0,
        ..leave_plan()
    };
    let history = play(&plan, &mut CoreWorld::of(&plan));
    let verdict = joining::check(&history);
    assert!(verdict.is_kept() && verdict.judged >= 3, "{verdict:?}");
    let with_a_first_seed = |mut history: History| {
        let origin = history
            .processes
            .iter()
            .find(|process| process.node == 0 && process.from >= 30_000)
            .unwrap()
            .origin;
        history
            .ready_records
            .iter_mut()
            .find(|record| record.origin == origin)
            .unwrap()
            .knew
            .clear();
        joining::check(&history)
    };
    assert!(!with_a_first_seed(history.clone()).is_kept());
    // A node that never knew the seeds does not contact them when they restart.
    let mut unknown = history;
    for observed in unknown
        .samples
        .iter_mut()
        .filter(|sample| sample.at < 30_000)
        .filter_map(|it| it.nodes[3].as_mut())
    {
        observed.members.clear();
    }
    assert!(with_a_first_seed(unknown).is_kept());
}

#[test]
#[ignore = "slow"]
fn a_live_node_must_not_be_declared_gone_before_the_grace_period_ends() {
    assert_rejects(false_death::check, "declared it Gone", |history| {
        let alive = history.processes[1].origin;
        let late = history
            .samples
            .iter_mut()
            .filter(|sample| sample.at > 20_000);
        late.for_each(|sample| {
            node_mut(sample, 0).members.remove(&alive);
        });
    });
    // A leaving node had received nothing from that member for the grace period, and notified the
    // others.
    for (left_at, passes) in [(18_000, true), (9_000, false)] {
        let mut history = real_history();
        let (alive, leaver) = (history.processes[1].origin, history.processes[2].origin);
        history.processes[2].until = Some((left_at, ProcessEnd::Left));
        for sample in history
            .samples
            .iter_mut()
            .filter(|sample| sample.at > 5_000)
        {
            let at = sample.at;
            sample.nodes[2].take_if(|observed| observed.origin == leaver && at >= left_at);
            let leaving = sample.nodes[2]
                .iter_mut()
                .filter(|observed| observed.origin == leaver);
            leaving.for_each(|observed| observed.members.extend([(alive, MemberState::Down)]));
            if at > 20_000 {
                node_mut(sample, 0).members.remove(&alive);
            }
        }
        let verdict = false_death::check(&history);
        let is_reported = verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("declared it Gone"));
        assert_eq!(!is_reported, passes, "{verdict:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_data_file_may_say_that_a_node_is_gone_which_its_writer_never_met() {
    for (disk_bytes, until, passes) in [(1, 19_000, true), (0, 19_000, false), (1, 6_000, false)] {
        let mut history = real_history();
        let (alive, origin) = (history.processes[1].origin, Origin(77));
        history
            .processes
            .push(crate::verification::history::Process {
                node: 3,
                origin,
                from: 3_000,
                until: Some((until, ProcessEnd::Died)),
            });
        for sample in &mut history.samples {
            let is_running = (3_000..until).contains(&sample.at);
            let isolated = is_running.then(|| {
                let mut isolated = node_mut(sample, 0).clone();
                isolated.origin = origin;
                isolated.members.clear();
                isolated.vector.insert(alive, 1);
                isolated.stats.disk_bytes = disk_bytes;
                isolated
            });
            sample.nodes.push(isolated);
            if sample.at > 22_000 {
                node_mut(sample, 0).members.remove(&alive);
            }
        }
        let verdict = false_death::check(&history);
        let mut violations = verdict.broken.iter();
        let is_reported = violations.any(|it| it.words.contains("declared it Gone"));
        assert_eq!(!is_reported, passes, "{disk_bytes} {until}: {verdict:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_ready_node_must_have_the_data_of_a_peer_when_it_serves_a_read() {
    let read = |history: &mut History, ready: bool| {
        let joiner = history.processes.last().unwrap().clone();
        let action = ClientRequest::Command {
            via: HandleKind::Shared,
            words: "SMEMBERS set".to_owned(),
        };
        let mut request = RequestRecord::of_nobody(20, joiner.node, &action, joiner.from + 1);
        (request.process, request.ready) = (Some(joiner.origin), ready);
        history.requests.push(request);
    };
    assert_rejects(
        joining::check,
        "reports ready when it receives `SMEMBERS set`",
        |history| read(history, true),
    );
    let mut history = real_history();
    read(&mut history, false);
    assert!(joining::check(&history).is_kept());
}

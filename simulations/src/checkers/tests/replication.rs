//! G1 and G4: nodes converge, vectors only grow, a ready node has the cluster's data, and no live node is declared Gone
//! early.

use super::*;

#[test]
fn diverged_or_disconnected_nodes_violate_convergence() {
    rejects(convergence::check, "have differed for", |history| {
        calm(history, 1, 20_000).for_each(|seen| seen.digest ^= 1);
    });
    rejects(convergence::check, "still not fully connected", |history| {
        calm(history, 1, 0).for_each(|seen| seen.linked.clear());
    });
    rejects(convergence::check, "still not fully connected", |history| {
        calm(history, 0, 0).for_each(|seen| seen.members.values_mut().for_each(|state| *state = MemberState::Down));
    });
    rejects(convergence::check, "still not fully connected", |history| {
        calm(history, 2, 0).for_each(|seen| seen.loading = true);
    });
    rejects(convergence::check, "were fully connected only", |history| {
        let begin = history.calm_at;
        let early = history.samples.iter_mut().filter(|sample| (begin..begin + 25_000).contains(&sample.at));
        early.for_each(|sample| sample.nodes[0].as_mut().unwrap().paused = true);
    });
}

#[test]
fn sequence_numbers_must_not_decrease_or_exceed_what_was_written() {
    let author = truth().samples.last().unwrap().nodes[0].as_ref().unwrap().origin;
    let dead = truth().processes.iter().find(|process| process.until.is_some()).unwrap().origin;
    rejects(streams::check, "and now has it up to Some", |history| {
        *last(history, 1).vector.get_mut(&author).unwrap() -= 1;
    });
    rejects(streams::check, "and now has it up to None", |history| {
        assert!(last(history, 1).vector.remove(&author).is_some());
    });
    rejects(streams::check, "that origin wrote only", |history| {
        *last(history, 1).vector.get_mut(&author).unwrap() += 1
    });
    rejects(streams::check, "that origin wrote only", |history| {
        let after = history.samples.iter_mut().find(|sample| sample.at > 27_000).unwrap();
        *seen(after, 1).vector.get_mut(&dead).unwrap() += 1;
    });
}

#[test]
fn nodes_with_the_same_entries_must_return_the_same_reads() {
    rejects(convergence::check, "with identical entries", |history| {
        *last(history, 1).keys.get_mut("text").unwrap() = Shown::Value("x".into());
    });
}

#[test]
fn a_ready_node_must_have_the_data_of_a_peer() {
    rejects(joiners::check, "less than any other node had", |history| {
        let origin = history.processes.last().unwrap().origin;
        let joiner = history.readied.iter_mut().find(|readied| readied.origin == origin);
        joiner.unwrap().knew.clear();
    });
}

#[test]
fn a_restarted_seed_must_load_the_data_of_survivors_that_know_it() {
    let fault = |at_ms, fault| Step { at_ms, event: plan::Event::Fault(fault) };
    let mut told = Told(Vec::new());
    told.command(14_000, 0, 3, Via::Shared, "SADD set a");
    told.0.extend((0..3).map(|node| fault(15_000, Fault::PowerOff { node })));
    told.0.extend((0..3).map(|node| fault(30_000, Fault::Start { node })));
    let plan = Plan { nodes: 4, storm_ms: 50_000, steps: told.0, ..plan_of_a_leave() };
    let history = play(&plan, &mut CoreWorld::of(&plan));
    let verdict = joiners::check(&history);
    assert!(verdict.is_kept() && verdict.judged >= 3, "{verdict:?}");
    let with_a_first_seed = |mut history: History| {
        let origin =
            history.processes.iter().find(|process| process.node == 0 && process.from >= 30_000).unwrap().origin;
        history.readied.iter_mut().find(|readied| readied.origin == origin).unwrap().knew.clear();
        joiners::check(&history)
    };
    assert!(!with_a_first_seed(history.clone()).is_kept());
    // A node that never knew the seeds does not contact them when they restart.
    let mut unknown = history;
    for seen in unknown.samples.iter_mut().filter(|sample| sample.at < 30_000).filter_map(|it| it.nodes[3].as_mut()) {
        seen.members.clear();
    }
    assert!(with_a_first_seed(unknown).is_kept());
}

#[test]
fn a_live_node_must_not_be_declared_gone_before_the_grace_period_ends() {
    rejects(false_death::check, "declared it Gone", |history| {
        let alive = history.processes[1].origin;
        let late = history.samples.iter_mut().filter(|sample| sample.at > 20_000);
        late.for_each(|sample| {
            seen(sample, 0).members.remove(&alive);
        });
    });
    // A leaving node had not heard from that member for the grace period, and notified the others.
    for (left_at, is_kept) in [(18_000, true), (9_000, false)] {
        let mut history = truth();
        let (alive, leaver) = (history.processes[1].origin, history.processes[2].origin);
        history.processes[2].until = Some((left_at, End::Left));
        for sample in history.samples.iter_mut().filter(|sample| sample.at > 5_000) {
            let at = sample.at;
            sample.nodes[2].take_if(|seen| seen.origin == leaver && at >= left_at);
            let leaving = sample.nodes[2].iter_mut().filter(|seen| seen.origin == leaver);
            leaving.for_each(|seen| seen.members.extend([(alive, MemberState::Down)]));
            if at > 20_000 {
                seen(sample, 0).members.remove(&alive);
            }
        }
        let verdict = false_death::check(&history);
        let is_told = verdict.broken.iter().any(|breach| breach.words.contains("declared it Gone"));
        assert_eq!(!is_told, is_kept, "{verdict:?}");
    }
}

#[test]
fn a_ready_node_must_have_the_data_of_a_peer_when_it_serves_a_read() {
    let read = |history: &mut History, ready: bool| {
        let joiner = history.processes.last().unwrap().clone();
        let ask = Ask::Command { via: Via::Shared, words: "SMEMBERS set".to_owned() };
        let mut asked = Asked::of_nobody(20, joiner.node, &ask, joiner.from + 1);
        (asked.process, asked.ready) = (Some(joiner.origin), ready);
        history.asked.push(asked);
    };
    rejects(joiners::check, "reports ready when it receives `SMEMBERS set`", |history| read(history, true));
    let mut history = truth();
    read(&mut history, false);
    assert!(joiners::check(&history).is_kept());
}

//! G2 and G3: the ephemeral entries of dead owners are hidden, and those of live owners are
//! visible.

use super::*;

#[test]
#[ignore = "slow"]
fn entries_of_dead_owners_must_be_hidden() {
    assert_rejects(
        orphans::check,
        "has considered none of its owners",
        |history| {
            let late = history
                .samples
                .iter_mut()
                .filter(|sample| sample.at > 31_000 && sample.at < 34_000);
            late.for_each(|sample| add_member(node_mut(sample, 0), "own", "mortal"));
        },
    );
    assert_rejects(orphans::check, "Up, although it ended at", |history| {
        let dead = history.processes[2].origin;
        let late = history
            .samples
            .iter_mut()
            .filter(|sample| sample.at > 26_000 && sample.at < 38_000);
        late.for_each(|sample| {
            node_mut(sample, 0).members.insert(dead, MemberState::Up);
        });
    });
    assert_rejects(orphans::check, "whose owner has ended", |history| {
        add_member(final_node_mut(history, 1), "own", "mortal");
    });
    assert_rejects(orphans::check, "whose owner has ended", |history| {
        add_member(final_node_mut(history, 2), "own", "brief");
    });
    assert_rejects(orphans::check, "whose owner has ended", |history| {
        *final_node_mut(history, 0).keys.get_mut("fields").unwrap() = KeyContents::Hash(vec![
            ("f".into(), "mortal".into()),
            ("g".into(), "alive".into()),
        ]);
    });
}

#[test]
#[ignore = "slow"]
fn entries_of_live_owners_must_be_visible() {
    let forget =
        |observed: &mut NodeSample| members_mut(observed, "own").retain(|member| member != "alive");
    assert_rejects(false_death::check, "alive", |history| {
        forget(final_node_mut(history, 0));
    });
    assert_rejects(false_death::check, "considers the owner Up", |history| {
        // This also holds for an owner that dies later.
        let before = history
            .samples
            .iter_mut()
            .filter(|sample| sample.at > 12_000 && sample.at < 20_000);
        before.for_each(|sample| {
            members_mut(node_mut(sample, 0), "own").retain(|member| member != "mortal");
        });
    });
    assert_rejects(false_death::check, "considers the owner Up", |history| {
        let while_another_was_dead = history
            .samples
            .iter_mut()
            .filter(|sample| sample.at > 29_000 && sample.at < 33_500);
        while_another_was_dead.for_each(|sample| {
            node_mut(sample, 0).ready = false;
            forget(node_mut(sample, 0));
        });
    });
    assert_rejects(false_death::check, "alive", |history| {
        history
            .samples
            .iter_mut()
            .filter(|sample| sample.at > 19_500 && sample.at < 20_500)
            .for_each(|sample| {
                *node_mut(sample, 2).keys.get_mut("fields").unwrap() = KeyContents::Missing;
            });
    });
}

#[test]
#[ignore = "slow"]
fn an_earlier_removal_does_not_excuse_a_missing_entry() {
    let removed_at = |history: &mut History, begun: u64| {
        let mut removal = find_request(history, "DEL gone").clone();
        removal.ask = ClientRequest::Command {
            via: HandleKind::Shared,
            words: "DEL own".to_owned(),
        };
        (removal.at, removal.begun, removal.answer) =
            (begun, Some(begun), Some((begun, Ok(Reply::Integer(1)))));
        history.requests.push(removal);
        members_mut(final_node_mut(history, 0), "own").retain(|member| member != "alive");
    };
    assert_rejects(false_death::check, "alive", |history| {
        removed_at(history, 8_150);
    });
    let mut history = real_history();
    removed_at(&mut history, 8_300);
    assert!(false_death::check(&history).is_kept());
}

#[test]
#[ignore = "slow"]
fn a_member_with_two_owners_must_be_visible_while_either_lives() {
    let forget = |history: &mut History| {
        members_mut(final_node_mut(history, 0), "own").retain(|member| member != "both");
    };
    assert_rejects(false_death::check, "both", forget);
    // If the ended session was the only owner, the member may be gone.
    let mut history = real_history();
    forget(&mut history);
    let is_of_node = |request: &&mut RequestRecord| matches!(&request.ask, ClientRequest::Command { via: HandleKind::Node, words } if words == "SADD own both");
    history.requests.iter_mut().find(is_of_node).unwrap().wrote = None;
    assert!(false_death::check(&history).is_kept());
}

#[test]
#[ignore = "slow"]
fn the_entries_of_a_redis_client_must_outlast_its_node_by_the_grace_period_only() {
    let mut steps = StepList(Vec::new());
    let client = plan::FIRST_REDIS_CLIENT;
    steps.command(10_000, client, 2, HandleKind::Session, "SADD own server");
    let mut plan = leave_plan();
    plan.steps.splice(..0, steps.0);
    let real = play(&plan, &mut CoreWorld::of(&plan));
    assert!(orphans::check(&real).is_kept() && false_death::check(&real).is_kept());

    // The node leaves at 15 s.
    let mut early = real.clone();
    for sample in early.samples.iter_mut().filter(|it| it.at > 17_000) {
        members_mut(node_mut(sample, 0), "own").clear();
    }
    assert!(format!("{:?}", false_death::check(&early)).contains("its grace period began"));
    let mut late = real;
    for sample in late.samples.iter_mut().filter(|it| it.at > 17_000) {
        add_member(node_mut(sample, 0), "own", "server");
    }
    assert!(format!("{:?}", orphans::check(&late)).contains("none of its owners"));
}

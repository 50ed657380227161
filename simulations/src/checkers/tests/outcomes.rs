//! G5: final values and replies follow from what each command had seen.

use super::*;

#[test]
fn the_final_state_must_follow_from_the_merge_rules() {
    let check = witness::check;
    let with_set = |change: fn(&mut Vec<Bytes>)| {
        move |shown: &mut Shown| {
            if let Shown::Set(members) = shown {
                change(members);
            }
        }
    };
    rejects(check, "no removal had seen it", |history| {
        shown_in_the_end(history, "set", with_set(|members| members.retain(|member| member != "c")));
    });
    rejects(check, "deleted by a removal that had seen it", |history| {
        shown_in_the_end(history, "set", with_set(|members| members.insert(0, "a".into())));
    });
    rejects(check, "was never written", |history| {
        shown_in_the_end(history, "set", with_set(|members| members.push("zz".into())));
    });
    rejects(check, "may only be", |history| {
        shown_in_the_end(history, "sum", |shown| *shown = Shown::Value("8".into()))
    });
    rejects(check, "may only be", |history| {
        shown_in_the_end(history, "text", |shown| *shown = Shown::Value("x".into()))
    });
    rejects(check, "is missing", |history| shown_in_the_end(history, "text", |shown| *shown = Shown::Missing));
    rejects(check, "should not exist", |history| {
        shown_in_the_end(history, "hash", |shown| {
            *shown = Shown::Hash(vec![("f".into(), "5".into()), ("g".into(), "3".into())]);
        });
    });
    let list =
        |elements: [&'static str; 4]| move |shown: &mut Shown| *shown = Shown::List(elements.map(Bytes::from).to_vec());
    rejects(check, "on the wrong side", |history| shown_in_the_end(history, "list", list(["p", "q", "r", "o"])));
    rejects(check, "not adjacent", |history| shown_in_the_end(history, "list", list(["o", "q", "p", "r"])));
    rejects(check, "is only used as", |history| {
        shown_in_the_end(history, "list", |shown| *shown = Shown::Set(Vec::new()));
    });
}

#[test]
fn the_final_state_must_match_a_serial_order_on_one_redis() {
    rejects(witness::check, "no serial order on a single Redis", |history| {
        shown_in_the_end(history, "sum", |shown| *shown = Shown::Value("4".into()));
    });
    rejects(witness::check, "no serial order on a single Redis", |history| {
        shown_in_the_end(history, "list", |shown| *shown = Shown::List(["r", "o", "p", "q"].map(Bytes::from).to_vec()));
    });
    rejects(witness::check, "no serial order on a single Redis", |history| {
        shown_in_the_end(history, "hash", |shown| *shown = Shown::Hash(vec![("f".into(), "4".into())]));
    });
}

#[test]
fn a_removal_affects_only_the_writes_that_it_observed() {
    rejects(witness::check, "no removal had seen it", |history| {
        // If the removal had not seen the addition, the member would have remained.
        let removal = asked(history, "SREM set b");
        removal.saw.values_mut().for_each(|seq| *seq = 0);
    });
}

#[test]
fn replies_must_follow_from_what_the_node_had_observed() {
    for (words, reply) in [
        ("SADD set a b", Reply::Integer(1)),
        ("SREM set a", Reply::Integer(0)),
        ("SCARD set", Reply::Integer(7)),
        ("INCRBY sum 4", Reply::Integer(4)),
        ("HINCRBY hash f 4", Reply::Integer(4)),
        ("HDEL hash g", Reply::Integer(0)),
        ("GET text", Reply::Bulk("x".into())),
        ("GET text", Reply::Nil),
        ("LRANGE list 0 -1", Reply::Array(vec!["p".into(), "q".into(), "o".into(), "r".into()].into())),
        ("RPUSH list r", Reply::Integer(3)),
        ("SMEMBERS set", Reply::Array(vec!["a".into()].into())),
        ("SINTER other set", Reply::Array(vec!["c".into()].into())),
        ("SINTER other set", Reply::Array(vec!["c".into(), "z".into(), "nowhere-else".into()].into())),
    ] {
        rejects(witness::check, words, |history| answer(history, words, reply));
    }
}

#[test]
fn writes_made_during_a_snapshot_load_are_also_checked() {
    let without = |member: &'static str| {
        move |shown: &mut Shown| {
            if let Shown::Set(members) = shown {
                members.retain(|other| other != member);
            }
        }
    };
    rejects(witness::check, "no removal had seen it", |history| {
        asked(history, "SADD set z").loading = true;
        shown_in_the_end(history, "set", without("c"));
    });
    rejects(witness::check, "may only be", |history| {
        asked(history, "INCRBY sum 4").loading = true;
        shown_in_the_end(history, "sum", |shown| *shown = Shown::Value("8".into()));
    });
    rejects(witness::check, "deleted by a removal that had seen it", |history| {
        asked(history, "SREM set a").loading = true;
        shown_in_the_end(history, "set", |shown| {
            if let Shown::Set(members) = shown {
                members.insert(0, "a".into());
            }
        });
    });
}

#[test]
fn a_removal_may_cover_entries_from_a_snapshot_but_not_later_writes() {
    for (is_loading, has_loaded, was_later) in
        [(false, false, false), (true, false, false), (false, true, false), (true, true, true)]
    {
        let mut history = truth();
        let (addition, removal) = (asked(&mut history, "SADD set a b").clone(), asked(&mut history, "SREM set b"));
        let author = addition.process.unwrap();
        removal.loading = is_loading;
        *removal.saw.get_mut(&author).unwrap() = 0;
        let process = removal.process.unwrap();
        if has_loaded {
            let since = history.samples.iter_mut().filter(|sample| sample.at > 9_500);
            since.for_each(|sample| seen(sample, 1).stats.snapshots_loaded = 1);
        }
        if was_later {
            asked(&mut history, "SADD set a b").at = 12_000;
        }
        assert_eq!(history.processes[1].origin, process);
        let may_have_taken_it = (is_loading || has_loaded) && !was_later;
        assert_eq!(witness::check(&history).is_kept(), may_have_taken_it, "{is_loading} {has_loaded} {was_later}");
    }
}

/// A history in which a node deletes keys, dies and restarts, and its old origin is forgotten.
fn truth_of_the_forgotten() -> (History, Origin) {
    let mut told = Told(Vec::new());
    told.command(8_000, 0, 0, Via::Shared, "SET text x");
    told.command(8_500, 1, 2, Via::Shared, "DEL text");
    told.command(9_000, 0, 0, Via::Shared, "RPUSH list p");
    told.command(9_500, 1, 2, Via::Shared, "DEL list");
    told.0.push(Step { at_ms: 12_000, event: plan::Event::Fault(Fault::Crash { node: 2 }) });
    told.0.push(Step { at_ms: 13_000, event: plan::Event::Fault(Fault::Start { node: 2 }) });
    told.command(34_000, 0, 0, Via::Shared, "GET text");
    let plan = Plan { storm_ms: 35_000, steps: told.0, ..plan() };
    let history = play(&plan, &mut CoreWorld::of(&plan));
    let dead = history.processes.iter().find(|process| process.until.is_some()).unwrap().origin;
    let end = history.samples.last().unwrap();
    assert!(end.running().all(|(_, seen)| !seen.vector.contains_key(&dead) && seen.forgotten[&dead] == 2), "{end:#?}");
    (history, dead)
}

#[test]
fn writes_of_a_forgotten_origin_still_count_as_observed() {
    let (history, dead) = truth_of_the_forgotten();
    for verdict in check(&history) {
        assert!(verdict.is_kept(), "{verdict:#?}");
    }

    let mut lie = history.clone();
    assert_eq!(asked(&mut lie, "GET text").saw.remove(&dead), Some(2));
    let verdict = witness::check(&lie);
    assert!(verdict.broken.iter().any(|breach| breach.words.contains("is missing")), "{verdict:?}");

    let mut lie = history.clone();
    for node in 0..3 {
        last(&mut lie, node).forgotten.insert(dead, 0);
    }
    let verdict = witness::check(&lie);
    assert!(verdict.broken.iter().any(|breach| breach.words.contains("is missing")), "{verdict:?}");

    let mut lie = history;
    last(&mut lie, 1).forgotten.remove(&dead);
    let verdict = streams::check(&lie);
    assert!(verdict.broken.iter().any(|breach| breach.words.contains("now has it up to None")), "{verdict:?}");
}

/// A node's deletion also covers its own increments that it had seen deleted, on nodes that the first deletion has not
/// reached.
#[test]
fn a_reply_reflects_a_deletion_that_overtook_another() {
    let mut told = Told(Vec::new());
    told.command(8_000, 0, 0, Via::Shared, "INCRBY sum 3");
    told.0.push(Step { at_ms: 9_000, event: plan::Event::Fault(Fault::Cut { from: 2, to: 1 }) });
    told.command(9_000, 1, 2, Via::Shared, "DEL sum");
    told.command(9_000, 2, 1, Via::Shared, "INCRBY sum 4");
    told.command(9_050, 0, 0, Via::Shared, "DEL sum");
    told.command(9_100, 2, 1, Via::Shared, "INCRBY sum 5");
    told.0.push(Step { at_ms: 9_200, event: plan::Event::Fault(Fault::Mend { from: 2, to: 1 }) });
    let plan = Plan { storm_ms: 12_000, steps: told.0, ..plan() };
    let mut history = play(&plan, &mut CoreWorld::of(&plan));
    let removal = asked(&mut history, "DEL sum").clone();
    let last = asked(&mut history, "INCRBY sum 5").clone();
    assert!(!last.has_seen(&removal) && last.answer.is_some_and(|(_, reply)| reply == Ok(Reply::Integer(5))));
    for (sum, is_kept) in [(5, true), (8, false)] {
        answer(&mut history, "INCRBY sum 5", Reply::Integer(sum));
        assert_eq!(witness::check(&history).is_kept(), is_kept, "{sum}");
    }
}

#[test]
fn the_causally_last_write_decides_the_type_of_a_key() {
    for wrong in [Shown::Missing, Shown::Value("v".into()), Shown::Hash(vec![("f".into(), "1".into())])] {
        rejects(mixed::check, "is what the last writer left", |history| {
            shown_in_the_end(history, "mixed", |shown| *shown = wrong.clone());
        });
    }
    // Concurrent writes are not checked.
    let mut history = truth();
    let (author, (_, last)) =
        (asked(&mut history, "SET mixed v").process.unwrap(), asked(&mut history, "SET mixed v").wrote.unwrap());
    let before = mixed::check(&history).judged;
    asked(&mut history, "DEL mixed").saw.insert(author, last - 1);
    assert!(mixed::check(&history).judged < before);
}

/// The deleting node knew the second addition of a member, whose author knew the first, but not the first itself.
#[test]
fn a_type_change_is_checked_only_if_it_observed_all_earlier_writes() {
    let mut told = Told(Vec::new());
    told.command(8_000, 0, 0, Via::Shared, "SADD set a");
    told.command(8_500, 0, 0, Via::Shared, "DEL set other");
    told.0.push(Step { at_ms: 9_000, event: plan::Event::Fault(Fault::Cut { from: 2, to: 1 }) });
    told.command(9_000, 1, 2, Via::Shared, "SADD set b");
    told.command(9_050, 0, 0, Via::Shared, "SADD set b c");
    told.command(9_100, 2, 1, Via::Shared, "DEL set");
    told.0.push(Step { at_ms: 9_200, event: plan::Event::Fault(Fault::Mend { from: 2, to: 1 }) });
    let plan = Plan { storm_ms: 12_000, steps: told.0, ..plan() };
    let mut history = play(&plan, &mut CoreWorld::of(&plan));
    let first = asked(&mut history, "SADD set b").clone();
    let second = asked(&mut history, "SADD set b c").clone();
    let removal = asked(&mut history, "DEL set");
    assert!(second.has_seen(&first) && removal.has_seen(&second) && !removal.has_seen(&first));
    let verdict = mixed::check(&history);
    assert!(verdict.is_kept(), "{verdict:?}");
    assert_eq!(last(&mut history, 0).keys["set"], Shown::Set(vec!["b".into()]));

    // Had it seen the first too, nothing would be left.
    asked(&mut history, "DEL set").saw.insert(first.process.unwrap(), first.wrote.unwrap().1);
    let verdict = mixed::check(&history);
    assert!(
        verdict.broken.iter().any(|breach| breach.words.contains("Missing is what the last writer left")),
        "{verdict:?}"
    );
}

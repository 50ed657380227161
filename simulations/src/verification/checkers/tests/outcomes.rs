//! G5: final values and replies follow from what each command had seen.

use super::*;

#[test]
#[ignore = "slow"]
fn the_final_state_must_follow_from_the_merge_rules() {
    let check = serial_witness::check;
    let with_set = |change: fn(&mut Vec<Bytes>)| {
        move |visible: &mut KeyContents| {
            if let KeyContents::Set(members) = visible {
                change(members);
            }
        }
    };
    assert_rejects(check, "no removal had seen it", |history| {
        set_final_value(
            history,
            "set",
            with_set(|members| members.retain(|member| member != "c")),
        );
    });
    assert_rejects(check, "deleted by a removal that had seen it", |history| {
        set_final_value(
            history,
            "set",
            with_set(|members| members.insert(0, "a".into())),
        );
    });
    assert_rejects(check, "was never written", |history| {
        set_final_value(
            history,
            "set",
            with_set(|members| members.push("zz".into())),
        );
    });
    assert_rejects(check, "may only be", |history| {
        set_final_value(history, "sum", |visible| {
            *visible = KeyContents::Value("8".into());
        });
    });
    assert_rejects(check, "may only be", |history| {
        set_final_value(history, "text", |visible| {
            *visible = KeyContents::Value("x".into());
        });
    });
    assert_rejects(check, "is missing", |history| {
        set_final_value(history, "text", |visible| *visible = KeyContents::Missing);
    });
    assert_rejects(check, "should not exist", |history| {
        set_final_value(history, "hash", |visible| {
            *visible = KeyContents::Hash(vec![("f".into(), "5".into()), ("g".into(), "3".into())]);
        });
    });
    let list = |elements: [&'static str; 4]| {
        move |visible: &mut KeyContents| {
            *visible = KeyContents::List(elements.map(Bytes::from).to_vec());
        }
    };
    assert_rejects(check, "on the wrong side", |history| {
        set_final_value(history, "list", list(["p", "q", "r", "o"]));
    });
    assert_rejects(check, "not adjacent", |history| {
        set_final_value(history, "list", list(["o", "q", "p", "r"]));
    });
    assert_rejects(check, "is only used as", |history| {
        set_final_value(history, "list", |visible| {
            *visible = KeyContents::Set(Vec::new());
        });
    });
}

#[test]
#[ignore = "slow"]
fn the_final_state_must_match_a_serial_order_on_one_redis() {
    assert_rejects(
        serial_witness::check,
        "no serial order on a single Redis",
        |history| {
            set_final_value(history, "sum", |visible| {
                *visible = KeyContents::Value("4".into());
            });
        },
    );
    assert_rejects(
        serial_witness::check,
        "no serial order on a single Redis",
        |history| {
            set_final_value(history, "list", |visible| {
                *visible = KeyContents::List(["r", "o", "p", "q"].map(Bytes::from).to_vec());
            });
        },
    );
    assert_rejects(
        serial_witness::check,
        "no serial order on a single Redis",
        |history| {
            set_final_value(history, "hash", |visible| {
                *visible = KeyContents::Hash(vec![("f".into(), "4".into())]);
            });
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_removal_affects_only_the_writes_that_it_observed() {
    assert_rejects(serial_witness::check, "no removal had seen it", |history| {
        // If the removal had not seen the addition, the member would have remained.
        let removal = find_request(history, "SREM set b");
        removal.saw.values_mut().for_each(|seq| *seq = 0);
    });
}

#[test]
#[ignore = "slow"]
fn replies_must_follow_from_what_the_node_had_observed() {
    for (command, reply) in [
        ("SADD set a b", Reply::Integer(1)),
        ("SREM set a", Reply::Integer(0)),
        ("SCARD set", Reply::Integer(7)),
        ("INCRBY sum 4", Reply::Integer(4)),
        ("HINCRBY hash f 4", Reply::Integer(4)),
        ("HDEL hash g", Reply::Integer(0)),
        ("GET text", Reply::Bulk("x".into())),
        ("GET text", Reply::Nil),
        (
            "LRANGE list 0 -1",
            Reply::Array(vec!["p".into(), "q".into(), "o".into(), "r".into()].into()),
        ),
        ("RPUSH list r", Reply::Integer(3)),
        ("SMEMBERS set", Reply::Array(vec!["a".into()].into())),
        ("SINTER other set", Reply::Array(vec!["c".into()].into())),
        (
            "SINTER other set",
            Reply::Array(vec!["c".into(), "z".into(), "nowhere-else".into()].into()),
        ),
    ] {
        assert_rejects(serial_witness::check, command, |history| {
            set_reply(history, command, reply);
        });
    }
}

#[test]
#[ignore = "slow"]
fn writes_made_during_a_snapshot_load_are_also_checked() {
    let without = |member: &'static str| {
        move |visible: &mut KeyContents| {
            if let KeyContents::Set(members) = visible {
                members.retain(|other| other != member);
            }
        }
    };
    assert_rejects(serial_witness::check, "no removal had seen it", |history| {
        find_request(history, "SADD set z").loading = true;
        set_final_value(history, "set", without("c"));
    });
    assert_rejects(serial_witness::check, "may only be", |history| {
        find_request(history, "INCRBY sum 4").loading = true;
        set_final_value(history, "sum", |visible| {
            *visible = KeyContents::Value("8".into());
        });
    });
    assert_rejects(
        serial_witness::check,
        "deleted by a removal that had seen it",
        |history| {
            find_request(history, "SREM set a").loading = true;
            set_final_value(history, "set", |visible| {
                if let KeyContents::Set(members) = visible {
                    members.insert(0, "a".into());
                }
            });
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_removal_may_cover_entries_from_a_snapshot_but_not_later_writes() {
    for (is_loading, has_loaded, was_later) in [
        (false, false, false),
        (true, false, false),
        (false, true, false),
        (true, true, true),
    ] {
        let mut history = real_history();
        let (addition, removal) = (
            find_request(&mut history, "SADD set a b").clone(),
            find_request(&mut history, "SREM set b"),
        );
        let author = addition.process.unwrap();
        removal.loading = is_loading;
        *removal.saw.get_mut(&author).unwrap() = 0;
        let process = removal.process.unwrap();
        if has_loaded {
            let since = history
                .samples
                .iter_mut()
                .filter(|sample| sample.at > 9_500);
            since.for_each(|sample| node_mut(sample, 1).stats.snapshots_loaded = 1);
        }
        if was_later {
            find_request(&mut history, "SADD set a b").at = 12_000;
        }
        assert_eq!(history.processes[1].origin, process);
        let may_have_taken_it = (is_loading || has_loaded) && !was_later;
        assert_eq!(
            serial_witness::check(&history).is_kept(),
            may_have_taken_it,
            "{is_loading} {has_loaded} {was_later}"
        );
    }
}

/// A history in which a node deletes keys, dies and restarts, and its old origin is forgotten.
fn history_with_forgotten_origin() -> (History, Origin) {
    let mut builder = StepList(Vec::new());
    builder.command(8_000, 0, 0, HandleKind::Shared, "SET text x");
    builder.command(8_500, 1, 2, HandleKind::Shared, "DEL text");
    builder.command(9_000, 0, 0, HandleKind::Shared, "RPUSH list p");
    builder.command(9_500, 1, 2, HandleKind::Shared, "DEL list");
    builder.0.push(Step {
        at_ms: 12_000,
        event: plan::Event::Fault(Fault::Crash { node: 2 }),
    });
    builder.0.push(Step {
        at_ms: 13_000,
        event: plan::Event::Fault(Fault::Start { node: 2 }),
    });
    builder.command(34_000, 0, 0, HandleKind::Shared, "GET text");
    let plan = Plan {
        storm_ms: 35_000,
        steps: builder.0,
        ..plan()
    };
    let history = play(&plan, &mut CoreWorld::of(&plan));
    let dead = history
        .processes
        .iter()
        .find(|process| process.until.is_some())
        .unwrap()
        .origin;
    let end = history.samples.last().unwrap();
    assert!(
        end.running()
            .all(|(_, observed)| !observed.vector.contains_key(&dead)
                && observed.forgotten[&dead] == 2),
        "{end:#?}"
    );
    (history, dead)
}

#[test]
#[ignore = "slow"]
fn writes_of_a_forgotten_origin_still_count_as_observed() {
    let (history, dead) = history_with_forgotten_origin();
    for verdict in check(&history) {
        assert!(verdict.is_kept(), "{verdict:#?}");
    }

    let mut falsified = history.clone();
    assert_eq!(
        find_request(&mut falsified, "GET text").saw.remove(&dead),
        Some(2)
    );
    let verdict = serial_witness::check(&falsified);
    assert!(
        verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("is missing")),
        "{verdict:?}"
    );

    let mut falsified = history.clone();
    for node in 0..3 {
        final_node_mut(&mut falsified, node)
            .forgotten
            .insert(dead, 0);
    }
    let verdict = serial_witness::check(&falsified);
    assert!(
        verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("is missing")),
        "{verdict:?}"
    );

    let mut falsified = history;
    final_node_mut(&mut falsified, 1).forgotten.remove(&dead);
    let verdict = monotonicity::check(&falsified);
    assert!(
        verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains("now has it up to None")),
        "{verdict:?}"
    );
}

/// A node's deletion also covers its own increments that it had seen deleted, on nodes that the
/// first deletion has not reached.
#[test]
#[ignore = "slow"]
fn a_reply_reflects_a_deletion_that_overtook_another() {
    let mut builder = StepList(Vec::new());
    builder.command(8_000, 0, 0, HandleKind::Shared, "INCRBY sum 3");
    builder.0.push(Step {
        at_ms: 9_000,
        event: plan::Event::Fault(Fault::Cut { from: 2, to: 1 }),
    });
    builder.command(9_000, 1, 2, HandleKind::Shared, "DEL sum");
    builder.command(9_000, 2, 1, HandleKind::Shared, "INCRBY sum 4");
    builder.command(9_050, 0, 0, HandleKind::Shared, "DEL sum");
    builder.command(9_100, 2, 1, HandleKind::Shared, "INCRBY sum 5");
    builder.0.push(Step {
        at_ms: 9_200,
        event: plan::Event::Fault(Fault::Mend { from: 2, to: 1 }),
    });
    let plan = Plan {
        storm_ms: 12_000,
        steps: builder.0,
        ..plan()
    };
    let mut history = play(&plan, &mut CoreWorld::of(&plan));
    let removal = find_request(&mut history, "DEL sum").clone();
    let last = find_request(&mut history, "INCRBY sum 5").clone();
    assert!(
        !last.has_seen(&removal)
            && last
                .answer
                .is_some_and(|(_, reply)| reply == Ok(Reply::Integer(5)))
    );
    for (sum, passes) in [(5, true), (8, false)] {
        set_reply(&mut history, "INCRBY sum 5", Reply::Integer(sum));
        assert_eq!(serial_witness::check(&history).is_kept(), passes, "{sum}");
    }
}

#[test]
#[ignore = "slow"]
fn the_causally_last_write_decides_the_type_of_a_key() {
    for wrong in [
        KeyContents::Missing,
        KeyContents::Value("v".into()),
        KeyContents::Hash(vec![("f".into(), "1".into())]),
    ] {
        assert_rejects(
            type_changes::check,
            "is what the last writer left",
            |history| {
                set_final_value(history, "mixed", |visible| *visible = wrong.clone());
            },
        );
    }
    // Concurrent writes are not checked.
    let mut history = real_history();
    let (author, (_, last)) = (
        find_request(&mut history, "SET mixed v").process.unwrap(),
        find_request(&mut history, "SET mixed v").wrote.unwrap(),
    );
    let before = type_changes::check(&history).judged;
    find_request(&mut history, "DEL mixed")
        .saw
        .insert(author, last - 1);
    assert!(type_changes::check(&history).judged < before);
}

/// The deleting node knew the second addition of a member, whose author knew the first, but not the
/// first itself.
#[test]
#[ignore = "slow"]
fn a_type_change_is_checked_only_if_it_observed_all_earlier_writes() {
    let mut builder = StepList(Vec::new());
    builder.command(8_000, 0, 0, HandleKind::Shared, "SADD set a");
    builder.command(8_500, 0, 0, HandleKind::Shared, "DEL set other");
    builder.0.push(Step {
        at_ms: 9_000,
        event: plan::Event::Fault(Fault::Cut { from: 2, to: 1 }),
    });
    builder.command(9_000, 1, 2, HandleKind::Shared, "SADD set b");
    builder.command(9_050, 0, 0, HandleKind::Shared, "SADD set b c");
    builder.command(9_100, 2, 1, HandleKind::Shared, "DEL set");
    builder.0.push(Step {
        at_ms: 9_200,
        event: plan::Event::Fault(Fault::Mend { from: 2, to: 1 }),
    });
    let plan = Plan {
        storm_ms: 12_000,
        steps: builder.0,
        ..plan()
    };
    let mut history = play(&plan, &mut CoreWorld::of(&plan));
    let first = find_request(&mut history, "SADD set b").clone();
    let second = find_request(&mut history, "SADD set b c").clone();
    let removal = find_request(&mut history, "DEL set");
    assert!(second.has_seen(&first) && removal.has_seen(&second) && !removal.has_seen(&first));
    let verdict = type_changes::check(&history);
    assert!(verdict.is_kept(), "{verdict:?}");
    assert_eq!(
        final_node_mut(&mut history, 0).keys["set"],
        KeyContents::Set(vec!["b".into()])
    );

    // Had it seen the first too, nothing would be left.
    find_request(&mut history, "DEL set")
        .saw
        .insert(first.process.unwrap(), first.wrote.unwrap().1);
    let verdict = type_changes::check(&history);
    assert!(
        verdict.broken.iter().any(|violation| violation
            .words
            .contains("Missing is what the last writer left")),
        "{verdict:?}"
    );
}

//! Key expiry and lock TTLs under clock skew.

use super::*;

#[test]
#[ignore = "slow"]
fn a_lock_with_a_ttl_has_one_holder_until_it_expires() {
    let wins = |history: &mut History, at: u64| {
        let other = find_request(history, "SET lease theirs NX EX 5");
        (other.at, other.answer) = (at, Some((at + 10, Ok(Reply::Ok))));
    };
    // The first client acquired the lock at 18 s and renewed it at 20 s, for 5 s each time.
    for at in [22_000, 24_000] {
        assert_rejects(atomic::check, "two clients acquired", |history| {
            wins(history, at);
        });
    }
    let mut history = real_history();
    wins(&mut history, 25_500);
    assert!(atomic::check(&history).is_kept());
    assert_rejects(atomic::check, "does not see the lock", |history| {
        set_reply(history, "GET lease", Reply::Nil);
    });
}

#[test]
#[ignore = "slow"]
fn a_key_with_a_ttl_must_be_visible_exactly_until_its_deadline() {
    let reads = |history: &mut History, reply: Reply| {
        let reads = history
            .requests
            .iter_mut()
            .filter(|request| matches!(&request.ask, ClientRequest::Command { words, .. } if words == "GET brief"));
        reads.for_each(|request| request.answer.as_mut().unwrap().1 = Ok(reply.clone()));
    };
    assert_rejects(expiry::check, "at 15000 ms", |history| {
        reads(history, Reply::Bulk("v".into()));
    });
    assert_rejects(expiry::check, "at 10000 ms", |history| {
        reads(history, Reply::Nil);
    });
}

/// Adds a clock change to the history's plan.
fn set_clock(history: &mut History, at_ms: u64, node: usize, ahead_ms: i64) {
    let event = plan::Event::Fault(Fault::SetClock { node, ahead_ms });
    history.plan.steps.push(Step { at_ms, event });
    history.plan.steps.sort_by_key(|step| step.at_ms);
}

#[test]
#[ignore = "slow"]
fn the_later_of_two_concurrent_expiries_wins() {
    let check = concurrent_expiry::check;
    for wrong in [5, -1, 8] {
        assert_rejects(check, "should have a TTL of (9, 9) s", |history| {
            set_reply(history, "TTL mortal", Reply::Integer(wrong));
        });
    }
    assert_rejects(check, "should still exist:", |history| {
        set_reply(history, "TTL mortal", Reply::Integer(-2));
    });
    assert_rejects(check, "should have expired", |history| {
        set_reply(history, "EXISTS mortal", Reply::Integer(1));
    });
    // A command that had seen the later deadline replaces it.
    let mut history = real_history();
    let longer = find_request(&mut history, "EXPIRE mortal 9");
    let (author, (_, number)) = (longer.process.unwrap(), longer.wrote.unwrap());
    find_request(&mut history, "EXPIRE mortal 5")
        .saw
        .insert(author, number);
    set_reply(&mut history, "TTL mortal", Reply::Integer(5));
    assert!(check(&history).is_kept(), "{:?}", check(&history));
    // With two seconds of skew, the TTL may be off by about that much.
    for (ttl, is_possible) in [(7, true), (9, true), (11, true), (19, false), (1, false)] {
        let mut history = real_history();
        set_clock(&mut history, 20_500, 1, 2_000);
        set_reply(&mut history, "TTL mortal", Reply::Integer(ttl));
        assert_eq!(
            check(&history).is_kept(),
            is_possible,
            "{ttl} s: {:?}",
            check(&history)
        );
    }
}

#[test]
#[ignore = "slow"]
fn clock_skew_excuses_only_anomalies_near_the_time_of_the_skew() {
    let mut history = real_history();
    set_clock(&mut history, 9_500, 1, -10_000);
    assert!(expiry::check(&history).is_kept());
    let reads = history
        .requests
        .iter_mut()
        .filter(|request| request.ask.to_string() == "GET brief");
    reads.for_each(|read| read.answer.as_mut().unwrap().1 = Ok(Reply::Bulk("v".into())));
    assert!(expiry::check(&history).is_kept());
    // A clock change long before allows no anomaly.
    assert_rejects(
        expiry::check,
        "the latest value was set by client",
        |history| {
            set_clock(history, 1_000, 1, 10_000);
            set_clock(history, 2_000, 1, 0);
            find_request(history, "GET brief")
                .answer
                .as_mut()
                .unwrap()
                .1 = Ok(Reply::Nil);
        },
    );
    let wins = |history: &mut History, ahead_ms: i64| {
        set_clock(history, 23_000, 2, ahead_ms);
        find_request(history, "SET lease theirs NX EX 5")
            .answer
            .as_mut()
            .unwrap()
            .1 = Ok(Reply::Ok);
    };
    let mut history = real_history();
    wins(&mut history, 3_000);
    assert!(atomic::check(&history).is_kept());
    let passes = |history: &mut History, ahead_ms: i64| {
        set_clock(history, 17_000, 0, ahead_ms);
        let served = find_request(history, "BLPOP line 9")
            .answer
            .replace((26_200, Ok(Reply::Nil)));
        find_request(history, "BLPOP line 8").answer = served;
    };
    let mut history = real_history();
    passes(&mut history, 3_000);
    assert!(atomic::check(&history).is_kept());
}

#[test]
#[ignore = "slow"]
fn one_wrong_clock_expires_no_key_early_but_two_may() {
    let mut history = real_history();
    set_reply(&mut history, "GET brief", Reply::Nil);
    set_clock(&mut history, 8_000, 0, 7_200_000);
    assert!(!expiry::check(&history).is_kept());
    set_clock(&mut history, 8_500, 1, 7_200_000);
    assert!(expiry::check(&history).is_kept());
}

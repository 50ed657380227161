//! Key expiry and lock TTLs under clock skew.

use super::*;

#[test]
fn a_lock_with_a_ttl_has_one_holder_until_it_expires() {
    let wins = |history: &mut History, at: u64| {
        let other = asked(history, "SET lease theirs NX EX 5");
        (other.at, other.answer) = (at, Some((at + 10, Ok(Reply::Ok))));
    };
    // The first client acquired the lock at 18 s and renewed it at 20 s, for 5 s each time.
    for at in [22_000, 24_000] {
        rejects(homed::check, "two clients acquired", |history| wins(history, at));
    }
    let mut history = truth();
    wins(&mut history, 25_500);
    assert!(homed::check(&history).is_kept());
    rejects(homed::check, "does not see the lock", |history| answer(history, "GET lease", Reply::Nil));
}

#[test]
fn a_key_with_a_ttl_must_be_visible_exactly_until_its_deadline() {
    let reads = |history: &mut History, reply: Reply| {
        let reads = history
            .asked
            .iter_mut()
            .filter(|asked| matches!(&asked.ask, Ask::Command { words, .. } if words == "GET brief"));
        reads.for_each(|asked| asked.answer.as_mut().unwrap().1 = Ok(reply.clone()));
    };
    rejects(deadlines::check, "at 15000 ms", |history| reads(history, Reply::Bulk("v".into())));
    rejects(deadlines::check, "at 10000 ms", |history| reads(history, Reply::Nil));
}

/// Adds a clock change to the history's plan.
fn set_clock(history: &mut History, at_ms: u64, node: usize, ahead_ms: i64) {
    let event = plan::Event::Fault(Fault::SetClock { node, ahead_ms });
    history.plan.steps.push(Step { at_ms, event });
    history.plan.steps.sort_by_key(|step| step.at_ms);
}

#[test]
fn the_later_of_two_concurrent_expiries_wins() {
    let check = lives::check;
    for wrong in [5, -1, 8] {
        rejects(check, "should have a TTL of (9, 9) s", |history| answer(history, "TTL mortal", Reply::Integer(wrong)));
    }
    rejects(check, "should still exist:", |history| answer(history, "TTL mortal", Reply::Integer(-2)));
    rejects(check, "should have expired", |history| answer(history, "EXISTS mortal", Reply::Integer(1)));
    // A command that had seen the later deadline replaces it.
    let mut history = truth();
    let longer = asked(&mut history, "EXPIRE mortal 9");
    let (author, (_, number)) = (longer.process.unwrap(), longer.wrote.unwrap());
    asked(&mut history, "EXPIRE mortal 5").saw.insert(author, number);
    answer(&mut history, "TTL mortal", Reply::Integer(5));
    assert!(check(&history).is_kept(), "{:?}", check(&history));
    // With two seconds of skew, the TTL may be off by about that much.
    for (left, is_possible) in [(7, true), (9, true), (11, true), (19, false), (1, false)] {
        let mut history = truth();
        set_clock(&mut history, 20_500, 1, 2_000);
        answer(&mut history, "TTL mortal", Reply::Integer(left));
        assert_eq!(check(&history).is_kept(), is_possible, "{left} s: {:?}", check(&history));
    }
}

#[test]
fn clock_skew_excuses_only_anomalies_near_the_time_of_the_skew() {
    let mut history = truth();
    set_clock(&mut history, 9_500, 1, -10_000);
    assert!(deadlines::check(&history).is_kept());
    let reads = history.asked.iter_mut().filter(|asked| asked.ask.to_string() == "GET brief");
    reads.for_each(|read| read.answer.as_mut().unwrap().1 = Ok(Reply::Bulk("v".into())));
    assert!(deadlines::check(&history).is_kept());
    // A clock change long before allows no anomaly.
    rejects(deadlines::check, "the latest value was set by client", |history| {
        set_clock(history, 1_000, 1, 10_000);
        set_clock(history, 2_000, 1, 0);
        asked(history, "GET brief").answer.as_mut().unwrap().1 = Ok(Reply::Nil);
    });
    let wins = |history: &mut History, ahead_ms: i64| {
        set_clock(history, 23_000, 2, ahead_ms);
        asked(history, "SET lease theirs NX EX 5").answer.as_mut().unwrap().1 = Ok(Reply::Ok);
    };
    let mut history = truth();
    wins(&mut history, 3_000);
    assert!(homed::check(&history).is_kept());
    let passes = |history: &mut History, ahead_ms: i64| {
        set_clock(history, 17_000, 0, ahead_ms);
        let served = asked(history, "BLPOP line 9").answer.replace((26_200, Ok(Reply::Nil)));
        asked(history, "BLPOP line 8").answer = served;
    };
    let mut history = truth();
    passes(&mut history, 3_000);
    assert!(homed::check(&history).is_kept());
}

#[test]
fn one_wrong_clock_expires_no_key_early_but_two_may() {
    let mut history = truth();
    answer(&mut history, "GET brief", Reply::Nil);
    set_clock(&mut history, 8_000, 0, 7_200_000);
    assert!(!deadlines::check(&history).is_kept());
    set_clock(&mut history, 8_500, 1, 7_200_000);
    assert!(deadlines::check(&history).is_kept());
}

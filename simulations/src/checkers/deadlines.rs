//! G5, expiry: no node shows a value at or after its deadline, or hides it earlier.
//!
//! It checks reads of keys that are only ever set with a TTL, against what the node had seen. A value that was not
//! overwritten is visible until its deadline and not afterwards, whichever node removes it. Nodes agree on the time
//! only approximately, so a value must be visible for as long as no node's clock can have reached the deadline. A
//! [single wrong clock](super::wrong_clock) does not count.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Reply};

use super::clocks::{Clocks, Shows};
use super::{Verdict, wrong_clock};
use crate::history::{Asked, History};
use crate::model::words;
use crate::plan::{Ask, Via};

/// A value that was set with a TTL.
struct Set<'a> {
    asked: &'a Asked,
    value: Bytes,
    /// The deadline by the writer's clock.
    deadline: Shows,
    /// The deadline by a correct clock.
    true_deadline: u64,
}

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::of("deadlines", "a key with a TTL is visible until its deadline, and not afterwards");
    let clocks = Clocks::of(history);
    let true_until = wrong_clock::is_outvoted_until(history);
    let mut keys: BTreeMap<Bytes, Vec<(&Asked, Command)>> = BTreeMap::new();
    for asked in history.asked.iter().filter(|asked| asked.begun.is_some()) {
        let Some(command) = words::command(&asked.ask) else { continue };
        for key in words::keys(&command) {
            keys.entry(key).or_default().push((asked, command.clone()));
        }
    }
    for (key, asks) in &keys {
        let Some(sets) = sets(asks, &clocks) else { continue };
        for (asked, command) in asks {
            if let (Command::Get { .. }, Some((_, Ok(reply)))) = (command, &asked.answer) {
                judge(key, &sets, (&clocks, true_until), (asked, reply), &mut verdict);
            }
        }
    }
    verdict
}

/// The writes to a key, or `None` unless it is only read and set with a TTL.
fn sets<'a>(asks: &[(&'a Asked, Command)], clocks: &Clocks) -> Option<Vec<Set<'a>>> {
    let mut sets = Vec::new();
    for (asked, command) in asks {
        match command {
            Command::Get { .. } | Command::Ttl { .. } | Command::Exists { .. } => {}
            Command::Set { value, seconds: Some(seconds @ 1..), nx: false, .. }
                if matches!(asked.ask, Ask::Command { via: Via::Shared, .. }) =>
            {
                let deadline = clocks.at(asked.done_at()).plus(seconds * 1_000);
                let true_deadline = asked.done_at() + seconds.unsigned_abs() * 1_000;
                sets.push(Set { asked, value: value.clone(), deadline, true_deadline });
            }
            _ => return None,
        }
    }
    Some(sets)
}

fn judge(
    key: &Bytes,
    sets: &[Set<'_>],
    (clocks, true_until): (&Clocks, u64),
    (asked, reply): (&Asked, &Reply),
    verdict: &mut Verdict,
) {
    if asked.loading {
        return;
    }
    let seen: Vec<&Set> = sets.iter().filter(|set| asked.has_seen(set.asked)).collect();
    let told = |what: &str, set: &Set| {
        format!(
            "client {} on n{} sent `{}` at {} ms and received {reply:?}; for {key:?}, {what} {:?} at {} ms, with the \
             deadline {:?} ms",
            asked.client,
            asked.node,
            asked.ask,
            asked.done_at(),
            set.asked.client,
            set.asked.done_at(),
            set.deadline
        )
    };
    let now = clocks.at(asked.done_at());
    if let Reply::Bulk(value) = reply
        && let Some(set) = seen.iter().find(|set| set.value == *value)
    {
        verdict.judge(!now.is_from(set.deadline), asked.at, || told("the expired value was set by client", set));
    }
    // Find a write that had seen all the others, so that only its own deadline can remove it.
    let last =
        seen.iter().find(|set| seen.iter().all(|other| std::ptr::eq(*other, **set) || set.asked.has_seen(other.asked)));
    // A node that is not ready may not have compared its clock yet.
    let is_truly_alive = |set: &Set| {
        set.asked.ready
            && asked.ready
            && asked.done_at() < true_until
            && asked.done_at() + wrong_clock::ERROR_MS < set.true_deadline
    };
    if let Some(set) = last
        && (is_truly_alive(set) || clocks.between(set.asked.done_at(), asked.done_at()).is_before(set.deadline))
    {
        verdict.judge(*reply == Reply::Bulk(set.value.clone()), asked.at, || {
            told("the latest value was set by client", set)
        });
    }
}

//! G5, keys that change type or expire: the final value is what the causally last commands would
//! leave on a single Redis server.
//!
//! Clocks decide which type and deadline win, so little can be said about concurrent writes.
//! However, a `SET` or `DEL` resets the key if it had seen every earlier command and every later
//! command has seen it. If each later command had also seen all before it, only one order is
//! possible. Keys are checked only if none of those commands sets a deadline or an owner.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::Command;

use super::write_survival::{Survival, survival};
use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, HandleKind};
use crate::verification::checkers::Verdict;
use crate::verification::history::{History, KeyContents, ProcessEnd, RequestRecord};
use crate::verification::model::crdt::KeyKind;
use crate::verification::model::redis::Value;

/// A command that wrote.
type Write<'a> = (&'a RequestRecord, Command);

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "types",
        "for a key written with several types, the write that follows all others determines the \
         result",
    );
    let Some(last) = history
        .samples
        .last()
        .filter(|last| last.at >= history.calm_at && last.is_connected())
    else {
        return verdict;
    };
    for (key, writes) in writes_by_key(history) {
        let Some(expected) = final_value(history, &writes) else {
            continue;
        };
        let text = String::from_utf8_lossy(&key).into_owned();
        for (node, observed) in last.running() {
            let Some(visible) = observed.keys.get(&text) else {
                continue;
            };
            verdict.check(*visible == expected, last.at, || {
                format!(
                    "at the end n{node} shows {visible:?} under {text}, but {expected:?} is what \
                     the last writer left: {}",
                    describe(&writes)
                )
            });
        }
    }
    verdict
}

/// The writes to each key that no atomic command touches.
fn writes_by_key(history: &History) -> BTreeMap<Bytes, Vec<Write<'_>>> {
    let mut keys: BTreeMap<Bytes, Vec<Write>> = BTreeMap::new();
    let mut atomic_keys: Vec<Bytes> = Vec::new();
    for request in history
        .requests
        .iter()
        .filter(|request| request.process.is_some())
    {
        if let ClientRequest::CompareAndSet { key, .. } = &request.ask {
            atomic_keys.push(Bytes::copy_from_slice(key.as_bytes()));
        }
        let Some(command) = commands::parse(&request.ask) else {
            continue;
        };
        for key in commands::keys(&command) {
            if is_atomic(request, &command) {
                atomic_keys.push(key);
            } else if request.wrote.is_some() {
                keys.entry(key)
                    .or_default()
                    .push((request, command.clone()));
            }
        }
    }
    // A new incarnation rewrites its ephemeral entries, regardless of writes that it has not
    // received.
    let has_reincarnated = history
        .processes
        .iter()
        .any(|process| matches!(process.until, Some((_, ProcessEnd::Reincarnated))));
    let is_owned = |(request, _): &Write| {
        matches!(
            request.ask,
            ClientRequest::Command {
                via: HandleKind::Node | HandleKind::Session,
                ..
            }
        )
    };
    keys.retain(|key, writes| {
        !(atomic_keys.contains(key) || has_reincarnated && writes.iter().any(is_owned))
    });
    keys
}

fn is_atomic(request: &RequestRecord, command: &Command) -> bool {
    matches!(
        request.ask,
        ClientRequest::Command {
            via: HandleKind::Atomic,
            ..
        }
    ) || matches!(
        command,
        Command::Set { nx: true, .. }
            | Command::Setnx { .. }
            | Command::Getset { .. }
            | Command::Rpop { .. }
            | Command::Lpop { .. }
            | Command::Brpop { .. }
            | Command::Blpop { .. }
    )
}

/// Whether `by` had seen the write of `other`, or is the same request.
fn has_seen(by: &RequestRecord, other: &RequestRecord) -> bool {
    std::ptr::eq(by, other) || by.has_seen(other)
}

/// The final value of a key, if its commands determine it.
fn final_value(history: &History, writes: &[Write]) -> Option<KeyContents> {
    let mut known: Vec<&Write> = Vec::new();
    for write in writes {
        match survival(history, write.0.process?, write.0.wrote?) {
            Survival::Survived => known.push(write),
            Survival::Lost => {}
            Survival::Unknown => return None,
        }
    }
    let resets_key = |(request, command): &&&Write| {
        let is_reset = matches!(
            command,
            Command::Set { seconds: None, .. } | Command::Del { .. }
        );
        is_reset
            && known
                .iter()
                .all(|(other, _)| has_seen(request, other) || has_seen(other, request))
    };
    let (first, _) = known.iter().rfind(resets_key)?;
    let mut since: Vec<&Write> = known
        .iter()
        .filter(|(other, _)| has_seen(other, first))
        .copied()
        .collect();
    since.sort_by_key(|(request, _)| request.at);
    // Check all predecessors, not only the last. Each origin replicates separately, so seeing a
    // write does not imply seeing what its author had seen.
    let has_seen_all = |at: usize| {
        since[..at]
            .iter()
            .all(|(before, _)| has_seen(since[at].0, before))
    };
    let is_in_order = (0..since.len()).all(has_seen_all);
    let is_checkable = |(request, command): &&Write| {
        let is_shared = matches!(
            request.ask,
            ClientRequest::Command {
                via: HandleKind::Shared | HandleKind::Peer | HandleKind::Majority | HandleKind::All,
                ..
            }
        );
        let is_supported = matches!(
            command,
            Command::Set { seconds: None, .. } | Command::Del { .. }
        ) || KeyKind::of(command).is_some();
        is_shared
            && is_supported
            && !matches!(
                command,
                Command::Set {
                    seconds: Some(_),
                    ..
                }
            )
    };
    if !is_in_order || !since.iter().all(is_checkable) {
        return None;
    }
    let mut value = Value::Missing;
    for (_, command) in &since {
        value.apply(command);
    }
    Some(value.into())
}

fn describe(writes: &[Write]) -> String {
    let last = writes.iter().skip(writes.len().saturating_sub(6));
    let lines: Vec<String> = last
        .map(|(request, _)| {
            format!(
                "`{}` on n{} at {} ms",
                request.ask, request.node, request.at
            )
        })
        .collect();
    lines.join("; ")
}

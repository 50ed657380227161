//! G5, serial witness: the final state follows from the merge rules, a single Redis server reaches
//! the same state with some order of the commands (the *witness*), and each local reply matches
//! what its node had seen.
//!
//! The history records which operations each operation's author had seen. Three things are checked:
//! (a) the final state, exactly for sets, lists and increments, and up to the choice of winner for
//! values ([`crate::verification::model::crdt`]); (b) for each entry with at most [`MAX_PERMUTED_OPS`]
//! operations, that some causal order produces the final state on the Redis model
//! ([`crate::verification::model::redis`]); (c) replies, by applying (a) to what the node knew at the time.
//!
//! Keys are excluded if the history does not show what each command observed: keys with deadlines
//! (any node may emit the expiry), atomic commands (see G6), ephemeral entries (a removal observes
//! them only while they are visible; see G2 and G3) or several types (clocks pick the winner). A
//! dead process's write with an unknown fate may be present or not. A command issued during a
//! snapshot load may have observed more than its vector says ([`super::snapshot_loads`]), so such a
//! removal may or may not have taken effect, and such a reply is not checked.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Reply};

use super::snapshot_loads::SnapshotLoads;
use super::write_survival::{Survival, survival};
use crate::shared::knobs;
use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, HandleKind};
use crate::verification::checkers::Verdict;
use crate::verification::history::{History, KeyContents, RequestRecord};
use crate::verification::model::crdt::{
    Candidates, Certainty, CountRange, KeyKind, KeyModel, Operation,
};
use crate::verification::model::redis::Value;

/// The maximum number of operations on an entry for which all orders are tried.
const MAX_PERMUTED_OPS: usize = 7;

/// The maximum number of operations on a key for which replies are checked. More would take longer
/// than the run.
const MAX_OPS_FOR_REPLIES: usize = 1_000;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "G5",
        "every outcome has a serial witness, and no write loses to a removal that had not seen it",
    );
    let loads = SnapshotLoads::new(history);
    let requests = by_key(history);
    let operation = |request: &RequestRecord, command: &Command| {
        Some(Operation {
            author: request.process?,
            numbers: request.wrote?,
            saw: request.saw.clone(),
            may_have_seen_more: loads.may_see_more(request),
            requested_at: request.at,
            done_by: request.answer.as_ref().map_or(u64::MAX, |(at, _)| *at),
            command: command.clone(),
        })
    };
    let mut keys: BTreeMap<&Bytes, KeyModel> = BTreeMap::new();
    for (name, requests) in &requests {
        let Some(kind) = kind(requests) else { continue };
        let mut requests: Vec<_> = requests.iter().collect();
        requests.sort_by_key(|(request, _)| request.done_at());
        let operations = requests
            .into_iter()
            .filter_map(|(request, command)| operation(request, command))
            .collect();
        keys.insert(name, KeyModel::new(kind, operations));
    }
    for (name, key) in &keys {
        check_final_state(history, name, key, &mut verdict);
    }
    for (name, requests) in &requests {
        for (request, command) in requests
            .iter()
            .filter(|(request, _)| !loads.may_see_more(request))
        {
            check_reply(&keys, name, request, command, &mut verdict);
        }
    }
    verdict
}

/// The commands that reached a process, by key.
fn by_key(history: &History) -> BTreeMap<Bytes, Vec<(&RequestRecord, Command)>> {
    let mut keys: BTreeMap<Bytes, Vec<(&RequestRecord, Command)>> = BTreeMap::new();
    for request in history
        .requests
        .iter()
        .filter(|request| request.process.is_some())
    {
        let Some(command) = commands::parse(&request.ask) else {
            continue;
        };
        for key in commands::keys(&command) {
            keys.entry(key)
                .or_default()
                .push((request, command.clone()));
        }
    }
    // A deleted counter may reappear once its tombstone is evicted.
    if knobs::evicts_tombstones(&history.plan) {
        let counts =
            |command: &Command| matches!(command, Command::Incrby { .. } | Command::Hincrby { .. });
        keys.retain(|_, requests| !requests.iter().any(|(_, command)| counts(command)));
    }
    for request in &history.requests {
        if let ClientRequest::CompareAndSet { key, .. } = &request.ask {
            keys.remove(key.as_bytes());
        }
    }
    keys
}

/// The key's type, or `None` if the key cannot be checked.
fn kind(requests: &[(&RequestRecord, Command)]) -> Option<KeyKind> {
    let mut kind = None;
    for (request, command) in requests {
        let is_shared = matches!(
            request.ask,
            ClientRequest::Command {
                via: HandleKind::Shared | HandleKind::Peer | HandleKind::Majority | HandleKind::All,
                ..
            }
        );
        let has_deadline = matches!(
            command,
            Command::Set {
                seconds: Some(_),
                ..
            } | Command::Set { nx: true, .. }
        );
        if !is_shared || has_deadline {
            return None;
        }
        let of = match command {
            // These accept a key of any type, or read a set without changing it.
            Command::Del { .. }
            | Command::Exists { .. }
            | Command::Ttl { .. }
            | Command::Sinter { .. } => continue,
            other => KeyKind::of(other)?,
        };
        if *kind.get_or_insert(of) != of {
            return None;
        }
    }
    kind
}

fn check_final_state(history: &History, name: &Bytes, key: &KeyModel, verdict: &mut Verdict) {
    let Some(last) = history
        .samples
        .last()
        .filter(|last| last.at >= history.calm_at && last.is_connected())
    else {
        return;
    };
    let survivals: Vec<Survival> = key
        .operations
        .iter()
        .map(|operation| survival(history, operation.author, operation.numbers))
        .collect();
    let known = |outcome: &Survival| match outcome {
        Survival::Survived => Certainty::Yes,
        Survival::Unknown => Certainty::Maybe,
        Survival::Lost => Certainty::No,
    };
    let known: Vec<Certainty> = survivals.iter().map(known).collect();
    let text = String::from_utf8_lossy(name).into_owned();
    let mut checked: Vec<&KeyContents> = Vec::new();
    for (node, observed) in last.running() {
        let Some(visible) = observed
            .keys
            .get(&text)
            .filter(|visible| !checked.contains(visible))
        else {
            continue;
        };
        checked.push(visible);
        let mismatch = key.mismatch(&known, visible);
        verdict.check(mismatch.is_none(), last.at, || {
            format!(
                "at the end n{node} shows under {text}: {}",
                mismatch.unwrap_or_default()
            )
        });
        check_permutations(key, &known, visible, verdict, last.at, |entry| {
            format!("{text} {entry:?} on n{node}")
        });
    }
}

/// Check (b), for every entry of the key.
fn check_permutations(
    key: &KeyModel,
    known: &[Certainty],
    visible: &KeyContents,
    verdict: &mut Verdict,
    at: u64,
    describe: impl Fn(&Bytes) -> String,
) {
    for (name, relevant) in key.operations_by_entry() {
        let entry: Vec<(usize, Command)> = relevant
            .into_iter()
            .filter(|(index, _)| known[*index] != Certainty::No)
            .collect();
        let is_unsure = entry
            .iter()
            .any(|(index, _)| known[*index] == Certainty::Maybe);
        let entry: Vec<(&Operation, Command)> = entry
            .into_iter()
            .map(|(index, part)| (&key.operations[index], part))
            .collect();
        if is_unsure || entry.len() > MAX_PERMUTED_OPS {
            continue;
        }
        let wanted = entry_value(visible, &name, key.kind);
        let explains =
            |value: &Value| entry_value(&value.clone().into(), &name, key.kind) == wanted;
        verdict.check(
            is_explained(
                &entry,
                &mut vec![false; entry.len()],
                &Value::Missing,
                &explains,
            ),
            at,
            || {
                let steps: Vec<String> = entry
                    .iter()
                    .map(|(by, part)| format!("{part:?} by {}", by.author))
                    .collect();
                format!(
                    "no serial order on a single Redis explains {}, which is {wanted:?}: {}",
                    describe(&name),
                    steps.join("; ")
                )
            },
        );
    }
}

/// Whether some causal order of the remaining operations produces the expected value.
fn is_explained(
    entry: &[(&Operation, Command)],
    done: &mut [bool],
    value: &Value,
    explains: &impl Fn(&Value) -> bool,
) -> bool {
    if done.iter().all(|done| *done) {
        return explains(value);
    }
    for next in 0..entry.len() {
        let saw = &entry[next].0.saw;
        let waits = (0..entry.len())
            .any(|other| !done[other] && other != next && entry[other].0.is_in(saw));
        if done[next] || waits {
            continue;
        }
        let mut after = value.clone();
        after.apply(&entry[next].1);
        done[next] = true;
        let found = is_explained(entry, done, &after, explains);
        done[next] = false;
        if found {
            return true;
        }
    }
    false
}

/// The visible value of one entry.
fn entry_value(visible: &KeyContents, name: &Bytes, kind: KeyKind) -> Vec<Bytes> {
    match (kind, visible) {
        (KeyKind::String, KeyContents::Value(value)) => vec![value.clone()],
        (KeyKind::Set, KeyContents::Set(members)) => members
            .binary_search(name)
            .map(|at| members[at].clone())
            .into_iter()
            .collect(),
        (KeyKind::Hash, KeyContents::Hash(fields)) => {
            let found = fields.binary_search_by(|(field, _)| field.cmp(name));
            found.map(|at| fields[at].1.clone()).into_iter().collect()
        }
        (KeyKind::List, KeyContents::List(elements)) => elements.clone(),
        _ => Vec::new(),
    }
}

impl From<Value> for KeyContents {
    fn from(value: Value) -> Self {
        match value {
            Value::Missing => Self::Missing,
            Value::String(value) => Self::Value(value),
            Value::Set(members) => Self::Set(members.into_iter().collect()),
            Value::Hash(fields) => Self::Hash(fields.into_iter().collect()),
            Value::List(elements) => Self::List(elements),
        }
    }
}

/// Check (c), for one command.
fn check_reply(
    keys: &BTreeMap<&Bytes, KeyModel>,
    name: &Bytes,
    request: &RequestRecord,
    command: &Command,
    verdict: &mut Verdict,
) {
    let Some((at, Ok(reply))) = &request.answer else {
        return;
    };
    let named = commands::keys(command);
    let involved: Option<Vec<&KeyModel>> = named.iter().map(|name| keys.get(name)).collect();
    // A command with several keys is checked only once.
    let Some(involved) = involved.filter(|_| named.first() == Some(name)) else {
        return;
    };
    if involved
        .iter()
        .any(|key| key.operations.len() > MAX_OPS_FOR_REPLIES)
    {
        return;
    }
    let mismatch = match (&involved[..], command) {
        ([key], _) => reply_mismatch(key, &known_to(key, request), request, command, reply),
        (several, Command::Sinter { .. }) => intersection_mismatch(several, request, reply),
        _ => return,
    };
    verdict.check(mismatch.is_none(), *at, || {
        format!(
            "client {} on n{} sent `{}` at {} ms and received {reply:?}; {} ({name:?})",
            request.client,
            request.node,
            request.ask,
            request.at,
            mismatch.unwrap_or_default()
        )
    });
}

/// Which of a key's operations the node had seen when it ran the request.
fn known_to(key: &KeyModel, request: &RequestRecord) -> Vec<Certainty> {
    key.operations
        .iter()
        .map(|one| {
            if one.is_in(&request.saw) {
                Certainty::Yes
            } else {
                Certainty::No
            }
        })
        .collect()
}

/// Describes what is wrong with a reply, given what the node had seen.
fn reply_mismatch(
    key: &KeyModel,
    known: &[Certainty],
    request: &RequestRecord,
    command: &Command,
    reply: &Reply,
) -> Option<String> {
    let visible = match (command, reply) {
        (Command::Get { .. }, Reply::Nil) => KeyContents::Missing,
        (Command::Get { .. }, Reply::Bulk(value)) => KeyContents::Value(value.clone()),
        (Command::Smembers { .. } | Command::Sinter { .. }, Reply::Array(members)) => {
            KeyContents::Set(members.iter().cloned().collect())
        }
        (Command::Hgetall { .. }, Reply::Map(fields)) => KeyContents::Hash(fields.clone()),
        (
            Command::Lrange {
                start: 0, stop: -1, ..
            },
            Reply::Array(elements),
        ) => KeyContents::List(elements.iter().cloned().collect()),
        (Command::Hget { field, .. }, Reply::Nil | Reply::Bulk(_)) => {
            return field_mismatch(key, known, field, reply);
        }
        (Command::Incrby { .. } | Command::Hincrby { .. }, Reply::Integer(sum)) => {
            return sum_mismatch(key, known, request, command, *sum);
        }
        (_, Reply::Integer(count)) => return count_mismatch(key, known, command, *count),
        _ => return None,
    };
    key.mismatch(known, &visible)
}

/// Checks the reply to `SINTER`.
fn intersection_mismatch(
    keys: &[&KeyModel],
    request: &RequestRecord,
    reply: &Reply,
) -> Option<String> {
    let Reply::Array(members) = reply else {
        return Some("the reply is not a set".to_owned());
    };
    let names_by_key: Vec<BTreeMap<Bytes, CountRange>> = keys
        .iter()
        .map(|key| key.names(&known_to(key, request)))
        .collect();
    let is_wrong = |name: &&Bytes| {
        let is_returned = members.contains(*name);
        let must_be = names_by_key
            .iter()
            .all(|names| names.get(*name).is_some_and(|count| count.min > 0));
        let may_be = names_by_key.iter().all(|names| names.contains_key(*name));
        (is_returned && !may_be) || (!is_returned && must_be)
    };
    let wrong = names_by_key
        .iter()
        .flat_map(BTreeMap::keys)
        .chain(members.iter())
        .find(is_wrong)?;
    Some(format!("given what its node had seen, {wrong:?} is wrong"))
}

fn field_mismatch(
    key: &KeyModel,
    known: &[Certainty],
    field: &Bytes,
    reply: &Reply,
) -> Option<String> {
    let fields = key.fields(known);
    let is_right = match (fields.get(field), reply) {
        (candidates, Reply::Nil) => candidates.is_none_or(|candidates| candidates.may_be_missing),
        (Some(candidates), Reply::Bulk(value)) => candidates.allows(value),
        _ => false,
    };
    (!is_right).then(|| format!("its node had seen {:?}", fields.get(field)))
}

/// Checks that an increment returns the value that its node shows afterwards.
fn sum_mismatch(
    key: &KeyModel,
    known: &[Certainty],
    request: &RequestRecord,
    command: &Command,
    sum: i64,
) -> Option<String> {
    let name = if let Command::Hincrby { field, .. } = command {
        field.clone()
    } else {
        Bytes::new()
    };
    let mut after = known.to_vec();
    let own = |operation: &Operation| {
        Some(operation.author) == request.process && Some(operation.numbers) == request.wrote
    };
    let Some(index) = key.operations.iter().position(own) else {
        return Some("it wrote nothing".to_owned());
    };
    after[index] = Certainty::Yes;
    let fields = key.fields(&after);
    let is_right = fields
        .get(&name)
        .is_some_and(|candidates| candidates.allows(sum.to_string().as_bytes()));
    (!is_right).then(|| {
        format!(
            "given what its node had seen, it may only be {:?}",
            fields.get(&name)
        )
    })
}

/// Checks a reply that counts added, removed or existing entries.
fn count_mismatch(
    key: &KeyModel,
    known: &[Certainty],
    command: &Command,
    count: i64,
) -> Option<String> {
    let (names, fields) = (key.names(known), key.fields(known));
    let one = |is_sure: bool, may_be: bool| CountRange {
        min: usize::from(is_sure),
        max: usize::from(may_be),
    };
    let member = |name: &Bytes| {
        names
            .get(name)
            .map_or(one(false, false), |count| one(count.min > 0, true))
    };
    let in_field =
        |of: Option<&Candidates>| of.map_or(one(false, false), |of| one(!of.may_be_missing, true));
    let field = |name: &Bytes| in_field(fields.get(name));
    let not = |there: CountRange| CountRange {
        min: 1 - there.max,
        max: 1 - there.min,
    };
    let sum = |counts: &mut dyn Iterator<Item = CountRange>| {
        counts.fold(CountRange::default(), |sum, one| CountRange {
            min: sum.min + one.min,
            max: sum.max + one.max,
        })
    };
    let distinct = |names: &[Bytes]| {
        names
            .iter()
            .cloned()
            .collect::<std::collections::BTreeSet<_>>()
            .into_iter()
    };
    let elements = || sum(&mut names.values().copied());
    let expected = match command {
        Command::Sadd { members, .. } => sum(&mut distinct(members).map(|name| not(member(&name)))),
        Command::Srem { members, .. } => sum(&mut distinct(members).map(|name| member(&name))),
        Command::Sismember { member: name, .. } => member(name),
        Command::Scard { .. } | Command::Llen { .. } => elements(),
        Command::Hset { pairs, .. } => {
            let names_set: Vec<Bytes> = pairs.iter().map(|(field, _)| field.clone()).collect();
            sum(&mut distinct(&names_set).map(|name| not(field(&name))))
        }
        Command::Hdel { fields, .. } => sum(&mut distinct(fields).map(|name| field(&name))),
        Command::Hexists { field: name, .. } => field(name),
        Command::Hlen { .. } => sum(&mut fields.values().map(|of| in_field(Some(of)))),
        Command::Del { .. } | Command::Exists { .. } => one(elements().min > 0, elements().max > 0),
        Command::Rpush { values, .. } | Command::Lpush { values, .. } => {
            let before = elements();
            CountRange {
                min: before.min + values.len(),
                max: before.max + values.len(),
            }
        }
        _ => return None,
    };
    let is_right =
        usize::try_from(count).is_ok_and(|count| expected.min <= count && count <= expected.max);
    (!is_right).then(|| format!("given what its node had seen, it must be {expected:?}"))
}

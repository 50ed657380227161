//! Removal semantics: an operation removes the writes that it targets, as far as its author had
//! observed them.
//!
//! For each other author, an operation carries the sequence number of the last targeted write that
//! was present, and removes the targeted writes up to that number. It implicitly removes its own
//! author's earlier writes.
//!
//! An operation can therefore remove a write that had already been removed on its author's node.
//! This matters on nodes that have not received the earlier removal. It happens for the author's
//! own writes, and for writes that precede one that was still present. Any other write that had
//! already been removed is affected only by the earlier removal.
//!
//! [`super::crdt`] determines which of the writes that a node knows are present.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::Command;
use headcount_cluster::Origin;

use super::crdt::{Certainty, Operation, Write};

/// A write that an operation targets, as seen by the operation's author.
struct TargetedWrite {
    index: usize,
    author: Origin,
    number: u64,
    /// Whether the author had observed it.
    seen: Certainty,
    /// Whether it was present on the author's node.
    present: Certainty,
}

/// Returns the writes that an operation removes, and whether it had observed each. `writes` must
/// already record the removals of earlier operations.
pub(super) fn removed_writes(
    operations: &[Operation],
    writes: &[Write],
    by_name: &BTreeMap<Bytes, Vec<usize>>,
    index: usize,
) -> Vec<(usize, Certainty)> {
    let remover = &operations[index];
    let targeted = targets(operations, writes, by_name, index);
    let mut last_present: BTreeMap<(Origin, Certainty), u64> = BTreeMap::new();
    for target in &targeted {
        let last = last_present
            .entry((target.author, target.present))
            .or_default();
        *last = target.number.max(*last);
    }
    let is_up_to = |target: &TargetedWrite, present| {
        last_present
            .get(&(target.author, present))
            .is_some_and(|last| target.number <= *last)
    };
    let covers = |target: &TargetedWrite| {
        if target.author == remover.author || is_up_to(target, Certainty::Yes) {
            Certainty::Yes
        } else if is_up_to(target, Certainty::Maybe) {
            Certainty::Maybe
        } else {
            Certainty::No
        }
    };
    targeted
        .iter()
        .map(|target| (target.index, target.seen.min(covers(target))))
        .filter(|(at, seen)| {
            *seen != Certainty::No && !already_removed(operations, &writes[*at], remover)
        })
        .collect()
}

/// Returns the writes that an operation targets. Some commands target only the names that are
/// present.
fn targets(
    operations: &[Operation],
    writes: &[Write],
    by_name: &BTreeMap<Bytes, Vec<usize>>,
    index: usize,
) -> Vec<TargetedWrite> {
    let remover = &operations[index];
    let as_seen = |at: usize| {
        let (write, by) = (&writes[at], &operations[writes[at].operation]);
        let seen = if write.operation == index {
            Certainty::No
        } else {
            remover.had_seen(by)
        };
        let present = match seen {
            Certainty::No => Certainty::No,
            Certainty::Maybe | Certainty::Yes => {
                seen.min(saw_removal(operations, write, remover).negate())
            }
        };
        TargetedWrite {
            index: at,
            author: by.author,
            number: by.numbers.1,
            seen,
            present,
        }
    };
    let under = |name: &Bytes| {
        by_name
            .get(name)
            .into_iter()
            .flatten()
            .map(|at| as_seen(*at))
    };
    match removal_scope(&remover.command) {
        RemovalScope::Nothing => Vec::new(),
        RemovalScope::All => (0..writes.len()).map(as_seen).collect(),
        RemovalScope::Names(names) => names.iter().flat_map(under).collect(),
        RemovalScope::PresentNames(names) => names
            .iter()
            .flat_map(|name| only_if_present(under(name).collect()))
            .collect(),
    }
}

/// Limits the writes under one name to the case in which at least one of them is present.
fn only_if_present(mut under: Vec<TargetedWrite>) -> Vec<TargetedWrite> {
    let is_found = under
        .iter()
        .map(|target| target.present)
        .max()
        .unwrap_or(Certainty::No);
    for target in &mut under {
        target.seen = target.seen.min(is_found);
    }
    under
}

/// Whether an operation's author had observed the removal of a write.
pub(super) fn saw_removal(operations: &[Operation], write: &Write, by: &Operation) -> Certainty {
    let removers = write
        .removed_by
        .iter()
        .map(|(remover, seen)| by.had_seen(&operations[*remover]).min(*seen));
    removers.max().unwrap_or(Certainty::No)
}

/// Whether the operation's author had removed the write earlier. Any node that has the operation
/// also has that removal.
fn already_removed(operations: &[Operation], write: &Write, by: &Operation) -> bool {
    let is_own =
        |remover: &Operation| remover.author == by.author && by.had_seen(remover) == Certainty::Yes;
    write
        .removed_by
        .iter()
        .any(|(remover, seen)| *seen == Certainty::Yes && is_own(&operations[*remover]))
}

/// What a command removes, as far as it has observed it.
enum RemovalScope {
    Nothing,
    /// The writes under these names.
    Names(Vec<Bytes>),
    /// The writes under those of these names that are present.
    PresentNames(Vec<Bytes>),
    All,
}

fn removal_scope(command: &Command) -> RemovalScope {
    match command {
        Command::Del { .. } | Command::Set { .. } => RemovalScope::All,
        Command::Srem { members, .. } => RemovalScope::PresentNames(members.clone()),
        Command::Hdel { fields, .. } => RemovalScope::PresentNames(fields.clone()),
        Command::Hset { pairs, .. } => {
            RemovalScope::Names(pairs.iter().map(|(field, _)| field.clone()).collect())
        }
        _ => RemovalScope::Nothing,
    }
}

/// Whether a command removes the writes that it has observed under a name.
pub(super) fn removes_name(command: &Command, name: &Bytes) -> bool {
    match removal_scope(command) {
        RemovalScope::Nothing => false,
        RemovalScope::Names(names) | RemovalScope::PresentNames(names) => names.contains(name),
        RemovalScope::All => true,
    }
}

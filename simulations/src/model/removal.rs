//! Removal semantics: an operation removes the writes that it targets, as far as its author had observed them.
//!
//! For each other author, an operation carries the sequence number of the last targeted write that was present, and
//! removes the targeted writes up to that number. It implicitly removes its own author's earlier writes. It can
//! therefore remove a write that its author had already seen removed, which matters on nodes that lack the earlier
//! removal. This applies to its own author's writes, and to writes that precede one that was present. Other writes that
//! were already removed are left to the earlier removal. [`super::rows`] determines which of the writes that a node
//! knows are present.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::Command;
use headcount_cluster::Origin;

use super::rows::{Known, Operation, Write};

/// A write that an operation targets, as seen by the operation's author.
struct Named {
    at: usize,
    author: Origin,
    number: u64,
    /// Whether the author had observed it.
    seen: Known,
    /// Whether it was present on the author's node.
    there: Known,
}

/// Returns the writes that an operation removes, and whether it had observed each. `writes` must already record the
/// removals of earlier operations.
pub(super) fn taken_away(
    operations: &[Operation],
    writes: &[Write],
    of_name: &BTreeMap<Bytes, Vec<usize>>,
    index: usize,
) -> Vec<(usize, Known)> {
    let remover = &operations[index];
    let named = named(operations, writes, of_name, index);
    let mut last_there: BTreeMap<(Origin, Known), u64> = BTreeMap::new();
    for one in &named {
        let last = last_there.entry((one.author, one.there)).or_default();
        *last = one.number.max(*last);
    }
    let is_up_to = |one: &Named, there| last_there.get(&(one.author, there)).is_some_and(|last| one.number <= *last);
    let covers = |one: &Named| {
        if one.author == remover.author || is_up_to(one, Known::Yes) {
            Known::Yes
        } else if is_up_to(one, Known::Maybe) {
            Known::Maybe
        } else {
            Known::No
        }
    };
    named
        .iter()
        .map(|one| (one.at, one.seen.min(covers(one))))
        .filter(|(at, seen)| *seen != Known::No && !has_taken(operations, &writes[*at], remover))
        .collect()
}

/// Returns the writes that an operation targets. Some commands target only the names that are present.
fn named(
    operations: &[Operation],
    writes: &[Write],
    of_name: &BTreeMap<Bytes, Vec<usize>>,
    index: usize,
) -> Vec<Named> {
    let remover = &operations[index];
    let as_seen = |at: usize| {
        let (write, by) = (&writes[at], &operations[writes[at].operation]);
        let seen = if write.operation == index { Known::No } else { remover.had_seen(by) };
        let there = match seen {
            Known::No => Known::No,
            Known::Maybe | Known::Yes => seen.min(seen_taken(operations, write, remover).opposite()),
        };
        Named { at, author: by.author, number: by.numbers.1, seen, there }
    };
    let under = |name: &Bytes| of_name.get(name).into_iter().flatten().map(|at| as_seen(*at));
    match taken(&remover.command) {
        Taken::Nothing => Vec::new(),
        Taken::All => (0..writes.len()).map(as_seen).collect(),
        Taken::Names(names) => names.iter().flat_map(under).collect(),
        Taken::Found(names) => names.iter().flat_map(|name| if_found(under(name).collect())).collect(),
    }
}

/// Limits the writes under one name to the case in which at least one of them is present.
fn if_found(mut under: Vec<Named>) -> Vec<Named> {
    let is_found = under.iter().map(|one| one.there).max().unwrap_or(Known::No);
    for one in &mut under {
        one.seen = one.seen.min(is_found);
    }
    under
}

/// Whether an operation's author had observed the removal of a write.
pub(super) fn seen_taken(operations: &[Operation], write: &Write, by: &Operation) -> Known {
    let takers = write.taken_by.iter().map(|(taker, seen)| by.had_seen(&operations[*taker]).min(*seen));
    takers.max().unwrap_or(Known::No)
}

/// Whether the operation's author had removed the write earlier. Any node that has the operation also has that removal.
fn has_taken(operations: &[Operation], write: &Write, by: &Operation) -> bool {
    let is_his = |taker: &Operation| taker.author == by.author && by.had_seen(taker) == Known::Yes;
    write.taken_by.iter().any(|(taker, seen)| *seen == Known::Yes && is_his(&operations[*taker]))
}

/// What a command removes, as far as it has observed it.
enum Taken {
    Nothing,
    /// The writes under these names.
    Names(Vec<Bytes>),
    /// The writes under those of these names that are present.
    Found(Vec<Bytes>),
    All,
}

fn taken(command: &Command) -> Taken {
    match command {
        Command::Del { .. } | Command::Set { .. } => Taken::All,
        Command::Srem { members, .. } => Taken::Found(members.clone()),
        Command::Hdel { fields, .. } => Taken::Found(fields.clone()),
        Command::Hset { pairs, .. } => Taken::Names(pairs.iter().map(|(field, _)| field.clone()).collect()),
        _ => Taken::Nothing,
    }
}

/// Whether a command removes the writes that it has observed under a name.
pub(super) fn takes(command: &Command, name: &Bytes) -> bool {
    match taken(command) {
        Taken::Nothing => false,
        Taken::Names(names) | Taken::Found(names) => names.contains(name),
        Taken::All => true,
    }
}

//! The CRDT model of one key, as the manual specifies it: its contents, given a set of operations
//! and their causal order.
//!
//! A write is present unless an operation that observed it removed it. That fully determines set
//! members and list elements. A string or field can have several surviving values. The winner
//! depends on clocks that the model does not know, so it returns all candidates. Surviving
//! increments are added to the winner if it is an integer.
//!
//! If the history does not show whether a node has an operation, or whether one operation observed
//! another, both outcomes are allowed. The model therefore distinguishes what must be present from
//! what may be.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount::Command;

use super::redis::sum;
use super::removal::{removed_writes, removes_name, saw_removal};
use crate::verification::history::{KeyContents, Vector};
use headcount_cluster::Origin;

/// The data type that a key is used as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyKind {
    String,
    Set,
    Hash,
    List,
}

impl KeyKind {
    /// The type that a command expects, or `None` if the model does not cover the command.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        match command {
            Command::Set { .. } | Command::Get { .. } | Command::Incrby { .. } => {
                Some(Self::String)
            }
            Command::Sadd { .. }
            | Command::Srem { .. }
            | Command::Smembers { .. }
            | Command::Sismember { .. }
            | Command::Scard { .. } => Some(Self::Set),
            Command::Hset { .. }
            | Command::Hdel { .. }
            | Command::Hincrby { .. }
            | Command::Hget { .. }
            | Command::Hgetall { .. }
            | Command::Hexists { .. }
            | Command::Hlen { .. } => Some(Self::Hash),
            Command::Rpush { .. }
            | Command::Lpush { .. }
            | Command::Llen { .. }
            | Command::Lrange { .. } => Some(Self::List),
            _ => None,
        }
    }
}

/// A write command, with its causal context.
#[derive(Debug, Clone)]
pub(crate) struct Operation {
    pub(crate) author: Origin,
    /// The first and last sequence numbers of its writes.
    pub(crate) numbers: (u64, u64),
    /// Its author's version vector before the command.
    pub(crate) saw: Vector,
    /// Whether it may also have observed other writes made before it completed, as happens while a
    /// snapshot is loading.
    pub(crate) may_have_seen_more: bool,
    /// When it was requested, and the latest time at which it was executed.
    pub(crate) requested_at: u64,
    pub(crate) done_by: u64,
    pub(crate) command: Command,
}

/// A three-valued answer to whether a node has an operation, or has observed a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Certainty {
    No,
    Maybe,
    Yes,
}

impl Certainty {
    /// Logical negation.
    pub(super) fn negate(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Maybe => Self::Maybe,
            Self::Yes => Self::No,
        }
    }
}

impl Operation {
    /// Whether `vector` covers this operation.
    pub(crate) fn is_in(&self, vector: &Vector) -> bool {
        vector
            .get(&self.author)
            .is_some_and(|known| *known >= self.numbers.1)
    }

    /// Whether this operation had observed `other`.
    pub(super) fn had_seen(&self, other: &Self) -> Certainty {
        match (
            other.is_in(&self.saw),
            self.may_have_seen_more && other.requested_at <= self.done_by,
        ) {
            (true, _) => Certainty::Yes,
            (false, true) => Certainty::Maybe,
            (false, false) => Certainty::No,
        }
    }
}

/// One entry written by an operation.
#[derive(Debug)]
pub(crate) struct Write {
    pub(super) operation: usize,
    /// The member, field or element. Empty for a string.
    name: Bytes,
    content: Content,
    /// The operations that remove it, each with whether it had observed this write.
    pub(super) removed_by: Vec<(usize, Certainty)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Content {
    Present,
    Value(Bytes),
    Increment(i64),
}

/// A key and all writes to it.
#[derive(Debug)]
pub(crate) struct KeyModel {
    pub(crate) kind: KeyKind,
    pub(crate) operations: Vec<Operation>,
    writes: Vec<Write>,
}

/// Lower and upper bounds on a count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CountRange {
    pub(crate) min: usize,
    pub(crate) max: usize,
}

/// The values that a string or field may have.
#[derive(Debug)]
pub(crate) struct Candidates {
    /// The allowed values, or `None` if there are too many combinations to enumerate.
    values: Option<BTreeSet<Bytes>>,
    /// Whether it may also be missing.
    pub(crate) may_be_missing: bool,
}

/// The maximum number of uncertain increments for which all sums are enumerated.
const MAX_UNCERTAIN_INCREMENTS: usize = 8;

/// The surviving values and increments of a string or field, both certain and uncertain.
#[derive(Default)]
struct Survivors {
    has_certain_value: bool,
    values: BTreeSet<Bytes>,
    certain_increments: Option<i64>,
    uncertain_increments: Vec<i64>,
}

impl Candidates {
    pub(crate) fn allows(&self, value: &[u8]) -> bool {
        self.values
            .as_ref()
            .is_none_or(|values| values.contains(value))
    }
}

impl Survivors {
    fn add(&mut self, content: &Content, known: Certainty) {
        let is_certain = known == Certainty::Yes;
        match content {
            Content::Value(value) => {
                self.has_certain_value |= is_certain;
                self.values.insert(value.clone());
            }
            Content::Increment(by) if is_certain => *self.certain_increments.get_or_insert(0) += by,
            Content::Increment(by) => self.uncertain_increments.push(*by),
            Content::Present => {}
        }
    }

    fn candidates(self) -> Candidates {
        let may_be_missing = !self.has_certain_value && self.certain_increments.is_none();
        if self.uncertain_increments.len() > MAX_UNCERTAIN_INCREMENTS {
            return Candidates {
                values: None,
                may_be_missing,
            };
        }
        // Each possible sum, and whether it includes any increment.
        let mut sums = vec![(
            self.certain_increments.unwrap_or_default(),
            self.certain_increments.is_some(),
        )];
        for by in self.uncertain_increments {
            let with: Vec<(i64, bool)> =
                sums.iter().map(|(before, _)| (before + by, true)).collect();
            sums.extend(with);
        }
        let mut values = BTreeSet::new();
        for (counted, is_counted) in sums {
            values.extend(
                self.values
                    .iter()
                    .map(|base| sum(Some(base), counted).unwrap_or_else(|| base.clone())),
            );
            if is_counted && !self.has_certain_value {
                values.insert(counted.to_string().into());
            }
        }
        Candidates {
            values: Some(values),
            may_be_missing,
        }
    }
}

impl KeyModel {
    /// Builds the model from a key's operations, in execution order.
    pub(crate) fn new(kind: KeyKind, operations: Vec<Operation>) -> Self {
        let mut writes: Vec<Write> = Vec::new();
        for (index, operation) in operations.iter().enumerate() {
            let contents = contents(&operation.command).into_iter();
            writes.extend(contents.map(|(name, content)| Write {
                operation: index,
                name,
                content,
                removed_by: Vec::new(),
            }));
        }
        let mut by_name: BTreeMap<Bytes, Vec<usize>> = BTreeMap::new();
        for (at, write) in writes.iter().enumerate() {
            by_name.entry(write.name.clone()).or_default().push(at);
        }
        for index in 0..operations.len() {
            for (at, seen) in removed_writes(&operations, &writes, &by_name, index) {
                writes[at].removed_by.push((index, seen));
            }
        }
        let mut key = Self {
            kind,
            operations,
            writes,
        };
        key.apply_counter_resets();
        key
    }

    /// Applies counter resets. If an author has observed the removal of all its increments, its
    /// next increment restarts its count. A node that has that increment hides the earlier ones,
    /// even if it lacks the removal itself.
    fn apply_counter_resets(&mut self) {
        let mut counted: BTreeMap<(Origin, Bytes), Vec<usize>> = BTreeMap::new();
        for at in 0..self.writes.len() {
            let Write {
                operation,
                name,
                content: Content::Increment(_),
                ..
            } = &self.writes[at]
            else {
                continue;
            };
            let (operation, author) = (*operation, self.operations[*operation].author);
            let before = counted.entry((author, name.clone())).or_default();
            let saw_removed = |earlier: &usize| {
                saw_removal(
                    &self.operations,
                    &self.writes[*earlier],
                    &self.operations[operation],
                )
            };
            let is_reset = before
                .iter()
                .map(saw_removed)
                .min()
                .unwrap_or(Certainty::No);
            if is_reset != Certainty::No {
                for earlier in before.iter() {
                    self.writes[*earlier].removed_by.push((operation, is_reset));
                }
            }
            if is_reset == Certainty::Yes {
                before.clear();
            }
            before.push(at);
        }
    }

    /// The writes that are or may be present on a node that has the `known` operations.
    fn surviving_writes<'a>(
        &'a self,
        known: &'a [Certainty],
    ) -> impl Iterator<Item = (&'a Write, Certainty)> {
        self.writes.iter().filter_map(move |write| {
            let removed = write
                .removed_by
                .iter()
                .map(|(by, seen)| known[*by].min(*seen))
                .max()
                .unwrap_or(Certainty::No);
            match (known[write.operation], removed) {
                (Certainty::No, _) | (_, Certainty::Yes) => None,
                (Certainty::Yes, Certainty::No) => Some((write, Certainty::Yes)),
                (Certainty::Maybe, _) | (Certainty::Yes, Certainty::Maybe) => {
                    Some((write, Certainty::Maybe))
                }
            }
        })
    }

    /// The members of a set or the elements of a list, with bounds on how often each occurs.
    pub(crate) fn names(&self, known: &[Certainty]) -> BTreeMap<Bytes, CountRange> {
        let mut names: BTreeMap<Bytes, CountRange> = BTreeMap::new();
        for (write, presence) in self.surviving_writes(known) {
            let count = names.entry(write.name.clone()).or_default();
            count.max += 1;
            count.min += usize::from(presence == Certainty::Yes);
            if self.kind != KeyKind::List {
                (count.min, count.max) = (count.min.min(1), 1);
            }
        }
        names
    }

    /// The allowed values of each field. A string's values are under the empty name.
    pub(crate) fn fields(&self, known: &[Certainty]) -> BTreeMap<Bytes, Candidates> {
        let mut survivors: BTreeMap<Bytes, Survivors> = BTreeMap::new();
        for (write, presence) in self.surviving_writes(known) {
            survivors
                .entry(write.name.clone())
                .or_default()
                .add(&write.content, presence);
        }
        survivors
            .into_iter()
            .map(|(name, survivors)| (name, survivors.candidates()))
            .collect()
    }

    /// Describes how `actual` differs from what the model allows on a node that has the `known`
    /// operations, if it does.
    pub(crate) fn mismatch(&self, known: &[Certainty], actual: &KeyContents) -> Option<String> {
        match (self.kind, actual) {
            (KeyKind::Set | KeyKind::List, KeyContents::Missing) => self.names_mismatch(known, &[]),
            (KeyKind::String | KeyKind::Hash, KeyContents::Missing) => {
                self.fields_mismatch(known, &[])
            }
            (KeyKind::Set, KeyContents::Set(members)) => self.names_mismatch(known, members),
            (KeyKind::List, KeyContents::List(elements)) => self
                .names_mismatch(known, elements)
                .or_else(|| self.order_mismatch(elements)),
            (KeyKind::String, KeyContents::Value(value)) => {
                self.fields_mismatch(known, &[(Bytes::new(), value.clone())])
            }
            (KeyKind::Hash, KeyContents::Hash(fields)) => self.fields_mismatch(known, fields),
            (kind, actual) => Some(format!(
                "it is only used as a {kind:?}, but shows {actual:?}"
            )),
        }
    }

    fn names_mismatch(&self, known: &[Certainty], actual: &[Bytes]) -> Option<String> {
        let expected = self.names(known);
        let mut seen: BTreeMap<Bytes, usize> = BTreeMap::new();
        for name in actual {
            *seen.entry(name.clone()).or_default() += 1;
        }
        let lost = expected
            .iter()
            .find(|(name, count)| *seen.get(*name).unwrap_or(&0) < count.min);
        if let Some((name, _)) = lost {
            return Some(format!(
                "{name:?} is missing, but no removal had seen it: {}",
                self.describe_operations(name, known)
            ));
        }
        let extra = seen.iter().find(|(name, count)| {
            expected.get(*name).map_or(0, |expected| expected.max) < **count
        })?;
        Some(format!(
            "{:?} is present, but was never written, or was deleted by a removal that had seen \
             it: {}",
            extra.0,
            self.describe_operations(extra.0, known)
        ))
    }

    fn fields_mismatch(&self, known: &[Certainty], actual: &[(Bytes, Bytes)]) -> Option<String> {
        let expected = self.fields(known);
        let actual: BTreeMap<&Bytes, &Bytes> =
            actual.iter().map(|(name, value)| (name, value)).collect();
        for (name, candidates) in &expected {
            match actual.get(name) {
                Some(value) if candidates.allows(value) => {}
                None if candidates.may_be_missing => {}
                Some(value) => {
                    return Some(format!(
                        "{name:?} is {value:?}, but may only be {candidates:?}: {}",
                        self.describe_operations(name, known)
                    ));
                }
                None => {
                    return Some(format!(
                        "{name:?} is missing, but may only be {candidates:?}: {}",
                        self.describe_operations(name, known)
                    ));
                }
            }
        }
        let (name, value) = actual
            .into_iter()
            .find(|(name, _)| !expected.contains_key(*name))?;
        Some(format!(
            "{name:?} is {value:?}, but should not exist: {}",
            self.describe_operations(name, known)
        ))
    }

    /// Checks list order: a push lands at the correct end of the elements that its author saw, and
    /// its elements stay adjacent. Lists that contain duplicates are not checked.
    fn order_mismatch(&self, elements: &[Bytes]) -> Option<String> {
        let position_of: BTreeMap<&Bytes, usize> = elements
            .iter()
            .enumerate()
            .map(|(at, element)| (element, at))
            .collect();
        if position_of.len() != elements.len() {
            return None;
        }
        let pushes: Vec<PushPositions> = (0..self.operations.len())
            .filter_map(|index| self.push_positions(index, &position_of))
            .collect();
        for PushPositions {
            push,
            at_right,
            positions,
            ..
        } in &pushes
        {
            if let Some(pair) = positions.windows(2).find(|pair| pair[1] != pair[0] + 1) {
                return Some(format!(
                    "the elements pushed by {push:?} are at {pair:?}, not adjacent and in order, \
                     in {elements:?}"
                ));
            }
            for earlier in pushes
                .iter()
                .filter(|earlier| earlier.push.is_in(&push.saw))
            {
                let is_wrong = (positions[0] > earlier.positions[0]) != *at_right;
                // A push is not ordered relative to elements that it had seen removed.
                if is_wrong && saw_removal(&self.operations, earlier.write, push) == Certainty::No {
                    return Some(format!(
                        "{push:?} had seen {:?}, but is on the wrong side of it in {elements:?}",
                        earlier.push
                    ));
                }
            }
        }
        None
    }

    /// Returns the positions of a push's elements, or `None` if the operation is not a push or none
    /// of them is present.
    fn push_positions(
        &self,
        index: usize,
        position_of: &BTreeMap<&Bytes, usize>,
    ) -> Option<PushPositions<'_>> {
        let push = &self.operations[index];
        let (values, at_right) = match &push.command {
            Command::Rpush { values, .. } => (values.clone(), true),
            Command::Lpush { values, .. } => (values.iter().rev().cloned().collect(), false),
            _ => return None,
        };
        let write = self
            .writes
            .get(self.writes.partition_point(|write| write.operation < index))?;
        let positions: Vec<usize> = values
            .iter()
            .filter_map(|value| position_of.get(value).copied())
            .collect();
        (!positions.is_empty()).then_some(PushPositions {
            push,
            write,
            at_right,
            positions,
        })
    }

    /// Describes the operations on a name, for a violation's message.
    fn describe_operations(&self, name: &Bytes, known: &[Certainty]) -> String {
        let affects = |operation: &Operation| {
            removes_name(&operation.command, name)
                || contents(&operation.command)
                    .iter()
                    .any(|(other, _)| other == name)
        };
        let all: Vec<usize> = (0..self.operations.len())
            .filter(|index| affects(&self.operations[*index]))
            .collect();
        // The most recent operations are the most informative.
        let skipped = all.len().saturating_sub(8);
        let line = |index: &usize| {
            let operation = &self.operations[*index];
            let seen: Vec<String> = all
                .iter()
                .filter(|other| *other != index && self.operations[**other].is_in(&operation.saw))
                .map(|other| format!("#{other}"))
                .collect();
            let is_known = match known[*index] {
                Certainty::Yes => "",
                Certainty::Maybe => " (perhaps known)",
                Certainty::No => " (unknown)",
            };
            let more = if operation.may_have_seen_more {
                " and perhaps more"
            } else {
                ""
            };
            format!(
                "#{index} {:?} by {}{is_known} had seen {seen:?}{more}",
                operation.command, operation.author
            )
        };
        let lines: Vec<String> = all[skipped..].iter().map(line).collect();
        format!("{skipped} more; {}", lines.join("; "))
    }

    /// For each entry, the indices of the operations that affect it and the relevant part of each
    /// command. A string or a list counts as one entry with an empty name.
    pub(crate) fn operations_by_entry(&self) -> BTreeMap<Bytes, Vec<(usize, Command)>> {
        let mut entries: BTreeMap<Bytes, Vec<(usize, Command)>> = BTreeMap::new();
        if self.kind == KeyKind::List {
            let all = self
                .operations
                .iter()
                .map(|operation| operation.command.clone())
                .enumerate();
            return [(Bytes::new(), all.collect())].into();
        }
        entries.extend(
            self.writes
                .iter()
                .map(|write| (write.name.clone(), Vec::new())),
        );
        for (index, operation) in self.operations.iter().enumerate() {
            match split_by_name(&operation.command) {
                Some(parts) => {
                    for (name, part) in parts {
                        // Removing a name that was never written affects no entry.
                        entries
                            .entry(name)
                            .and_modify(|entry| entry.push((index, part)));
                    }
                }
                None => entries
                    .values_mut()
                    .for_each(|entry| entry.push((index, operation.command.clone()))),
            }
        }
        entries
    }
}

/// Splits a command by the names that it affects. Returns `None` if it affects the whole key.
fn split_by_name(command: &Command) -> Option<BTreeMap<Bytes, Command>> {
    let of_names = |names: &[Bytes], part: &dyn Fn(Bytes) -> Command| {
        Some(
            names
                .iter()
                .map(|name| (name.clone(), part(name.clone())))
                .collect(),
        )
    };
    match command {
        Command::Sadd { key, members } => of_names(members, &|name| Command::Sadd {
            key: key.clone(),
            members: vec![name],
        }),
        Command::Srem { key, members } => of_names(members, &|name| Command::Srem {
            key: key.clone(),
            members: vec![name],
        }),
        Command::Hdel { key, fields } => of_names(fields, &|name| Command::Hdel {
            key: key.clone(),
            fields: vec![name],
        }),
        Command::Hset { key, pairs } => {
            let part = |pair: &(Bytes, Bytes)| Command::Hset {
                key: key.clone(),
                pairs: vec![pair.clone()],
            };
            Some(
                pairs
                    .iter()
                    .map(|pair| (pair.0.clone(), part(pair)))
                    .collect(),
            )
        }
        Command::Hincrby { field, .. } => Some([(field.clone(), command.clone())].into()),
        _ => None,
    }
}

/// The positions of a push's elements, in their expected order.
struct PushPositions<'a> {
    push: &'a Operation,
    /// The push's first write. In the modelled lists, a push's elements are only removed together.
    write: &'a Write,
    at_right: bool,
    positions: Vec<usize>,
}

/// What a command writes, by name.
fn contents(command: &Command) -> Vec<(Bytes, Content)> {
    match command {
        Command::Set { value, .. } => vec![(Bytes::new(), Content::Value(value.clone()))],
        Command::Incrby { by, .. } => vec![(Bytes::new(), Content::Increment(*by))],
        Command::Sadd { members, .. } => members
            .iter()
            .map(|member| (member.clone(), Content::Present))
            .collect(),
        Command::Hset { pairs, .. } => {
            // If a field is given twice, the last value wins.
            let last: BTreeMap<&Bytes, &Bytes> =
                pairs.iter().map(|(field, value)| (field, value)).collect();
            last.into_iter()
                .map(|(field, value)| (field.clone(), Content::Value(value.clone())))
                .collect()
        }
        Command::Hincrby { field, by, .. } => vec![(field.clone(), Content::Increment(*by))],
        Command::Rpush { values, .. } | Command::Lpush { values, .. } => values
            .iter()
            .map(|value| (value.clone(), Content::Present))
            .collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(
        author: Origin,
        number: u64,
        saw: &[(Origin, u64)],
        command: Command,
    ) -> Operation {
        Operation {
            author,
            numbers: (number, number),
            saw: saw.iter().copied().collect(),
            may_have_seen_more: false,
            requested_at: number,
            done_by: number,
            command,
        }
    }

    /// A increments, B deletes and A increments again. Returns the contents on a node that lacks
    /// the deletion.
    fn fields_without_deletion(saw_it: bool) -> BTreeMap<Bytes, Candidates> {
        let (a, b) = (Origin(1), Origin(2));
        let key = Bytes::from("k");
        let count = |by| Command::Incrby {
            key: key.clone(),
            by,
        };
        let seen: &[(Origin, u64)] = if saw_it { &[(a, 1), (b, 1)] } else { &[(a, 1)] };
        let operations = vec![
            operation(a, 1, &[], count(3)),
            operation(
                b,
                1,
                &[(a, 1)],
                Command::Del {
                    keys: vec![key.clone()],
                },
            ),
            operation(a, 2, seen, count(1)),
        ];
        KeyModel::new(KeyKind::String, operations).fields(&[
            Certainty::Yes,
            Certainty::No,
            Certainty::Yes,
        ])
    }

    /// A pushes, B deletes, and C deletes what is left. The node under test has C's deletion but
    /// not B's.
    #[test]
    fn a_removal_skips_writes_that_its_author_had_seen_removed() {
        let (a, b, c) = (Origin(1), Origin(2), Origin(3));
        let key = Bytes::from("k");
        let delete = Command::Del {
            keys: vec![key.clone()],
        };
        for (saw_it, left) in [(true, 1), (false, 0)] {
            let saw: &[(Origin, u64)] = if saw_it { &[(a, 1), (b, 1)] } else { &[(a, 1)] };
            let operations = vec![
                operation(
                    a,
                    1,
                    &[],
                    Command::Rpush {
                        key: key.clone(),
                        values: vec!["x".into()],
                    },
                ),
                operation(b, 1, &[(a, 1)], delete.clone()),
                operation(c, 1, saw, delete.clone()),
            ];
            let names = KeyModel::new(KeyKind::List, operations).names(&[
                Certainty::Yes,
                Certainty::No,
                Certainty::Yes,
            ]);
            assert_eq!(names.len(), left, "{saw_it}: {names:?}");
        }
    }

    /// A and B increment, C deletes A's increment, and A or D deletes the rest. The node under test
    /// has the second deletion but not C's.
    #[test]
    fn a_removal_covers_its_authors_own_writes_even_if_already_removed() {
        let (a, b, c, d) = (Origin(1), Origin(2), Origin(3), Origin(4));
        let key = Bytes::from("k");
        let count = || Command::Incrby {
            key: key.clone(),
            by: 1,
        };
        let delete = || Command::Del {
            keys: vec![key.clone()],
        };
        for (by, left) in [(a, None), (d, Some("1"))] {
            let operations = vec![
                operation(a, 1, &[], count()),
                operation(b, 1, &[], count()),
                operation(c, 1, &[(a, 1)], delete()),
                operation(by, 2, &[(a, 1), (b, 1), (c, 1)], delete()),
            ];
            let fields = KeyModel::new(KeyKind::String, operations).fields(&[
                Certainty::Yes,
                Certainty::Yes,
                Certainty::No,
                Certainty::Yes,
            ]);
            let left = left.map(|sum| Some([Bytes::from(sum)].into()));
            assert_eq!(
                fields.get(&Bytes::new()).map(|of| of.values.clone()),
                left,
                "{by}"
            );
        }
    }

    /// A adds two members, B removes one of them, and C deletes the set. C's deletion carries one
    /// sequence number for A, which applies to all members.
    #[test]
    fn a_removal_covers_writes_that_precede_a_present_one() {
        let (a, b, c) = (Origin(1), Origin(2), Origin(3));
        let key = Bytes::from("k");
        let add = |member| Command::Sadd {
            key: key.clone(),
            members: vec![member],
        };
        for (removed, left) in [("first", vec![]), ("second", vec!["second"])] {
            let operations = vec![
                operation(a, 1, &[], add("first".into())),
                operation(a, 2, &[(a, 1)], add("second".into())),
                operation(
                    b,
                    1,
                    &[(a, 2)],
                    Command::Srem {
                        key: key.clone(),
                        members: vec![removed.into()],
                    },
                ),
                operation(
                    c,
                    1,
                    &[(a, 2), (b, 1)],
                    Command::Del {
                        keys: vec![key.clone()],
                    },
                ),
            ];
            let names = KeyModel::new(KeyKind::Set, operations).names(&[
                Certainty::Yes,
                Certainty::Yes,
                Certainty::No,
                Certainty::Yes,
            ]);
            assert_eq!(names.into_keys().collect::<Vec<_>>(), left, "{removed}");
        }
    }

    /// A adds a member and B removes it. A then adds the same or another member, and removes both.
    /// The removal does not target a member that is absent.
    #[test]
    fn a_removal_of_members_targets_only_those_that_are_present() {
        let (a, b) = (Origin(1), Origin(2));
        let key = Bytes::from("k");
        let add = |member: &'static str| Command::Sadd {
            key: key.clone(),
            members: vec![member.into()],
        };
        for (again, left) in [("x", vec![]), ("y", vec!["x"])] {
            let remove = |members: &[&'static str]| Command::Srem {
                key: key.clone(),
                members: members.iter().map(|member| Bytes::from(*member)).collect(),
            };
            let operations = vec![
                operation(a, 1, &[], add("x")),
                operation(b, 1, &[(a, 1)], remove(&["x"])),
                operation(a, 2, &[(a, 1), (b, 1)], add(again)),
                operation(a, 3, &[(a, 2), (b, 1)], remove(&["x", "y"])),
            ];
            let names = KeyModel::new(KeyKind::Set, operations).names(&[
                Certainty::Yes,
                Certainty::No,
                Certainty::Yes,
                Certainty::Yes,
            ]);
            assert_eq!(names.into_keys().collect::<Vec<_>>(), left, "{again}");
        }
    }

    /// A pushes, B deletes the list, and A pushes on the left. On a node that lacks the deletion,
    /// the order of the two is constrained only if A had not seen the deletion.
    #[test]
    fn a_push_is_ordered_only_relative_to_present_elements() {
        let (a, b) = (Origin(1), Origin(2));
        let key = Bytes::from("k");
        let push = |value: &'static str| Command::Lpush {
            key: key.clone(),
            values: vec![value.into()],
        };
        let actual = KeyContents::List(vec!["first".into(), "second".into()]);
        for (saw, is_right) in [(vec![(a, 1), (b, 1)], true), (vec![(a, 1)], false)] {
            let operations = vec![
                operation(a, 1, &[], push("first")),
                operation(
                    b,
                    1,
                    &[(a, 1)],
                    Command::Del {
                        keys: vec![key.clone()],
                    },
                ),
                operation(a, 2, &saw, push("second")),
            ];
            let mismatch = KeyModel::new(KeyKind::List, operations)
                .mismatch(&[Certainty::Yes, Certainty::No, Certainty::Yes], &actual);
            assert_eq!(mismatch.is_none(), is_right, "{mismatch:?}");
        }
    }

    /// The reply to an increment depends on which deletions its node has received.
    #[test]
    fn an_increment_after_a_deletion_resets_its_authors_count() {
        for (saw_it, sum) in [(true, "1"), (false, "4")] {
            let fields = fields_without_deletion(saw_it);
            assert_eq!(
                fields[&Bytes::new()].values,
                Some([Bytes::from(sum)].into()),
                "{saw_it}"
            );
        }
    }
}

//! Deduplication records for atomic commands, so that no home node executes a call twice.
//!
//! Every node records a call's result when it applies the operation that carries it. The record is kept until the
//! caller acknowledges the result in its own stream, or is Gone. Snapshots include the records along with the
//! operations' effects. There is one record for each operation, even if two home nodes answered the same call.
//!
//! The record of a pop is kept longer, until the caller is known to have applied the pop: a caller that cancelled must
//! requeue the element, and may learn of the pop only from a snapshot. If the caller timed out, the record is kept for
//! as long as the caller may return under a new origin.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use headcount_cluster::Origin;
use serde::{Deserialize, Serialize};

use super::Answer;
use crate::blob::Blob;
use crate::element::ElementKey;

/// The call for which an operation was written, and its reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Answered {
    pub(crate) caller: Origin,
    pub(crate) number: u64,
    pub(crate) answer: Answer,
}

/// Identifies an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dot {
    pub(crate) origin: Origin,
    pub(crate) seq: u64,
}

/// The record of an answered call: the operation that executed it, and the result for a caller that learns of it from a
/// snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) dot: Dot,
    pub(crate) answer: Answer,
    pub(crate) taken: Option<Taken>,
}

/// The location from which an element was popped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Taken {
    pub(crate) key: Blob,
    pub(crate) element: ElementKey,
}

/// A caller, the number of its call, and the origin of the operation that answered it.
pub(crate) type AnswerKey = (Origin, u64, Origin);

#[derive(Debug, Default)]
struct OfCaller {
    /// By number, and by the origin of the answering operation.
    calls: BTreeMap<(u64, Origin), Record>,
    /// The caller has received all results up to this number.
    settled: u64,
}

/// The records of all callers.
#[derive(Debug, Default)]
pub(crate) struct AnsweredCalls {
    callers: BTreeMap<Origin, OfCaller>,
}

impl AnsweredCalls {
    pub(crate) fn note(&mut self, caller: Origin, number: u64, record: Record) {
        let caller = self.callers.entry(caller).or_default();
        if number > caller.settled || record.taken.is_some() {
            caller.calls.entry((number, record.dot.origin)).or_insert(record);
        }
    }

    /// Whether any home node is known to have executed a call.
    pub(crate) fn has(&self, caller: Origin, number: u64) -> bool {
        let answers = |of: &OfCaller| of.calls.range((number, Origin(0))..=(number, Origin(u64::MAX))).next().is_some();
        self.callers.get(&caller).is_some_and(answers)
    }

    /// Whether the given home node is known to have executed a call.
    pub(crate) fn has_of(&self, caller: Origin, number: u64, home: Origin) -> bool {
        self.callers.get(&caller).is_some_and(|of| of.calls.contains_key(&(number, home)))
    }

    /// Whether the caller has reported that it no longer needs the result.
    pub(crate) fn is_settled(&self, caller: Origin, number: u64) -> bool {
        self.callers.get(&caller).is_some_and(|caller| number <= caller.settled)
    }

    pub(crate) fn settle(&mut self, caller: Origin, through: u64) {
        let caller = self.callers.entry(caller).or_default();
        caller.settled = caller.settled.max(through);
        let settled = caller.settled;
        caller.calls.retain(|(number, _), record| *number > settled || record.taken.is_some());
    }

    /// Drops the records that a caller has acknowledged and applied.
    pub(crate) fn let_go(&mut self, caller: Origin, has_applied: impl Fn(Dot) -> bool) {
        if let Some(OfCaller { calls, settled }) = self.callers.get_mut(&caller) {
            calls.retain(|(number, _), record| *number > *settled || !has_applied(record.dot));
        }
    }

    /// Removes a caller and returns its records.
    pub(crate) fn take(&mut self, caller: Origin) -> Vec<(u64, Record)> {
        let calls = self.callers.remove(&caller).map(|of| of.calls).unwrap_or_default();
        calls.into_iter().map(|((number, _), record)| (number, record)).collect()
    }

    /// Drops a caller's records, except those of pops.
    pub(crate) fn keep_taken(&mut self, caller: Origin) {
        self.change(caller, |calls| calls.retain(|_, record| record.taken.is_some()));
    }

    /// Drops the record of one of this node's own calls, for which it sends itself no acknowledgement.
    pub(crate) fn remove(&mut self, caller: Origin, number: u64, dot: Dot) {
        self.change(caller, |calls| drop(calls.remove(&(number, dot.origin))));
    }

    /// Changes a caller's records, and removes the caller if nothing is left.
    fn change(&mut self, caller: Origin, change: impl FnOnce(&mut BTreeMap<(u64, Origin), Record>)) {
        if let Some(OfCaller { calls, .. }) = self.callers.get_mut(&caller) {
            change(calls);
            if calls.is_empty() {
                self.callers.remove(&caller);
            }
        }
    }

    pub(crate) fn callers(&self) -> Vec<Origin> {
        self.callers.keys().copied().collect()
    }

    /// The number of records of the callers that match the filter.
    pub(crate) fn count(&self, of: impl Fn(Origin) -> bool) -> usize {
        self.callers.iter().filter(|(caller, _)| of(**caller)).map(|(_, caller)| caller.calls.len()).sum()
    }

    /// The call number up to which each caller has acknowledged results.
    pub(crate) fn settled(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.callers.iter().map(|(caller, of)| (*caller, of.settled))
    }

    /// The records after `last`, in order, for a snapshot that is sent in chunks.
    pub(crate) fn after(&self, last: Option<AnswerKey>) -> impl Iterator<Item = (Origin, u64, &Record)> {
        let (caller, from) =
            last.map_or((Origin(0), Unbounded), |(caller, number, by)| (caller, Excluded((number, by))));
        let callers = self.callers.range(caller..);
        callers.flat_map(move |(at, of)| {
            let from = if *at == caller { from } else { Unbounded };
            of.calls.range((from, Unbounded)).map(|((number, _), record)| (*at, *number, record))
        })
    }
}

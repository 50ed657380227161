//! Deduplication records for atomic commands, so that no leader executes a call twice.
//!
//! Every node records a call's result when it applies the operation that carries it. The record is
//! kept until the caller acknowledges the result in its own stream of operations, or until the
//! caller is Gone. Snapshots include the records along with the operations' effects. There is one
//! record for each operation, even if two leaders answered the same call.
//!
//! The record of a pop is kept longer, until the caller is known to have applied the pop: a caller
//! that cancelled must requeue the element, and may learn of the pop only from a snapshot. If the
//! calling node was declared Gone because it stayed Down for too long, the record is kept for as
//! long as that node may return under a new origin.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use headcount_cluster::Origin;
use serde::{Deserialize, Serialize};

use super::AtomicReply;
use crate::collections::blob::Blob;
use crate::format::element::ElementKey;

/// The call for which an operation was written, and its reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallReply {
    pub(crate) caller: Origin,
    pub(crate) number: u64,
    pub(crate) reply: AtomicReply,
}

/// Identifies the key of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyHash(u64);

impl KeyHash {
    pub(crate) fn of(key: &[u8]) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(key))
    }
}

/// Identifies an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dot {
    pub(crate) origin: Origin,
    pub(crate) seq: u64,
}

/// The record of an answered call: the operation that executed it, and the result for a caller that
/// learns of it from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplyRecord {
    pub(crate) dot: Dot,
    pub(crate) reply: AtomicReply,
    pub(crate) popped: Option<PoppedElement>,
}

/// The location from which an element was popped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PoppedElement {
    pub(crate) key: Blob,
    pub(crate) element: ElementKey,
}

/// A caller, the number of its call, and the origin of the operation that answered it.
pub(crate) type ReplyKey = (Origin, u64, Origin);

#[derive(Debug, Default)]
struct CallerReplies {
    /// By number, and by the origin of the answering operation.
    records: BTreeMap<(u64, Origin), ReplyRecord>,
    /// The caller has received all results up to this number.
    acked: u64,
}

/// The records of all callers.
#[derive(Debug, Default)]
pub(crate) struct ReplyCache {
    callers: BTreeMap<Origin, CallerReplies>,
}

impl ReplyCache {
    pub(crate) fn insert(&mut self, caller: Origin, number: u64, record: ReplyRecord) {
        let caller = self.callers.entry(caller).or_default();
        if number > caller.acked || record.popped.is_some() {
            caller
                .records
                .entry((number, record.dot.origin))
                .or_insert(record);
        }
    }

    /// Whether any leader is known to have executed a call.
    pub(crate) fn contains(&self, caller: Origin, number: u64) -> bool {
        let has_reply = |replies: &CallerReplies| {
            replies
                .records
                .range((number, Origin(0))..=(number, Origin(u64::MAX)))
                .next()
                .is_some()
        };
        self.callers.get(&caller).is_some_and(has_reply)
    }

    /// Whether the caller has reported that it no longer needs the result.
    pub(crate) fn is_acked(&self, caller: Origin, number: u64) -> bool {
        self.callers
            .get(&caller)
            .is_some_and(|caller| number <= caller.acked)
    }

    pub(crate) fn acknowledge(&mut self, caller: Origin, through: u64) {
        // Each snapshot acknowledges its sender's calls. A sender that has made none must not become a
        // caller, or a node that restores the snapshot from its file would wait for it.
        if through == 0 {
            return;
        }
        let caller = self.callers.entry(caller).or_default();
        caller.acked = caller.acked.max(through);
        let acked = caller.acked;
        caller
            .records
            .retain(|(number, _), record| *number > acked || record.popped.is_some());
    }

    /// Drops the records that a caller has acknowledged and applied.
    pub(crate) fn prune(&mut self, caller: Origin, has_applied: impl Fn(Dot) -> bool) {
        if let Some(CallerReplies { records, acked }) = self.callers.get_mut(&caller) {
            records.retain(|(number, _), record| *number > *acked || !has_applied(record.dot));
        }
    }

    /// Removes a caller and returns its records.
    pub(crate) fn take_caller(&mut self, caller: Origin) -> Vec<(u64, ReplyRecord)> {
        let records = self
            .callers
            .remove(&caller)
            .map_or_default(|replies| replies.records);
        records
            .into_iter()
            .map(|((number, _), record)| (number, record))
            .collect()
    }

    /// Drops a caller's records, except those of pops.
    pub(crate) fn retain_pops(&mut self, caller: Origin) {
        self.update(caller, |records| {
            records.retain(|_, record| record.popped.is_some());
        });
    }

    /// Drops the record of one of this node's own calls, for which it sends itself no
    /// acknowledgement.
    pub(crate) fn remove(&mut self, caller: Origin, number: u64, dot: Dot) {
        self.update(caller, |records| {
            drop(records.remove(&(number, dot.origin)));
        });
    }

    /// Changes a caller's records, and removes the caller if nothing is left.
    fn update(
        &mut self,
        caller: Origin,
        change: impl FnOnce(&mut BTreeMap<(u64, Origin), ReplyRecord>),
    ) {
        if let Some(CallerReplies { records, .. }) = self.callers.get_mut(&caller) {
            change(records);
            if records.is_empty() {
                self.callers.remove(&caller);
            }
        }
    }

    pub(crate) fn callers(&self) -> Vec<Origin> {
        self.callers.keys().copied().collect()
    }

    /// The number of records of the callers that match the filter.
    pub(crate) fn count(&self, filter: impl Fn(Origin) -> bool) -> usize {
        self.callers
            .iter()
            .filter(|(caller, _)| filter(**caller))
            .map(|(_, caller)| caller.records.len())
            .sum()
    }

    /// The call number up to which each caller has acknowledged results.
    pub(crate) fn acked_numbers(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.callers
            .iter()
            .map(|(caller, replies)| (*caller, replies.acked))
    }

    /// The records after `last`, in order, for a snapshot that is sent in chunks.
    pub(crate) fn iter_after(
        &self,
        last: Option<ReplyKey>,
    ) -> impl Iterator<Item = (Origin, u64, &ReplyRecord)> {
        let (caller, from) = last.map_or((Origin(0), Unbounded), |(caller, number, term)| {
            (caller, Excluded((number, term)))
        });
        let callers = self.callers.range(caller..);
        callers.flat_map(move |(origin, replies)| {
            let from = if *origin == caller { from } else { Unbounded };
            replies
                .records
                .range((from, Unbounded))
                .map(|((number, _), record)| (*origin, *number, record))
        })
    }
}

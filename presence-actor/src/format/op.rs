//! Replicated operations, the items of an origin's stream.
//!
//! An operation records the entries that it adds, and the entries that it removes. It removes only
//! entries that its author had *observed*. Applying it adds and removes exactly the recorded
//! entries, so the outcome does not depend on when it arrives. Conflicts between the remaining
//! entries are resolved at read time ([`crate::replica::store`]). An author has always observed its own
//! earlier entries, and never lists them.
//!
//! Variants are numbered on the wire in declaration order: append only, and never reorder or reuse
//! a number. [`crate::format::encoding::op`] gives some of their values a further meaning.

use headcount_cluster::{Hlc, Origin, WallMs};
use serde::{Deserialize, Serialize};

use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::atomic::CallReply;
use crate::format::dot::Owner;
use crate::format::element::ElementKey;

/// An operation and its timestamp.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Op<'a> {
    pub(crate) stamp: Hlc,
    /// The atomic command from another node whose result it carries.
    pub(crate) result: Option<Box<CallReply>>,
    #[serde(borrow)]
    pub(crate) action: Action<'a>,
}

/// What an operation does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action<'a> {
    /// Replaces the whole key by a string.
    Set {
        #[serde(borrow)]
        key: Raw<'a>,
        #[serde(borrow)]
        value: Raw<'a>,
        deadline: Option<WallMs>,
        owner: Owner,
        observed: ObservedEntries<'a>,
    },
    /// Removes the observed entries of a key, including its expiry.
    Del {
        #[serde(borrow)]
        key: Raw<'a>,
        observed: ObservedEntries<'a>,
    },
    /// Adds members. Needs no observation, because each origin's additions are independent.
    Sadd {
        #[serde(borrow)]
        key: Raw<'a>,
        #[serde(borrow)]
        members: RawList<'a>,
        owner: Owner,
    },
    /// Removes the observed entries of members.
    Srem {
        #[serde(borrow)]
        key: Raw<'a>,
        #[serde(borrow)]
        members: RawList<'a>,
        observed: ObservedEntries<'a>,
    },
    /// Replaces fields, given as alternating names and values.
    Hset {
        #[serde(borrow)]
        key: Raw<'a>,
        #[serde(borrow)]
        pairs: RawList<'a>,
        owner: Owner,
        observed: ObservedEntries<'a>,
    },
    /// Removes the observed entries of fields.
    Hdel {
        #[serde(borrow)]
        key: Raw<'a>,
        #[serde(borrow)]
        fields: RawList<'a>,
        observed: ObservedEntries<'a>,
    },
    /// Increments a string or hash field.
    Incr {
        #[serde(borrow)]
        key: Raw<'a>,
        #[serde(borrow)]
        field: Option<Raw<'a>>,
        owner: Owner,
        step: CounterStep,
    },
    /// Sets a key's deadline, or with `None` says that it has none.
    Expire {
        #[serde(borrow)]
        key: Raw<'a>,
        deadline: Option<WallMs>,
        observed: ObservedEntries<'a>,
    },
    /// Removes all entries of one of the author's sessions in one step, in time proportional to
    /// their number.
    EndSession { session: Owner },
    /// The author has received the results of all its calls up to this number.
    ResultsAcked { through: u64 },
    /// Adds elements to a list, in its order, all at one position. Needs no observation, as `Sadd`.
    Push {
        #[serde(borrow)]
        key: Raw<'a>,
        position: i64,
        #[serde(borrow)]
        values: RawList<'a>,
        owner: Owner,
    },
    /// Removes an element from a list.
    Pop {
        #[serde(borrow)]
        key: Raw<'a>,
        element: ElementKey,
        observed: ObservedEntries<'a>,
    },
}

/// A step of an origin's contribution to a counter.
///
/// `total` is what the origin has added since `epoch`, the sequence number of the contribution's
/// first step, this step included. That makes a step enough to rebuild a contribution whose earlier
/// part was erased here: what was erased is `total - delta`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CounterStep {
    pub(crate) delta: i64,
    pub(crate) total: i64,
    pub(crate) epoch: u64,
}

/// What an operation had observed of the entries in its scope.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObservedEntries<'a> {
    /// Per other origin with entries in the scope, the highest sequence number among them. All its
    /// entries in the scope up to that number were observed too, because streams are applied
    /// without gaps.
    pub(crate) dots: Vec<(Origin, u64)>,
    /// Other origins' contributions in the scope, with the amount that was observed: a contribution
    /// grows, so that its dot alone would not say how much of it is meant.
    #[serde(borrow)]
    pub(crate) counts: Vec<ObservedContribution<'a>>,
}

impl ObservedEntries<'_> {
    /// The operations that a node must have applied first. Only a fold lists contributions beyond
    /// its dots.
    pub(crate) fn dependencies(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.dots
            .iter()
            .copied()
            .chain(self.counts.iter().map(|count| (count.origin, count.epoch)))
    }
}

/// An observed contribution.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObservedContribution<'a> {
    #[serde(borrow)]
    pub(crate) field: Option<Raw<'a>>,
    pub(crate) origin: Origin,
    pub(crate) owner: Owner,
    pub(crate) epoch: u64,
    pub(crate) seq: u64,
    pub(crate) total: i64,
}

impl<'a> Action<'a> {
    /// The approximate size of an encoded operation without its names and values.
    pub(crate) const OVERHEAD_BYTES: usize = 32;

    /// The approximate size of the encoded operation.
    pub(crate) fn approximate_bytes(&self) -> usize {
        let content = match self {
            Self::Sadd { members: list, .. }
            | Self::Srem { members: list, .. }
            | Self::Hset { pairs: list, .. }
            | Self::Hdel { fields: list, .. }
            | Self::Push { values: list, .. } => list.0.iter().map(|item| 1 + item.0.len()).sum(),
            Self::Set { value, .. } => value.0.len(),
            Self::Incr { field, .. } => field.map_or(0, |field| field.0.len()),
            Self::Del { .. }
            | Self::Expire { .. }
            | Self::EndSession { .. }
            | Self::ResultsAcked { .. }
            | Self::Pop { .. } => 0,
        };
        Self::OVERHEAD_BYTES + self.key().map_or(0, <[u8]>::len) + content
    }

    /// The approximate number of entries that it changes, as an estimate of its cost.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Self::Sadd { members: list, .. }
            | Self::Srem { members: list, .. }
            | Self::Hset { pairs: list, .. }
            | Self::Hdel { fields: list, .. }
            | Self::Push { values: list, .. } => list.0.len().max(1),
            Self::Set { .. }
            | Self::Del { .. }
            | Self::Incr { .. }
            | Self::Expire { .. }
            | Self::EndSession { .. }
            | Self::ResultsAcked { .. }
            | Self::Pop { .. } => 1,
        }
    }

    /// The key that it changes, if it changes exactly one.
    pub(crate) fn key(&self) -> Option<&'a [u8]> {
        match self {
            Self::Set { key, .. }
            | Self::Del { key, .. }
            | Self::Sadd { key, .. }
            | Self::Srem { key, .. }
            | Self::Hset { key, .. }
            | Self::Hdel { key, .. }
            | Self::Incr { key, .. }
            | Self::Expire { key, .. }
            | Self::Push { key, .. }
            | Self::Pop { key, .. } => Some(key.0),
            Self::EndSession { .. } | Self::ResultsAcked { .. } => None,
        }
    }

    /// What the operation had observed, if its kind records that.
    pub(crate) fn observed(&self) -> Option<&ObservedEntries<'a>> {
        match self {
            Self::Set { observed, .. }
            | Self::Del { observed, .. }
            | Self::Srem { observed, .. }
            | Self::Hset { observed, .. }
            | Self::Hdel { observed, .. }
            | Self::Expire { observed, .. }
            | Self::Pop { observed, .. } => Some(observed),
            Self::Sadd { .. }
            | Self::Incr { .. }
            | Self::EndSession { .. }
            | Self::Push { .. }
            | Self::ResultsAcked { .. } => None,
        }
    }
}

//! Read-modify-write commands that the Redis protocol server, topic histories and rate limiters send to
//! the leader.
//!
//! Each command produces operations and an [`AtomicReply`](super::AtomicReply) that all releases
//! understand, so only the leader needs to support the command. Variants are numbered on the
//! wire in declaration order: append only, and never reorder.

#![allow(missing_docs)] // the names of fields and variants say it

use headcount_cluster::WallMs;
use serde::{Deserialize, Serialize};

use super::NewEntry;
use crate::collections::blob::Blob;
use crate::types::score::ScoreUpdate;

/// A write that depends on what its key holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Sets the string. Returns the previous string if `get` is set, and otherwise whether it
    /// wrote.
    Set {
        value: Blob,
        condition: WriteCondition,
        expiry: SetExpiry,
        get: bool,
    },
    /// Removes the string and returns it.
    GetDel,
    /// Overwrites the string from an offset, or appends to it. Returns the new length.
    Splice { offset: Option<u64>, bytes: Blob },
    /// Sets or removes a field. Returns its previous value.
    SetField {
        field: Blob,
        value: Option<Blob>,
        condition: WriteCondition,
    },
    /// Removes and returns a random member, which the leader chooses with this seed.
    PopMember { seed: u64 },
    /// Appends a message to a topic's history and trims it. Returns the message's id.
    AppendMessage {
        payload: Blob,
        max_len: u32,
        max_age_ms: Option<u64>,
    },
    /// Removes all messages of a topic's history.
    ClearHistory,
    /// Updates the score in a field, unless the field is not a number or the result is NaN. Returns
    /// its previous value.
    UpdateScore { field: Blob, update: ScoreUpdate },
    /// Appends an entry to a stream and trims it. Returns the entry's id as a number, nil if the
    /// stream is missing and may not be created, or false if the id is too small or none is left.
    AppendEntry(Box<NewEntry>),
    /// Increments the string, and makes it expire unless it has an expiry. Returns the sum.
    IncrementExpireNx { by: i64, seconds: i64 },
}

/// The condition under which a value is written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCondition {
    /// Whether to write if there is no previous value.
    pub if_missing: bool,
    pub replace: ReplacePolicy,
}

/// Which former values a write replaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacePolicy {
    Never,
    Always,
    IfEqual(Blob),
}

/// The expiry of a string that is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetExpiry {
    Never,
    /// The key keeps its current expiry.
    Keep,
    AfterMs(u64),
    At(WallMs),
}

impl Edit {
    /// The total size of its arguments, in bytes.
    pub(crate) fn byte_len(&self) -> usize {
        self.values().map(|value| value.len()).sum()
    }

    /// The fields and values that it names.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Blob> {
        let values = match self {
            Self::Set {
                value, condition, ..
            } => [Some(value), condition.expected(), None],
            Self::Splice { bytes, .. } => [Some(bytes), None, None],
            Self::SetField {
                field,
                value,
                condition,
            } => [Some(field), value.as_ref(), condition.expected()],
            Self::UpdateScore { field, .. } => [Some(field), None, None],
            Self::AppendMessage { payload, .. } => [Some(payload), None, None],
            Self::AppendEntry(entry) => [Some(&entry.fields), None, None],
            Self::GetDel
            | Self::PopMember { .. }
            | Self::ClearHistory
            | Self::IncrementExpireNx { .. } => [None; 3],
        };
        values.into_iter().flatten()
    }
}

impl WriteCondition {
    pub const ALWAYS: Self = Self {
        if_missing: true,
        replace: ReplacePolicy::Always,
    };
    pub const IF_MISSING: Self = Self {
        if_missing: true,
        replace: ReplacePolicy::Never,
    };
    pub const IF_PRESENT: Self = Self {
        if_missing: false,
        replace: ReplacePolicy::Always,
    };

    pub fn if_equal(expected: &[u8]) -> Self {
        Self {
            if_missing: false,
            replace: ReplacePolicy::IfEqual(expected.into()),
        }
    }

    /// Whether the condition holds for this previous value.
    pub fn allows(&self, previous: Option<&[u8]>) -> bool {
        let Some(previous) = previous else {
            return self.if_missing;
        };
        match &self.replace {
            ReplacePolicy::Never => false,
            ReplacePolicy::Always => true,
            ReplacePolicy::IfEqual(expected) => expected.equals(previous),
        }
    }

    pub(crate) fn expected(&self) -> Option<&Blob> {
        if let ReplacePolicy::IfEqual(expected) = &self.replace {
            Some(expected)
        } else {
            None
        }
    }
}

//! The Raft log, and its records in the file `consensus`.
//!
//! The log holds operations, not commands. Replicas differ by the merged writes that they have
//! received, so the same command could have different results on each.

use bytes::Bytes;
use headcount_cluster::Origin;
use serde::{Deserialize, Serialize};

use super::{Configuration, Generation, KnownVoters, VoterId};
use crate::format::atomic::Dot;

/// The term and index of an entry. The more up-to-date log ends at the greater position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Entry {
    /// The first entry of a term.
    Term(u64),
    Configuration(Configuration),
    Chunk(Chunk),
}

impl Entry {
    /// The operations that must be applied and saved before this entry.
    pub(crate) fn dependencies(&self) -> &[(Origin, u64)] {
        match self {
            Self::Chunk(Chunk { end: Some(end), .. }) => &end.dependencies,
            Self::Chunk(_) | Self::Term(_) | Self::Configuration(_) => &[],
        }
    }
}

/// A part of the encoded operations of a round. They are applied once the last part is committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub(crate) bytes: Bytes,
    /// Present in the last part.
    pub(crate) end: Option<RoundEnd>,
}

/// Describes the operations of a round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RoundEnd {
    /// The sequence numbers of the first and the last, in the stream of the term's origin.
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The operations of other origins that they need.
    pub(crate) dependencies: Vec<(Origin, u64)>,
}

/// What replaces the start of the log. The data itself is in the replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) position: Position,
    pub(crate) configuration: Configuration,
    /// The last operation in the replaced entries.
    pub(crate) last_op: Option<Dot>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LogRecord {
    /// The first record of a file.
    Start {
        id: VoterId,
        known: Box<KnownVoters>,
        promised: Generation,
        snapshot: Box<Snapshot>,
    },
    Vote {
        term: u64,
        voted_for: Option<VoterId>,
    },
    /// Replaces all entries after `previous`.
    Entries {
        previous: Position,
        entries: Vec<Entry>,
    },
}

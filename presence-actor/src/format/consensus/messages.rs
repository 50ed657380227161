//! The messages of consensus.

use std::net::IpAddr;

use headcount_cluster::Origin;
use serde::{Deserialize, Serialize};

use super::{Entry, Generation, KnownVoters, LogRecord, Position, Snapshot, VoterId};
use crate::types::limits::MAX_SEQUENCE;

/// What a node reports to all its peers whenever it changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) id: VoterId,
    pub(crate) role: Role,
    pub(crate) availability: Availability,
    pub(crate) has_disk: bool,
    pub(crate) location: Location,
    /// A hash of its `voters` setting.
    pub(crate) voters_setting: u64,
    pub(crate) known: KnownVoters,
    /// It votes in no earlier generation than this.
    pub(crate) promised: Generation,
    /// What it had applied when it left a generation, until the next leader has that too.
    pub(crate) handed_over: Vec<(Origin, u64)>,
    /// The members that it knows to have exited. Empty while it has a leader.
    pub(crate) exited: Vec<Origin>,
}

/// The failure domains of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Location {
    /// A hash of its `zone` setting.
    pub(crate) zone: u64,
    pub(crate) machine: IpAddr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    Leader,
    /// It has a link to the leader.
    Follower,
    /// It has no leader, and would vote for a log that ends at `last` or later. This is Raft's
    /// pre-vote.
    Leaderless {
        last: Position,
        /// The latest term that it has seen or voted in.
        term: u64,
        /// Whether this process was the leader of that term.
        has_led: bool,
        /// Whether it is collecting promises for the generation `promised`.
        is_proposing: bool,
        /// Whether it wants to proceed without the absent nodes.
        may_proceed: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Availability {
    /// It has not loaded the cluster's data yet.
    Starting,
    Available,
    Leaving,
    /// Its disk has not saved the log for some seconds, so it cannot acknowledge anything.
    Stalled,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RaftMessage {
    RequestVote {
        term: u64,
        last: Position,
    },
    Vote {
        term: u64,
        is_granted: bool,
    },
    Append(Append),
    /// The reply to the `Append` with this number.
    Appended {
        term: u64,
        number: u64,
        last: Position,
    },
}

/// Raft's `AppendEntries`, or with a snapshot its `InstallSnapshot`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) term: u64,
    /// `None` if it only announces `commit`, and needs no reply.
    pub(crate) number: Option<u64>,
    pub(crate) previous: Position,
    pub(crate) entries: Vec<Entry>,
    pub(crate) commit: u64,
    /// The last index that the receiver has acknowledged.
    pub(crate) matched: u64,
    pub(crate) snapshot: Option<Box<Snapshot>>,
    /// What the receiver must have applied and saved before it accepts the entries or the snapshot.
    pub(crate) dependencies: Vec<(Origin, u64)>,
}

impl Append {
    /// Removes the first entries, and returns them as an `Append` that needs no reply.
    pub(crate) fn take_prefix(&mut self, count: usize) -> Self {
        let entries: Vec<Entry> = self.entries.drain(..count).collect();
        let previous = self.previous;
        for entry in &entries {
            self.previous.index += 1;
            if let Entry::Term(term) = entry {
                self.previous.term = *term;
            }
        }
        let dependencies = entries.iter().flat_map(Entry::dependencies);
        Self {
            number: None,
            previous,
            dependencies: dependencies.copied().collect(),
            entries,
            snapshot: None,
            ..*self
        }
    }
}

impl Status {
    pub(crate) fn is_valid(&self) -> bool {
        let KnownVoters {
            generation,
            term,
            index,
            ..
        } = self.known;
        let numbers = [generation.number, term, index, self.promised.number];
        let sequences = self.handed_over.iter().map(|(_, seq)| *seq);
        sequences.chain(numbers).all(|it| it <= MAX_SEQUENCE)
    }
}

impl RaftMessage {
    /// Whether a correct node could have sent it. The Raft library panics on some others.
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::RequestVote { term, last } | Self::Appended { term, last, .. } => {
                *term <= MAX_SEQUENCE && last.is_valid_in(*term)
            }
            Self::Vote { term, .. } => *term <= MAX_SEQUENCE,
            Self::Append(append) => append.is_valid(),
        }
    }
}

impl Append {
    fn is_valid(&self) -> bool {
        let is_snapshot_valid = self.snapshot.as_ref().is_none_or(|snapshot| {
            snapshot.position == self.previous
                && self.entries.is_empty()
                && snapshot.configuration.is_valid()
        });
        self.term <= MAX_SEQUENCE
            && is_snapshot_valid
            && are_valid_entries(self.previous, &self.entries, self.term)
            && (self.dependencies.iter()).all(|(_, seq)| *seq <= MAX_SEQUENCE)
    }
}

impl LogRecord {
    /// Whether a correct node could have written it. The rules are those of messages.
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::Start {
                known,
                promised,
                snapshot,
                ..
            } => {
                let numbers = [
                    known.generation.number,
                    known.term,
                    known.index,
                    promised.number,
                ];
                numbers.iter().all(|it| *it <= MAX_SEQUENCE)
                    && snapshot.position.is_valid_in(MAX_SEQUENCE)
            }
            Self::Vote { term, .. } => *term <= MAX_SEQUENCE,
            Self::Entries { previous, entries } => {
                are_valid_entries(*previous, entries, MAX_SEQUENCE)
            }
        }
    }
}

impl Position {
    fn is_valid_in(self, term: u64) -> bool {
        self.term <= term && self.index <= MAX_SEQUENCE
    }
}

/// Whether entries can follow `previous` in the log of a node in `current_term`.
fn are_valid_entries(previous: Position, entries: &[Entry], current_term: u64) -> bool {
    let mut last_term = previous.term;
    previous.is_valid_in(current_term)
        && entries.iter().all(|entry| match entry {
            Entry::Term(term) => {
                std::mem::replace(&mut last_term, *term) < *term && *term <= current_term
            }
            Entry::Configuration(configuration) => configuration.is_valid(),
            Entry::Chunk(chunk) => (chunk.end.as_ref()).is_none_or(|end| {
                0 < end.first && end.first <= end.last && end.last <= MAX_SEQUENCE
            }),
        })
}

//! Determines whether the nodes that are running at the end have a write.
//!
//! The evidence is the version vectors and, for dead origins that were dropped from them, the
//! records of forgotten origins. If no surviving node ever knew of the author, the write was lost
//! with the nodes that had it. Entries from an unfinished snapshot may then remain, but the history
//! cannot show which.

use headcount_cluster::Origin;

use crate::verification::history::{History, NodeSample};

/// What became of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Survival {
    /// All surviving nodes have it.
    Survived,
    /// No surviving node has it.
    Lost,
    /// The history is inconclusive.
    Unknown,
}

/// The fate of an origin's writes with these sequence numbers.
pub(super) fn survival(history: &History, author: Origin, (first, last): (u64, u64)) -> Survival {
    let Some(end) = history.samples.last() else {
        return Survival::Unknown;
    };
    let known: Vec<u64> = end
        .running()
        .filter_map(|(_, observed)| observed.applied_seq(author))
        .collect();
    match (known.iter().min(), known.iter().max()) {
        (Some(lowest), _) if *lowest >= last => Survival::Survived,
        (_, Some(highest)) if *highest < first => Survival::Lost,
        _ => Survival::Unknown,
    }
}

impl NodeSample {
    /// The last sequence number that the node has applied from an origin, even a forgotten one.
    pub(crate) fn applied_seq(&self, origin: Origin) -> Option<u64> {
        self.vector
            .get(&origin)
            .or_else(|| self.forgotten.get(&origin))
            .copied()
    }
}

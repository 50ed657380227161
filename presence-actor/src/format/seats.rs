//! The messages about seats. They are sent on links, and never stored.

use std::collections::BTreeSet;

use headcount_cluster::Origin;
use serde::{Deserialize, Serialize};

use super::consensus::Generation;
use super::wire::WireVector;
use crate::collections::blob::Blob;
use crate::types::limits::MAX_SEQUENCE;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SeatMessage {
    /// The sender has had a seat. On a new link, it precedes `Hello`.
    InUse,
    /// Each `Report` begins a new conversation, and messages of earlier ones are ignored.
    ToLeader {
        conversation: u64,
        /// The third nodes' writes that must be applied before its report or its requests.
        observed: WireVector,
        body: ToLeader,
    },
    ToCaller {
        conversation: u64,
        body: ToCaller,
    },
    /// The leader has marked the receiver Up, and needs a new `Report`.
    ReportRequest,
    /// The sender has marked the receiver Up, and hides its entries until the reply.
    ReturnQuery {
        number: u64,
    },
    /// The leader counts the sender's seats, and the lost ones end by its operation `seq`.
    ReturnReply {
        number: u64,
        seq: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ToLeader {
    Report(Report),
    Requests {
        settlement: Settlement,
        /// The requests for which the sender will write no session, whatever their answers.
        cancelled: Vec<u64>,
        requests: Vec<(u64, SeatRequest)>,
    },
    /// All claims are answered, and the lost seats end by the sender's operation `seq`.
    Checked {
        seq: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ToCaller {
    /// The receiver must claim its seats again.
    Check,
    /// The leader counts the receiver's seats, and takes its requests.
    Counted(CountedNodes),
    Answers {
        /// `None` if they have not changed since the last message.
        counted: Option<CountedNodes>,
        /// Each request's number, and whether it is granted.
        answers: Vec<(u64, bool)>,
    },
}

/// What a node tells each new leader, and the same one after each new link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The origin of the leader's term.
    pub(crate) term: Origin,
    /// It covers all earlier requests.
    pub(crate) settlement: Settlement,
    pub(crate) holdings: Holdings,
    /// The latest that the sender has received.
    pub(crate) counted: Option<CountedNodes>,
}

/// Which seats a node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Holdings {
    None,
    /// A leader has granted each of them.
    Confirmed,
    /// Some were taken without a leader.
    Unconfirmed,
}

/// States that the sender's operations up to `seq` have every session that it will ever write for
/// its requests up to the number `through`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settlement {
    pub(crate) through: u64,
    pub(crate) seq: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SeatRequest {
    pub(crate) topic: Blob,
    pub(crate) player: Blob,
    pub(crate) kind: RequestKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RequestKind {
    /// A call of `try_track`.
    New { limit: usize },
    /// A seat that the sender has. It is confirmed if a leader has granted it.
    Claim { limit: usize, is_confirmed: bool },
    /// A session of `track` in a room in which the sender claims seats. It is always granted.
    Exempt,
}

/// The nodes whose seats a leader has counted without interruption since it granted or checked them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CountedNodes {
    pub(crate) version: CountVersion,
    pub(crate) nodes: BTreeSet<Origin>,
}

/// Orders the [`CountedNodes`] of all leaders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CountVersion {
    pub(crate) term: (Generation, u64),
    pub(crate) number: u64,
}

impl SeatMessage {
    /// Whether a correct node could have sent it.
    pub(crate) fn is_valid(&self) -> bool {
        let Self::ToLeader { observed, body, .. } = self else {
            return true;
        };
        let counted = match body {
            ToLeader::Report(report) => report.counted.as_ref(),
            ToLeader::Requests { .. } | ToLeader::Checked { .. } => None,
        };
        let sequences = observed.iter().map(|(_, seq)| *seq);
        (sequences.chain(counted.map(|it| it.version.number))).all(|it| it <= MAX_SEQUENCE)
    }
}

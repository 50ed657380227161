//! Why a client's request has no reply.

use std::time::Duration;

/// Why a node has not done what a client asked for. [`may_have_been_carried_out`](Self::may_have_been_carried_out) says
/// whether it is safe to ask again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No node takes this client.
    #[error("no node takes this client; tried: {}{}", tried.len(), lines(tried))]
    NoNode {
        /// Each address, and what went wrong there, in words.
        tried: Vec<(String, String)>,
    },
    /// The request was not sent before its deadline, because no node was there or the node did not keep up.
    #[error("it was not sent within {within:?}{}", lines(tried))]
    NotSent {
        /// How long it waited.
        within: Duration,
        /// The addresses that failed when a node was last looked for, and what went wrong there.
        tried: Vec<(String, String)>,
    },
    /// The request is larger than a node takes.
    #[error("it has {bytes} bytes, and {node} takes at most {limit} (max_frame_bytes)")]
    TooLarge {
        /// The node.
        node: String,
        /// The size of the request.
        bytes: usize,
        /// The node's cap.
        limit: usize,
    },
    /// The node refused, and did nothing.
    #[error("{node} refused: {reason}")]
    Refused {
        /// The node.
        node: String,
        /// Its words.
        reason: String,
    },
    /// The node cannot say that everything was done.
    #[error("{node} cannot confirm that all of it was carried out: {reason}")]
    Unconfirmed {
        /// The node.
        node: String,
        /// Its words.
        reason: String,
    },
    /// The connection was lost before the reply came.
    #[error(
        "the connection to {node} was lost before its reply came, so it may have been carried out or not: {reason}"
    )]
    Lost {
        /// The node.
        node: String,
        /// What happened to the connection.
        reason: String,
    },
    /// The connection has ended, and this client makes no other. The request was not sent.
    #[error("the connection to {node} has ended: {reason}")]
    Ended {
        /// The node.
        node: String,
        /// What happened to the connection.
        reason: String,
    },
    /// No reply came before the deadline.
    #[error("no reply came within {within:?}; it may have been carried out, or may be yet")]
    DeadlineOver {
        /// How long the reply was waited for.
        within: Duration,
    },
    /// The node's reply cannot be read.
    #[error("the reply could not be understood, so the node is probably of another version: {reason}")]
    NotUnderstood {
        /// What is wrong with it.
        reason: String,
    },
    /// The tokio runtime on which the client was connected has ended.
    #[error("the tokio runtime on which this client was connected has ended; connect again")]
    Closed,
}

impl ClientError {
    /// Whether a node may have done it, or a part of it, or may do it yet. When not, it can be asked for again without
    /// being done twice.
    pub fn may_have_been_carried_out(&self) -> bool {
        match self {
            Self::NoNode { .. }
            | Self::NotSent { .. }
            | Self::TooLarge { .. }
            | Self::Refused { .. }
            | Self::Ended { .. } => false,
            Self::Unconfirmed { .. }
            | Self::Lost { .. }
            | Self::DeadlineOver { .. }
            | Self::NotUnderstood { .. }
            | Self::Closed => true,
        }
    }
}

/// What went wrong, each address on a line of its own.
fn lines(tried: &[(String, String)]) -> String {
    tried.iter().flat_map(|(node, reason)| ["\n  ", node, ": ", reason]).collect()
}

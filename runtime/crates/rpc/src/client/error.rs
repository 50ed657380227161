//! Errors of client requests.

use std::time::Duration;

/// The reason why a client's request failed. Use
/// [`may_have_been_executed`](Self::may_have_been_executed) to decide whether it is safe to retry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No node accepted the connection.
    #[error("no node accepted the connection; tried: {}{}", tried.len(), format_failures(tried))]
    NoNode {
        /// Each address that was tried, with its error message.
        tried: Vec<(String, String)>,
    },
    /// The request timed out before it was sent, because no node was connected or the node was
    /// overloaded.
    #[error("the request was not sent within {within:?}{}", format_failures(tried))]
    NotSent {
        /// The timeout.
        within: Duration,
        /// The addresses that failed during the last connection attempt, each with its error
        /// message.
        tried: Vec<(String, String)>,
    },
    /// The request exceeds the node's `max_frame_bytes`.
    #[error("the request has {bytes} bytes, and {node} accepts at most {limit} (max_frame_bytes)")]
    TooLarge {
        /// The node.
        node: String,
        /// The request's size, in bytes.
        bytes: usize,
        /// The node's limit, in bytes.
        limit: usize,
    },
    /// The node rejected the request without executing it.
    #[error("{node} refused: {reason}")]
    Refused {
        /// The node.
        node: String,
        /// The node's error message.
        reason: String,
    },
    /// The node cannot confirm that the request was executed completely.
    #[error("{node} cannot confirm that the request was executed completely: {reason}")]
    Unconfirmed {
        /// The node.
        node: String,
        /// The node's error message.
        reason: String,
    },
    /// The connection was lost before the reply came.
    #[error(
        "the connection to {node} was lost before it replied, so the request may or may not have \
         been executed: {reason}"
    )]
    Lost {
        /// The node.
        node: String,
        /// What happened to the connection.
        reason: String,
    },
    /// The connection has ended and this client does not reconnect. The request was not sent.
    #[error("the connection to {node} has ended: {reason}")]
    Ended {
        /// The node.
        node: String,
        /// What happened to the connection.
        reason: String,
    },
    /// The request timed out while waiting for the reply.
    #[error("no reply within {within:?}; the request may have been executed, or may still be")]
    #[doc(alias = "Timeout")]
    DeadlineOver {
        /// The timeout.
        within: Duration,
    },
    /// The node's reply could not be decoded.
    #[error(
        "the reply could not be decoded, so the node probably runs a different version: {reason}"
    )]
    NotUnderstood {
        /// The decoding error.
        reason: String,
    },
    /// The tokio runtime on which the client was connected has shut down.
    #[error("the tokio runtime on which this client was connected has shut down; connect again")]
    Closed,
}

impl ClientError {
    /// Whether a node may have executed all or part of the request, or may still do so. If false, a
    /// retry cannot execute it twice.
    pub fn may_have_been_executed(&self) -> bool {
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

/// Formats the failures with one address on each line.
fn format_failures(tried: &[(String, String)]) -> String {
    tried
        .iter()
        .flat_map(|(node, reason)| ["\n  ", node, ": ", reason])
        .collect()
}

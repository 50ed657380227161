//! Errors of sending and serving requests.

use std::time::Duration;

use headcount_cluster::NodeId;

/// The reason why a request failed. Use [`may_have_been_executed`](Self::may_have_been_executed) to
/// decide whether it is safe to retry.
///
/// | error | did the handler run? | what to do |
/// |---|---|---|
/// | `UnknownNode`, `NotServed` | no | Check the name. The node may have just started or stopped. |
/// | `Unreachable`, `Congested`, `Busy`, `TooManyOpen` | no | Retry later, or call another node. |
/// | `TooLarge` | no | Send less, or raise `max_message_bytes`. |
/// | `Unencodable`, `NotUnderstood` | no | Use the same supported type on both sides. |
/// | `Closed` | no | This node has left the cluster. |
/// | `DeadlineOver`, `Lost` | possibly | Retry only if the request is idempotent. |
/// | `HandlerFailed` | possibly | Look for the cause in the other node's log. |
/// | `ReplyTooLarge`, `ReplyNotUnderstood` | yes | Correct the reply's size or type. |
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// No node has this name.
    #[error("no node named {node:?} is in the cluster; check the list of members")]
    UnknownNode {
        /// The name.
        node: String,
    },
    /// The node does not serve this name.
    #[error("{node} does not serve {name:?}")]
    NotServed {
        /// The node.
        node: NodeId,
        /// The request name.
        name: String,
    },
    /// There is no link to the node.
    #[error("there is no link to {node} at the moment; try again later, or ask another node")]
    Unreachable {
        /// The node.
        node: NodeId,
    },
    /// The send queue of the link to the node is full (`peer_queue_bytes`).
    #[error(
        "{node} cannot keep up, and its send queue is full (peer_queue_bytes); try again later"
    )]
    Congested {
        /// The node.
        node: NodeId,
    },
    /// The request exceeds `max_message_bytes`.
    #[error("the request has {bytes} bytes, over the limit of {limit} (max_message_bytes)")]
    TooLarge {
        /// The request's size, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// This node has reached its limit of pending requests (`max_open_requests`).
    #[error(
        "this node has reached its limit of {limit} open requests (max_open_requests); wait for \
         some to complete"
    )]
    TooManyOpen {
        /// The limit.
        limit: usize,
    },
    /// The node has reached its limit of concurrent requests for this name
    /// (`max_handled_requests`).
    #[error(
        "{node} has reached its limit of {limit} concurrent requests for {name:?} \
         (max_handled_requests); try again later"
    )]
    Busy {
        /// The node.
        node: NodeId,
        /// The request name.
        name: String,
        /// That node's limit.
        limit: usize,
    },
    /// The value could not be encoded.
    #[error("the request cannot be sent: {reason}")]
    Unencodable {
        /// The encoding error.
        reason: String,
    },
    /// The node could not decode the value, because it expects a different type.
    #[error(
        "{node} could not decode the request, so the caller and the handler use different types: \
         {reason}"
    )]
    NotUnderstood {
        /// The node.
        node: NodeId,
        /// The decoding error.
        reason: String,
    },
    /// This node has left or stopped.
    #[error(
        "this node has left the cluster, or has stopped because its last clone was dropped; keep \
         the node while you use its handles, or start a new node to continue"
    )]
    Closed,
    /// The request timed out.
    #[error("{node} did not reply within {within:?}; it may still execute the request")]
    #[doc(alias = "Timeout")]
    DeadlineOver {
        /// The node.
        node: NodeId,
        /// The timeout.
        within: Duration,
    },
    /// The node crashed, left or became unreachable before it replied, or this node has left.
    #[error(
        "{node} crashed, left or became unreachable before it replied, or this node has left; the \
         request may have been executed"
    )]
    Lost {
        /// The node.
        node: NodeId,
    },
    /// The handler panicked, threw an exception or was stopped before it replied.
    #[error("the handler on {node} failed or was stopped; see the log of {node}")]
    HandlerFailed {
        /// The node.
        node: NodeId,
    },
    /// The reply exceeds the replying node's size limit.
    #[error(
        "the reply from {node} has {bytes} bytes, over its limit of {limit} (max_message_bytes)"
    )]
    ReplyTooLarge {
        /// The node.
        node: NodeId,
        /// The reply's size, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// The reply could not be encoded, or does not have the expected type.
    #[error(
        "the reply from {node} could not be encoded there or decoded here, so the caller and the \
         handler use different types: {reason}"
    )]
    ReplyNotUnderstood {
        /// The node.
        node: NodeId,
        /// The encoding or decoding error.
        reason: String,
    },
    /// The request, with its header, is too large for the link to that node.
    #[error(
        "the link to {node} carries at most {limit} bytes in one message, and the request has \
         {bytes}; send less"
    )]
    TooLargeForNode {
        /// The node.
        node: NodeId,
        /// The request's size, in bytes.
        bytes: usize,
        /// The node's limit, in bytes.
        limit: usize,
    },
}

impl RequestError {
    /// Whether a handler may have run, or may still run. If false, a retry cannot execute the
    /// request twice.
    pub fn may_have_been_executed(&self) -> bool {
        match self {
            Self::UnknownNode { .. }
            | Self::NotServed { .. }
            | Self::Unreachable { .. }
            | Self::Congested { .. }
            | Self::TooLarge { .. }
            | Self::TooLargeForNode { .. }
            | Self::TooManyOpen { .. }
            | Self::Busy { .. }
            | Self::Unencodable { .. }
            | Self::NotUnderstood { .. }
            | Self::Closed => false,
            Self::DeadlineOver { .. }
            | Self::Lost { .. }
            | Self::HandlerFailed { .. }
            | Self::ReplyTooLarge { .. }
            | Self::ReplyNotUnderstood { .. } => true,
        }
    }
}

/// The reason why a handler could not be registered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// This node already serves the name. A node can have only one handler for each name.
    #[error("this node already serves {name:?}; drop its `Serving` first")]
    AlreadyServed {
        /// The name.
        name: String,
    },
    /// The name is too long.
    #[error(
        "the name has {bytes} bytes, over the limit of {limit} (max_topic_bytes minus the prefix \
         of request names)"
    )]
    NameTooLong {
        /// The name's length, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// This node has left or stopped.
    #[error(
        "this node has left the cluster, or has stopped because its last clone was dropped; keep \
         the node while you use its handles, or start a new node to continue"
    )]
    Closed,
}

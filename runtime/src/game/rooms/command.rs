//! Wire format of the commands that nodes send each other about a namespace's sockets, and of their results.
//!
//! A message is an encoded command, followed for packets by the payload, which is neither copied nor inspected.
//! Variants are encoded by position: append, never reorder.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::rpc::{Replies, RequestError, envelope};

/// A filter that selects sockets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Choice {
    /// Selects the sockets in any of these rooms, or all sockets if `None`.
    pub(crate) to: Option<Vec<String>>,
    /// Excludes the sockets in any of these rooms.
    pub(crate) except: Vec<String>,
}

/// A command that the receiving node executes on its selected sockets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// Deliver the packet that follows.
    Packet { choice: Choice, from: Option<String>, volatile: bool },
    /// Deliver the packet that follows, and forward each socket's reply tagged with `round`.
    Ask { choice: Choice, from: Option<String>, round: u64 },
    /// Add the sockets to rooms.
    Join { choice: Choice, rooms: Vec<String> },
    /// Remove the sockets from rooms.
    Leave { choice: Choice, rooms: Vec<String> },
    /// Disconnect the sockets.
    Disconnect { choice: Choice },
}

/// The combined result of a command on one or more nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Done {
    /// The number of sockets for which the command succeeded.
    pub(crate) sockets: u64,
    /// Descriptions of the failures.
    pub(crate) failures: Vec<String>,
    /// Whether a node that reported no result may have executed the command, or may still do so.
    #[serde(skip)]
    pub(crate) is_unsure: bool,
}

impl Done {
    /// Adds the results from other nodes.
    pub(crate) async fn and(mut self, mut replies: Replies<Bytes>) -> Self {
        while let Some((_, reply)) = replies.recv().await {
            match reply.map(|reply| envelope::open::<Self>(&reply)) {
                Ok(Ok((Self { sockets, failures, .. }, _))) => {
                    self.sockets += sockets;
                    self.failures.extend(failures);
                }
                // The node has just closed the namespace, so it has no selected sockets.
                Err(RequestError::NotServed { .. }) => {}
                Ok(Err(error)) => self.fail(&error, true),
                Err(error) => self.fail(&error, error.may_have_been_executed()),
            }
        }
        self
    }

    fn fail(&mut self, error: &impl ToString, may_be_done: bool) {
        self.failures.push(error.to_string());
        self.is_unsure |= may_be_done;
    }
}

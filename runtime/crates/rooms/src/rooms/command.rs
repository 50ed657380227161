//! Wire format of the commands that nodes send each other about a namespace's sockets, and of their
//! results.
//!
//! A message is an encoded command, followed for packets by the payload, which is neither copied
//! nor inspected. A join, leave or disconnect is followed by its [stamp](super::operation_order),
//! except on Redis, where nodes have no common clock. Variants are encoded by position: append, never
//! reorder.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use headcount_cluster::WallMs;
use headcount_presence::pubsub::Delivery;
use serde::{Deserialize, Serialize};

use super::command_replies::CommandReplies;
use super::operation_order::Move;
use super::routing::CommandKind;
use headcount_rpc::{RequestError, envelope};

/// A filter that selects sockets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SocketFilter {
    /// Selects the sockets in any of these rooms, or all sockets if `None`.
    pub(crate) to: Option<Vec<String>>,
    /// Excludes the sockets in any of these rooms.
    pub(crate) except: Vec<String>,
}

impl SocketFilter {
    /// What a leave with this filter does to a room.
    pub(crate) fn leave(&self, room: &str) -> Move {
        let to = self.to.as_deref().unwrap_or_default();
        Move::leave(room, to, !self.except.is_empty())
    }
}

/// A command that the receiving node executes on its selected sockets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RoomCommand {
    /// Deliver the packet that follows.
    Packet {
        filter: SocketFilter,
        from: Option<String>,
        volatile: bool,
    },
    /// Deliver the packet that follows, and forward each socket's reply tagged with `round`.
    Ask {
        filter: SocketFilter,
        from: Option<String>,
        round: u64,
    },
    /// Add the sockets to rooms.
    Join {
        filter: SocketFilter,
        rooms: Vec<String>,
    },
    /// Remove the sockets from rooms.
    Leave {
        filter: SocketFilter,
        rooms: Vec<String>,
    },
    /// Disconnect the sockets.
    Disconnect { filter: SocketFilter },
}

impl RoomCommand {
    pub(crate) fn filter(&self) -> &SocketFilter {
        let (Self::Packet { filter, .. }
        | Self::Ask { filter, .. }
        | Self::Join { filter, .. }
        | Self::Leave { filter, .. }
        | Self::Disconnect { filter }) = self;
        filter
    }

    pub(super) fn kind(&self) -> CommandKind {
        match self {
            Self::Packet { .. } => CommandKind::Packet,
            Self::Leave { filter, rooms }
                if rooms.iter().any(|room| filter.leave(room) == Move::Clear) =>
            {
                CommandKind::ClearRoom
            }
            Self::Ask { .. } | Self::Join { .. } | Self::Leave { .. } | Self::Disconnect { .. } => {
                CommandKind::Request
            }
        }
    }

    /// The rooms to which it adds sockets.
    pub(super) fn joined_rooms(&self) -> &[String] {
        match self {
            Self::Join { rooms, .. } => rooms,
            Self::Packet { .. }
            | Self::Ask { .. }
            | Self::Leave { .. }
            | Self::Disconnect { .. } => &[],
        }
    }

    /// A volatile packet is of no use after an outage.
    pub(super) fn delivery(&self) -> Delivery {
        if matches!(self, Self::Packet { volatile: true, .. }) {
            Delivery::Transient
        } else {
            Delivery::Resumable
        }
    }
}

/// Encodes what follows a join, leave or disconnect.
pub(super) fn encode_stamp(stamp: Option<WallMs>) -> Bytes {
    stamp.map_or_else(Bytes::new, |stamp| envelope::encode(&stamp).into())
}

pub(crate) fn decode_stamp(tail: &Bytes) -> Option<WallMs> {
    envelope::decode(tail).ok().map(|(stamp, _)| stamp)
}

/// The combined result of a command on one or more nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct CommandResult {
    /// The number of sockets for which the command succeeded.
    pub(crate) sockets: u64,
    /// Descriptions of the failures.
    pub(crate) failures: Vec<String>,
    /// Whether a node that reported no result may have executed the command, or may still do so.
    #[serde(skip)]
    pub(crate) is_uncertain: bool,
    /// The sockets of this node that have joined a room.
    #[serde(skip)]
    pub(crate) joined: Vec<Arc<str>>,
}

impl CommandResult {
    /// Adds the results from other nodes.
    pub(crate) async fn merge_replies(mut self, mut replies: CommandReplies) -> Self {
        while let Some(reply) = replies.next().await {
            match reply.map(|reply| envelope::decode::<Self>(&reply)) {
                Ok(Ok((
                    Self {
                        sockets, failures, ..
                    },
                    _,
                ))) => {
                    self.sockets += sockets;
                    self.failures.extend(failures);
                }
                // The node has just closed the namespace, so it has no selected sockets.
                Err(RequestError::NotServed { .. }) => {}
                Ok(Err(error)) => self.record_failure(&error, true),
                Err(error) => self.record_failure(&error, error.may_have_been_executed()),
            }
        }
        self
    }

    pub(super) fn record_failure(&mut self, error: &impl ToString, may_have_executed: bool) {
        self.failures.push(error.to_string());
        self.is_uncertain |= may_have_executed;
    }
}

//! Wire format of the commands between Socket.IO servers.
//!
//! Unlike the commands of [`rooms`](crate::rooms), these carry `socketioxide` packets and
//! options.

use headcount_cluster::WallMs;
use headcount_cluster::primitives::codec::{self, CodecError};
use headcount_presence::Limits;
use serde::{Deserialize, Serialize};
use socketioxide_core::adapter::{BroadcastOptions, Room};
use socketioxide_core::packet::Packet;

use headcount_rpc::RequestError;

/// Variants are encoded by position: append, never reorder.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AdapterCommand {
    Broadcast(BroadcastOptions, Packet),
    /// A broadcast with acknowledgements. They are forwarded to the sender's round, and the
    /// response marks their end.
    BroadcastWithAck {
        options: BroadcastOptions,
        packet: Packet,
        round: u64,
        timeout_ms: Option<u64>,
    },
    Join(BroadcastOptions, Vec<Room>),
    Leave(BroadcastOptions, Vec<Room>),
    Disconnect(BroadcastOptions),
    Rooms(BroadcastOptions),
    Sockets(BroadcastOptions),
    /// An operation with its [stamp](crate::rooms::operation_order). It replaces `Join`, `Leave` and
    /// `Disconnect` for servers from 0.1.7 on.
    Stamped(BroadcastOptions, Operation, WallMs),
}

/// A change to the selected sockets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Operation {
    Join(Vec<Room>),
    Leave(Vec<Room>),
    Disconnect,
}

impl AdapterCommand {
    pub(super) fn operation(
        options: BroadcastOptions,
        operation: Operation,
        stamp: Option<WallMs>,
    ) -> Self {
        match (operation, stamp) {
            (operation, Some(stamp)) => Self::Stamped(options, operation, stamp),
            (Operation::Join(rooms), None) => Self::Join(options, rooms),
            (Operation::Leave(rooms), None) => Self::Leave(options, rooms),
            (Operation::Disconnect, None) => Self::Disconnect(options),
        }
    }
}

/// Encodes a value for another server and enforces `max_message_bytes`.
pub(super) fn encode(value: &impl Serialize, limits: &Limits) -> Result<Vec<u8>, RequestError> {
    let unencodable = |error: CodecError| RequestError::Unencodable {
        reason: error.to_string(),
    };
    let value = codec::encode_user(value).map_err(unencodable)?;
    let (bytes, limit) = (value.len(), limits.max_message_bytes);
    if bytes > limit {
        Err(RequestError::TooLarge { bytes, limit })
    } else {
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wire_numbers_are_stable() {
        let all = BroadcastOptions::default;
        let packet = || Packet::disconnect("/");
        let cases = [
            (AdapterCommand::Broadcast(all(), packet()), 0),
            (
                AdapterCommand::BroadcastWithAck {
                    options: all(),
                    packet: packet(),
                    round: 1,
                    timeout_ms: None,
                },
                1,
            ),
            (AdapterCommand::Join(all(), vec!["red".into()]), 2),
            (AdapterCommand::Leave(all(), vec!["red".into()]), 3),
            (AdapterCommand::Disconnect(all()), 4),
            (AdapterCommand::Rooms(all()), 5),
            (AdapterCommand::Sockets(all()), 6),
            (
                AdapterCommand::Stamped(all(), Operation::Disconnect, WallMs(1)),
                7,
            ),
        ];
        for (command, number) in cases {
            let encoded = codec::encode_user(&command).expect("the command encodes");
            assert_eq!(encoded[1..5], u32::to_le_bytes(number), "{command:?}");
            let decoded: AdapterCommand =
                codec::decode_user(&encoded).expect("the command decodes");
            assert_eq!(format!("{decoded:?}"), format!("{command:?}"));
        }
    }
}

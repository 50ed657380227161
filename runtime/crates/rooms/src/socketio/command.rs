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
    /// An operation with its [stamp](crate::rooms::operation_order), which is the sender's
    /// `Dispatcher::cluster_time`.
    Operate(BroadcastOptions, Operation, Option<WallMs>),
    Rooms(BroadcastOptions),
    Sockets(BroadcastOptions),
}

/// A change to the selected sockets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Operation {
    Join(Vec<Room>),
    Leave(Vec<Room>),
    Disconnect,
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
            (
                AdapterCommand::Operate(
                    all(),
                    Operation::Join(vec!["red".into()]),
                    Some(WallMs(1)),
                ),
                2,
            ),
            (AdapterCommand::Rooms(all()), 3),
            (AdapterCommand::Sockets(all()), 4),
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

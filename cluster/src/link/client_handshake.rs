//! The client handshake.
//!
//! A client is a process that is not a member: it does not gossip, has no replica and is never
//! dialed. Clients use their own protocol versions, from 101 to 200, in which the body of the first
//! message begins with the dialer's role. A node that supports none of a client's versions replies
//! with only its own range. The layer above defines everything that follows the handshake.

use serde::{Deserialize, Serialize};

use super::handshake::{HandshakeError, Versions, encode_as};
use crate::primitives::codec;
use crate::primitives::id::NodeId;

/// The client protocol versions that this build supports, as a node and as a client.
pub const VERSIONS: Versions = Versions { min: 102, max: 102 };

/// The versions that are reserved for clients.
const RESERVED_VERSIONS: Versions = Versions { min: 101, max: 200 };

/// Whether a dialer with these versions is a client, of any release.
pub fn is_client(versions: Versions) -> bool {
    RESERVED_VERSIONS.common(versions).is_some()
}

/// The dialer's role. Variants are encoded by position: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// A client.
    Client {
        /// The name of the cluster that it expects.
        cluster: String,
    },
    /// A console that was refused with [`ClientRefusal::Unready`] and reconnects to find out why.
    Operator {
        /// The name of the cluster that it expects.
        cluster: String,
    },
}

/// What a node replies to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientHelloReply {
    /// The client is accepted, and frames may follow.
    Accepted {
        /// The node.
        node: NodeId,
        /// The largest frame that either side may send, in bytes: class byte and payload.
        max_frame_bytes: usize,
    },
    /// The client is refused, and the node closes the connection.
    Refused(ClientRefusal),
}

/// Why a client was refused. The `Display` text is for the client's user, and refers to the node as
/// "it".
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ClientRefusal {
    /// The node belongs to another cluster.
    #[error(
        "it belongs to the cluster {theirs:?}, and not to {ours:?}; check the address and the \
         cluster's name"
    )]
    OtherCluster {
        /// The node's cluster.
        theirs: String,
        /// The cluster that the client expects.
        ours: String,
    },
    /// The node has reached its client limit.
    #[error("it has reached its limit of {limit} clients; try another node")]
    TooMany {
        /// The limit.
        limit: usize,
    },
    /// The node is starting or leaving, and cannot serve clients.
    #[error("it is starting or leaving, and is not accepting clients at the moment")]
    Unready,
    /// The client has no cluster key.
    #[error(
        "it requires the cluster key, and this client has none; give the client the same `keys` \
         as the nodes"
    )]
    NeedsKey,
}

/// Encodes a handshake message of either side.
pub fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    encode_as(VERSIONS, message)
}

/// Reads the body of a client's first message.
///
/// # Errors
/// [`HandshakeError::Malformed`].
pub fn decode_role(body: &[u8]) -> Result<Role, HandshakeError> {
    codec::decode(body).map_err(|error| HandshakeError::Malformed(error.to_string()))
}

/// Reads the body of a node's reply.
///
/// # Errors
/// [`HandshakeError::Malformed`].
pub fn decode_reply(body: &[u8]) -> Result<ClientHelloReply, HandshakeError> {
    codec::decode(body).map_err(|error| HandshakeError::Malformed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::handshake::{PREFIX_BYTES, decode_prefix};

    #[test]
    fn the_wire_format_is_stable() {
        let bytes = encode(&Role::Client {
            cluster: "demo".into(),
        });
        assert_eq!(bytes, *b"\x89hdcnt\r\n\x66\0\x66\0\x07\0\x01\x00\x04demo");
        let (prefix, body) = bytes.split_first_chunk::<PREFIX_BYTES>().unwrap();
        assert_eq!(decode_prefix(prefix), Ok((VERSIONS, body.len())));
        assert_eq!(
            decode_role(body),
            Ok(Role::Client {
                cluster: "demo".into()
            })
        );
        for (refusal, number) in [
            (
                ClientRefusal::OtherCluster {
                    theirs: String::new(),
                    ours: String::new(),
                },
                0,
            ),
            (ClientRefusal::TooMany { limit: 1 }, 1),
            (ClientRefusal::Unready, 2),
            (ClientRefusal::NeedsKey, 3),
        ] {
            let body = &encode(&ClientHelloReply::Refused(refusal.clone()))[PREFIX_BYTES..];
            assert_eq!(body[1..3], [1, number]);
            assert_eq!(decode_reply(body), Ok(ClientHelloReply::Refused(refusal)));
        }
    }

    #[test]
    fn client_and_node_protocol_versions_do_not_overlap() {
        assert!(is_client(VERSIONS) && !is_client(Versions::OURS));
        assert!(!is_client(crate::encryption::ENCRYPTED_VERSIONS));
    }
}

//! What a client and a node say before the first frame.
//!
//! A client is a process that is no member: it does not gossip, it has no replica, and no node dials it. Clients speak
//! versions of their own, from 101 on, where the body of the first message begins with the dialer's role. A node that
//! speaks none of them refuses the client by the range of versions alone, and says which it speaks. What is said on the
//! connection later is the business of the layer above.

use serde::{Deserialize, Serialize};

use super::handshake::{HandshakeError, Versions, encode_as};
use crate::codec;
use crate::id::NodeId;

/// What this build speaks with clients, and as one.
pub const VERSIONS: Versions = Versions { min: 101, max: 101 };

/// What a dialer is. Numbers of variants are their positions: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// A client.
    Client {
        /// The cluster that it means.
        cluster: String,
    },
    /// A console that was refused as [`ClientRefusal::Unready`], and wants to know why.
    Operator {
        /// The cluster that it means.
        cluster: String,
    },
}

/// What a node replies to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reception {
    /// Go on.
    Accepted {
        /// The node.
        node: NodeId,
        /// The largest frame that either side may send, in bytes: class byte and payload.
        max_frame_bytes: usize,
    },
    /// Go away; the node closes.
    Refused(ClientRefusal),
}

/// Why a client was refused. Its `Display` is for the client's user, and speaks of the node as "it".
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ClientRefusal {
    /// The node is of another cluster.
    #[error("it belongs to the cluster {theirs:?}, and not to {ours:?}; check the address and the cluster's name")]
    OtherCluster {
        /// The node's cluster.
        theirs: String,
        /// The cluster that the client means.
        ours: String,
    },
    /// The node has as many clients as it may.
    #[error("it has {limit} clients, which is its limit; try another node")]
    TooMany {
        /// The cap.
        limit: usize,
    },
    /// The node cannot answer for the cluster yet, or no longer.
    #[error("it is starting or leaving, and takes no clients at the moment")]
    Unready,
    /// The client has no key of the cluster.
    #[error(
        "it takes only those who have the cluster's key, and this client has none; give it the `keys` of the nodes"
    )]
    NeedsKey,
}

/// Writes a message of either side.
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
pub fn decode_reception(body: &[u8]) -> Result<Reception, HandshakeError> {
    codec::decode(body).map_err(|error| HandshakeError::Malformed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::handshake::{PREFIX_BYTES, decode_prefix};

    #[test]
    fn the_bytes_on_the_wire_stay() {
        let bytes = encode(&Role::Client { cluster: "demo".into() });
        assert_eq!(bytes, *b"\x89hdcnt\r\n\x65\0\x65\0\x07\0\x01\x00\x04demo");
        let (prefix, body) = bytes.split_first_chunk::<PREFIX_BYTES>().unwrap();
        assert_eq!(decode_prefix(prefix), Ok((VERSIONS, body.len())));
        assert_eq!(decode_role(body), Ok(Role::Client { cluster: "demo".into() }));
        for (refusal, number) in [
            (ClientRefusal::OtherCluster { theirs: String::new(), ours: String::new() }, 0),
            (ClientRefusal::TooMany { limit: 1 }, 1),
            (ClientRefusal::Unready, 2),
            (ClientRefusal::NeedsKey, 3),
        ] {
            let body = &encode(&Reception::Refused(refusal.clone()))[PREFIX_BYTES..];
            assert_eq!(body[1..3], [1, number]);
            assert_eq!(decode_reception(body), Ok(Reception::Refused(refusal)));
        }
    }

    #[test]
    fn no_version_is_spoken_by_clients_and_by_nodes() {
        assert_eq!(VERSIONS.common(Versions::OURS), None);
    }
}

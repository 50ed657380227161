//! Wire format of request and reply headers, and the topics that carry them.
//!
//! The topic determines the header's format, so a new format needs a new topic. Variants are
//! encoded by position: append, never reorder. The value follows the header without a length prefix
//! and is neither copied nor inspected.

use bytes::Bytes;
use headcount_cluster::primitives::codec::{self, CodecError};
use headcount_presence::types::reserved_keys::DIRECT_PREFIX;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The topic that carries the requests for a name.
pub fn topic_of(name: &str) -> Vec<u8> {
    [DIRECT_PREFIX, b"ask:", name.as_bytes()].concat()
}

/// The header of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RequestHeader {
    /// The sender's request number, or zero for a one-way message.
    pub(super) number: u64,
    /// The timeout, in milliseconds.
    pub(super) timeout_ms: u64,
}

/// The header of a reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReplyHeader {
    /// The number of the request.
    pub(super) number: u64,
    pub(super) outcome: Outcome,
}

/// The status of a reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Outcome {
    /// The value of the reply follows.
    Value,
    NotServed,
    Busy {
        limit: usize,
    },
    NotUnderstood {
        reason: String,
    },
    HandlerFailed,
    TooLarge {
        bytes: usize,
        limit: usize,
    },
    Unencodable {
        reason: String,
    },
}

/// Encodes a header.
pub fn encode(header: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(16);
    codec::append(header, &mut bytes);
    bytes
}

/// Splits a payload into its decoded header and the value.
pub fn decode<T: DeserializeOwned>(payload: &Bytes) -> Result<(T, Bytes), CodecError> {
    let mut value = &payload[..];
    let header = codec::decode_next(&mut value)?;
    Ok((header, payload.slice(payload.len() - value.len()..)))
}

#[cfg(test)]
mod tests {
    use headcount_presence::types::reserved_keys::REPLY_TOPIC;

    use super::*;

    #[test]
    fn wire_numbers_are_stable() {
        let outcomes = [
            (Outcome::Value, 0),
            (Outcome::NotServed, 1),
            (Outcome::Busy { limit: 1 }, 2),
            (
                Outcome::NotUnderstood {
                    reason: String::new(),
                },
                3,
            ),
            (Outcome::HandlerFailed, 4),
            (Outcome::TooLarge { bytes: 2, limit: 1 }, 5),
            (
                Outcome::Unencodable {
                    reason: String::new(),
                },
                6,
            ),
        ];
        for (outcome, number) in outcomes {
            let header = ReplyHeader { number: 7, outcome };
            let mut payload = encode(&header);
            assert_eq!(payload[..2], [7, number], "{header:?}");
            payload.extend(b"value");
            assert_eq!(decode(&payload.into()), Ok((header, Bytes::from("value"))));
        }
        assert_eq!(
            encode(&RequestHeader {
                number: 7,
                timeout_ms: 250
            }),
            [7, 250]
        );
    }

    #[test]
    fn request_and_reply_topics_are_distinct_direct_topics() {
        assert!(
            REPLY_TOPIC.starts_with(DIRECT_PREFIX) && topic_of("reply").starts_with(DIRECT_PREFIX)
        );
        assert_ne!(topic_of("reply"), REPLY_TOPIC);
    }
}

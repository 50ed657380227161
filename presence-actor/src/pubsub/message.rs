//! Wire encoding of pub/sub messages, which follow their frame header.

use bytes::Bytes;
use headcount_cluster::primitives::codec;
use serde::{Deserialize, Serialize};

use crate::collections::borrowed_bytes::Raw;

/// Slices of at least this many bytes share their source buffer instead of being copied.
pub(crate) const MIN_SHARED_BYTES: usize = 32 * 1024;

/// What becomes of a message if the link to a subscriber's node is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    /// It is held, and sent on the next link.
    Resumable,
    /// It is dropped, because it would do harm if it arrived late, as a request does.
    Transient,
}

/// A message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Message<'a> {
    #[serde(borrow)]
    pub(crate) topic: Raw<'a>,
    #[serde(borrow)]
    pub(crate) payload: Raw<'a>,
}

/// Encodes a [`Message`] from the parts of its payload.
pub(crate) fn encode(topic: &[u8], payload: &[&[u8]]) -> Bytes {
    let payload_bytes: usize = payload.iter().map(|part| part.len()).sum();
    let mut bytes = Vec::with_capacity(topic.len() + payload_bytes + 8);
    codec::append(&Raw(topic), &mut bytes);
    codec::append(&payload_bytes, &mut bytes);
    for part in payload {
        bytes.extend_from_slice(part);
    }
    bytes.into()
}

/// The topic of an encoded [`Message`].
pub(crate) fn topic_of(mut message: &[u8]) -> &[u8] {
    match codec::decode_next(&mut message) {
        Ok(Raw(topic)) => topic,
        Err(error) => unreachable!("this node encoded the message itself: {error}"),
    }
}

/// Returns an owned slice of `whole`. A large slice shares its memory. A small one is copied,
/// because it would otherwise keep all of `whole` alive, which may be a link's read buffer.
pub(crate) fn share_or_copy(whole: &Bytes, part: &[u8]) -> Bytes {
    if part.len() < MIN_SHARED_BYTES {
        Bytes::copy_from_slice(part)
    } else {
        whole.slice_ref(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_from_parts_equals_encoding_the_whole_payload() {
        for length in [0, 1, 250, 251, 65_536] {
            let payload = vec![7; length];
            let (start, end) = payload.split_at(length / 3);
            let mut expected = Vec::new();
            codec::append(
                &Message {
                    topic: Raw(b"t"),
                    payload: Raw(&payload),
                },
                &mut expected,
            );
            assert_eq!(encode(b"t", &[start, end]), expected);
        }
    }
}

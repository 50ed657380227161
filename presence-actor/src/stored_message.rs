//! The stored form of a topic's history, format version 1.
//!
//! A history is a list with one element for each message. An element's position is the message's
//! id, so the list is ordered by id on every node, and merging keeps the messages of all home nodes.
//! Only ordinary list operations are replicated and persisted.
//!
//! An element is a header of three big-endian `u64`, followed by the payload: the id, the id of the
//! preceding message or zero, and the expiry time in Unix milliseconds.

use std::fmt;
use std::str::FromStr;

use headcount_cluster::WallMs;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::Error;
use crate::limits::MAX_POSITION;

/// The prefix of every history's key.
pub(crate) const KEY_PREFIX: &[u8] = b"headcount:history:1:";

/// The low bits of an id that hold its sequence number, as in a hybrid logical clock.
pub(crate) const SEQUENCE_BITS: u32 = 16;

const HEADER_BYTES: usize = 24;

/// The id of a message in a [`History`](crate::History). A later message has a greater id.
///
/// Its text form, which serde also uses, is that of a Redis stream id: a Unix time in milliseconds
/// and a sequence number.
///
/// ```
/// use headcount_presence::MessageId;
/// let id: MessageId = "1798267644000-2".parse()?;
/// assert!(id > "1798267644000-1".parse()?);
/// # Ok::<(), headcount_presence::Error>(())
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub(crate) u64);

impl MessageId {
    /// The id before all messages, `0-0`.
    pub(crate) const ZERO: Self = Self(0);

    /// The lowest id of a millisecond.
    pub(crate) fn first_at(time: WallMs) -> Self {
        Self(time.0.saturating_mul(1 << SEQUENCE_BITS))
    }

    pub(crate) fn time(self) -> WallMs {
        WallMs(self.0 >> SEQUENCE_BITS)
    }

    pub(crate) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The list position for this id, if it is in range.
    pub(crate) fn position(self) -> Option<i64> {
        i64::try_from(self.0).ok().filter(|it| *it <= MAX_POSITION)
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.time().0, self.0 % (1 << SEQUENCE_BITS))
    }
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MessageId({self})")
    }
}

impl FromStr for MessageId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let (ms, sequence) = text.split_once('-')?;
            let first = Self::first_at(WallMs(ms.parse().ok()?));
            let id = Self(first.0 | u64::from(sequence.parse::<u16>().ok()?));
            id.position().map(|_| id)
        };
        parse().ok_or(Error::InvalidHistory {
            reason: "a message id has the form 1798267644000-0; pass the id of a message that you \
                     received",
        })
    }
}

impl Serialize for MessageId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for MessageId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// An element of a history's list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredMessage<'a> {
    pub(crate) id: MessageId,
    /// The home node's last message when it wrote this one. Readers detect gaps with it.
    pub(crate) previous: MessageId,
    pub(crate) expires_at: WallMs,
    pub(crate) payload: &'a [u8],
}

impl<'a> StoredMessage<'a> {
    /// The expiry time of a message without an age limit.
    pub(crate) const NEVER: WallMs = WallMs(u64::MAX);

    /// The expiry time of the element that remains when a history is cleared. It is not a message,
    /// and only keeps the last id.
    pub(crate) const CLEARED: WallMs = WallMs(0);

    /// Returns `None` for an element that another command has put into the list.
    pub(crate) fn decode(element: &'a [u8]) -> Option<Self> {
        let (id, rest) = element.split_first_chunk()?;
        let (previous, rest) = rest.split_first_chunk()?;
        let (expires_at, payload) = rest.split_first_chunk()?;
        let id = MessageId(u64::from_be_bytes(*id));
        id.position()?;
        Some(Self {
            id,
            previous: MessageId(u64::from_be_bytes(*previous)),
            expires_at: WallMs(u64::from_be_bytes(*expires_at)),
            payload,
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut element = Vec::with_capacity(HEADER_BYTES + self.payload.len());
        for number in [self.id.0, self.previous.0, self.expires_at.0] {
            element.extend_from_slice(&number.to_be_bytes());
        }
        element.extend_from_slice(self.payload);
        element
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_version_1() {
        let element = b"\0\0\0\0\0\x05\0\x02\0\0\0\0\0\x05\0\x01\0\0\0\0\0\0\0\x09hi";
        let message = StoredMessage::decode(element).unwrap();
        assert_eq!(message.id.to_string(), "5-2");
        assert_eq!(message.previous.to_string(), "5-1");
        assert_eq!(message.expires_at, WallMs(9));
        assert_eq!(message.payload, b"hi");
        assert_eq!(message.encode(), element);
        assert!(StoredMessage::decode(&element[..HEADER_BYTES - 1]).is_none());
    }

    #[test]
    fn ids_are_parsed_up_to_their_bounds() {
        for text in ["0-0", "1798267644000-65535", "35184372088831-65535"] {
            assert_eq!(text.parse::<MessageId>().unwrap().to_string(), text);
        }
        let invalid = ["", "5", "5-", "-5", "5-1-1", "5-65536", "35184372088832-0"];
        for text in invalid.into_iter().chain(["18446744073709551615-0"]) {
            let error = text.parse::<MessageId>().unwrap_err();
            assert!(matches!(error, Error::InvalidHistory { .. }), "{text}");
        }
    }
}

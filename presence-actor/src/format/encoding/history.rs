//! The stored form of a topic's history, format version 1.
//!
//! A history is a list with one element for each message. An element's position is the message's
//! id, so the list is ordered by id on every node, and merging keeps the messages of all
//! leaders. Only ordinary list operations are replicated and persisted.
//!
//! An element is a header of three big-endian `u64`, followed by the payload: the id, the id of the
//! preceding message or zero, and the expiry time in Unix milliseconds.

use headcount_cluster::WallMs;

use super::EncodedElement;
use crate::format::element::ElementKey;
use crate::types::message_id::MessageId;

const HEADER_BYTES: usize = 24;

/// An element of a history's list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredMessage<'a> {
    pub(crate) id: MessageId,
    /// The leader's last message when it wrote this one. Readers detect gaps with it.
    pub(crate) previous: MessageId,
    pub(crate) lifetime: Lifetime,
    pub(crate) payload: &'a [u8],
}

impl<'a> StoredMessage<'a> {
    /// Returns `None` for an element that another command has put into the list.
    pub(crate) fn decode(element: &'a [u8]) -> Option<Self> {
        let (id, rest) = element.split_first_chunk()?;
        let (previous, rest) = rest.split_first_chunk()?;
        let (expires_at, payload) = rest.split_first_chunk()?;
        let id = MessageId(u64::from_be_bytes(*id));
        id.is_storable().then_some(Self {
            id,
            previous: MessageId(u64::from_be_bytes(*previous)),
            lifetime: Lifetime::decode(u64::from_be_bytes(*expires_at)),
            payload,
        })
    }

    /// Encodes a message whose id [is storable](MessageId::is_storable).
    pub(crate) fn encode(&self) -> EncodedElement {
        debug_assert!(self.id.is_storable());
        let mut value = Vec::with_capacity(HEADER_BYTES + self.payload.len());
        for number in [self.id.0, self.previous.0, self.lifetime.encode()] {
            value.extend_from_slice(&number.to_be_bytes());
        }
        value.extend_from_slice(self.payload);
        let position = self.id.0 as i64;
        EncodedElement { position, value }
    }

    /// The id that an element's position stands for, even if another command has pushed it.
    pub(crate) fn id_at(element: ElementKey) -> MessageId {
        MessageId(element.position.max(0) as u64)
    }
}

/// How long readers see a [`StoredMessage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lifetime {
    Unlimited,
    Until(WallMs),
    /// The element remains when a history is cleared. It is not a message, and only keeps the last
    /// id.
    Cleared,
}

impl Lifetime {
    /// The lifetime of a message that is published now, as readers will decode it.
    pub(crate) fn new(max_age_ms: Option<u64>, now: WallMs) -> Self {
        max_age_ms.map_or(Self::Unlimited, |age| Self::decode(now.plus_ms(age).0))
    }

    pub(crate) fn is_live(self, now: WallMs) -> bool {
        self.encode() > now.0
    }

    fn decode(expiry_ms: u64) -> Self {
        match expiry_ms {
            u64::MAX => Self::Unlimited,
            0 => Self::Cleared,
            _ => Self::Until(WallMs(expiry_ms)),
        }
    }

    fn encode(self) -> u64 {
        match self {
            Self::Unlimited => u64::MAX,
            Self::Cleared => 0,
            Self::Until(expiry) => expiry.0,
        }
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
        assert_eq!(message.lifetime, Lifetime::Until(WallMs(9)));
        assert_eq!(message.payload, b"hi");
        assert_eq!(message.encode().value, element);
        assert_eq!(message.encode().position, 0x5_0002);
        assert!(StoredMessage::decode(&element[..HEADER_BYTES - 1]).is_none());
    }

    #[test]
    fn lifetimes_are_stored_as_expiry_times() {
        let now = WallMs(8);
        for (lifetime, expiry_ms, is_live) in [
            (Lifetime::Unlimited, u64::MAX, true),
            (Lifetime::Until(WallMs(9)), 9, true),
            (Lifetime::Until(now), 8, false),
            (Lifetime::Cleared, 0, false),
        ] {
            assert_eq!(lifetime.encode(), expiry_ms);
            assert_eq!(Lifetime::decode(expiry_ms), lifetime);
            assert_eq!(lifetime.is_live(now), is_live);
        }
        assert_eq!(Lifetime::new(Some(u64::MAX), now), Lifetime::Unlimited);
    }
}

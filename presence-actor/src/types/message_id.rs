//! Ids of history messages and of stream entries: a time in milliseconds and a sequence number.
//!
//! A [`MessageId`] packs both into 61 bits. A [`StreamId`] has the 128 bits of the Redis protocol,
//! and can be stored only if it fits into a `MessageId`.

use std::fmt;
use std::str::FromStr;

use headcount_cluster::WallMs;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::error::Error;
use crate::types::limits::MAX_POSITION;

/// The low bits of an id that hold its sequence number, as in a hybrid logical clock.
const SEQUENCE_BITS: u32 = 16;

/// The id of a message in a [`History`](crate::History). A later message has a greater id.
///
/// Its text form, which serde also uses, is that of a Redis stream id: a Unix time in milliseconds
/// and a sequence number.
///
/// ```
/// # use headcount_presence as headcount;
/// use headcount::MessageId;
/// let id: MessageId = "1798267644000-2".parse()?;
/// assert!(id > "1798267644000-1".parse()?);
/// # Ok::<(), headcount_presence::Error>(())
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub(crate) u64);

impl MessageId {
    /// The id before all messages, `0-0`.
    pub(crate) const ZERO: Self = Self(0);

    const MAX_STORABLE: Self = Self(MAX_POSITION as u64);

    /// The lowest id of a millisecond.
    pub(crate) fn first_at(time: WallMs) -> Self {
        Self(time.0.saturating_mul(1 << SEQUENCE_BITS))
    }

    #[doc(hidden)] // for the Redis backend
    pub fn time(self) -> WallMs {
        WallMs(self.0 >> SEQUENCE_BITS)
    }

    pub(crate) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub(crate) fn is_storable(self) -> bool {
        self <= Self::MAX_STORABLE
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
            id.is_storable().then_some(id)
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

/// A stream id as a client may write it. Only some of them [can be stored](Self::is_storable).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StreamId {
    /// Usually a Unix time in milliseconds.
    pub ms: u64,
    /// Orders the entries of one millisecond.
    pub sequence: u64,
}

impl StreamId {
    /// The lowest id, `0-0`.
    pub const MIN: Self = Self { ms: 0, sequence: 0 };

    /// The highest id.
    pub const MAX: Self = Self {
        ms: u64::MAX,
        sequence: u64::MAX,
    };

    /// The highest values that the two parts of an entry's id can have.
    pub const MAX_STORABLE: Self = Self {
        ms: MessageId::MAX_STORABLE.0 >> SEQUENCE_BITS,
        sequence: (1 << SEQUENCE_BITS) - 1,
    };

    /// Whether neither part exceeds that of [`MAX_STORABLE`](Self::MAX_STORABLE).
    pub fn is_storable(self) -> bool {
        self.ms <= Self::MAX_STORABLE.ms && self.sequence <= Self::MAX_STORABLE.sequence
    }

    /// The next higher id.
    pub fn next(self) -> Option<Self> {
        self.to_number().checked_add(1).map(Self::from_number)
    }

    /// The next lower id.
    pub fn previous(self) -> Option<Self> {
        self.to_number().checked_sub(1).map(Self::from_number)
    }

    /// Decodes the reply to `Edit::AppendEntry`.
    pub fn from_reply(number: i64) -> Self {
        MessageId(number as u64).into()
    }

    /// The lowest storable id that is not below this one, or the number after the highest.
    pub(crate) fn round_up(self) -> MessageId {
        if self.ms > Self::MAX_STORABLE.ms {
            return MessageId::MAX_STORABLE.next();
        }
        MessageId((self.ms << SEQUENCE_BITS) + self.sequence.min(1 << SEQUENCE_BITS))
    }

    fn to_number(self) -> u128 {
        u128::from(self.ms) << u64::BITS | u128::from(self.sequence)
    }

    fn from_number(number: u128) -> Self {
        Self {
            ms: (number >> u64::BITS) as u64,
            sequence: number as u64,
        }
    }
}

impl From<MessageId> for StreamId {
    fn from(id: MessageId) -> Self {
        Self {
            ms: id.time().0,
            sequence: id.0 % (1 << SEQUENCE_BITS),
        }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

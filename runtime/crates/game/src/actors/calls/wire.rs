//! Wire format between callers and hosts. Each header is followed by a JSON value.
//!
//! Variants are encoded by position: append, never reorder.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::actors::ActorError;
use headcount_rpc::{Responder, envelope};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum ActorCall<'a> {
    /// A message with this name.
    Message(&'a str),
    /// Creates the actor unless it exists. For a match in a pool, its initial seats follow.
    Create,
    /// An operation on this player's seat.
    Seat(SeatCall, &'a str),
    /// Reserves seats for a backfill ticket, which follows.
    Admit,
    /// Starts the actor if it is asleep. It has no reply.
    Wake,
    /// One-way messages that the caller has held. A list of their requests follows, and the reply is
    /// the number that the actor has handled.
    Forward,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SeatCall {
    Reserve,
    Join,
    /// Checks whether the player still has the seat.
    Check,
    Leave,
}

/// The status of a call.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum CallStatus {
    Done,
    /// The call was not delivered, for this reason. The caller retries.
    Retry(String),
    Ended,
    /// If the actor has refused the player, its reason follows.
    NoSeat,
    Invalid(String),
    /// The call may have been executed, but there is no reply.
    Failed(String),
}

/// The header of a message on an actor's event topic.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum EventHeader {
    Event,
    /// The actor was restored from a snapshot, which may be older than its last events.
    Resumed,
    Ended {
        failure: Option<String>,
    },
    /// Marks the start of a player's updates. The player's name follows.
    Seated,
    /// An event for these players only.
    EventFor(Vec<String>),
    /// The actor has removed a player, whose name follows.
    Removed,
}

/// The digits of an event's sequence number, which follows its JSON in base 4. They are whitespace,
/// so a JSON parser ignores them.
const SEQUENCE_DIGITS: [u8; 4] = *b" \t\n\r";

pub(in crate::actors) fn append_sequence_number(json: &mut Vec<u8>, number: u16) {
    let digit = |place: u16| SEQUENCE_DIGITS[usize::from((number >> (2 * place)) & 3)];
    json.extend((0..8).rev().map(digit));
}

/// Returns `None` if the event has none.
pub(in crate::actors) fn sequence_number(json: &[u8]) -> Option<u16> {
    json.last_chunk::<8>()?.iter().try_fold(0, |number, byte| {
        let digit = SEQUENCE_DIGITS.iter().position(|digit| digit == byte)?;
        Some(number << 2 | digit as u16)
    })
}

impl ActorCall<'_> {
    pub(crate) fn encode(self, id: &str, value: &[u8]) -> Bytes {
        with_header(&(id, self), value)
    }
}

impl CallStatus {
    pub(crate) fn send(&self, responder: Responder, value: &[u8]) {
        responder.reply(with_header(self, value));
    }

    pub(in crate::actors) fn into_result(self, id: &str) -> Result<(), ActorError> {
        Err(match self {
            Self::Done => return Ok(()),
            Self::Retry(reason) => ActorError::NotReached {
                id: id.to_owned(),
                reason,
            },
            Self::Ended => ActorError::NoSuchActor { id: id.to_owned() },
            Self::NoSeat => ActorError::NoSeat { id: id.to_owned() },
            Self::Invalid(reason) => ActorError::Invalid { reason },
            Self::Failed(reason) => ActorError::unknown(id, reason),
        })
    }
}

pub(in crate::actors) fn with_header(header: &impl Serialize, value: &[u8]) -> Bytes {
    let mut bytes = envelope::encode(header);
    bytes.extend_from_slice(value);
    bytes.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_numbered_event_is_still_its_json() {
        for number in [0, 1, 0x1b1b, u16::MAX] {
            let mut json = br#""        ""#.to_vec();
            assert_eq!(sequence_number(&json), None);
            append_sequence_number(&mut json, number);
            assert_eq!(sequence_number(&json), Some(number));
            assert_eq!(serde_json::from_slice::<&str>(&json).unwrap(), "        ");
        }
    }
}

//! Wire format between callers and hosts. Each header is followed by a JSON value.
//!
//! Variants are encoded by position: append, never reorder.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ActorError;
use crate::rpc::{Responder, envelope};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum ActorCall<'a> {
    /// A message with this name.
    Message(&'a str),
    /// Creates the actor unless it exists. For a match in a pool, its initial seats follow.
    Create,
    /// An operation on this player's seat.
    Seat(SeatCall, &'a str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SeatCall {
    Reserve,
    Join,
    /// Checks whether the player still has the seat.
    Check,
    Leave,
}

/// The status of a call.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum CallStatus {
    Done,
    /// The call was not delivered, for this reason. The caller retries.
    Retry(String),
    Ended,
    NoSeat,
    Invalid(String),
    /// The call may have been executed, but there is no reply.
    Failed(String),
}

/// The header of a message on an actor's event topic.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum EventHeader {
    Event,
    /// The actor was restored from a snapshot, which may be older than its last events.
    Resumed,
    Ended {
        failure: Option<String>,
    },
    /// Marks the start of a player's updates. The player's name follows.
    Seated,
}

impl ActorCall<'_> {
    pub(super) fn encode(self, id: &str, value: &[u8]) -> Bytes {
        with_header(&(id, self), value)
    }
}

impl CallStatus {
    pub(super) fn moving() -> Self {
        Self::Retry("it is moving to another node".to_owned())
    }

    pub(super) fn send(&self, responder: Responder, value: &[u8]) {
        responder.reply(with_header(self, value));
    }

    pub(super) fn into_result(self, id: &str) -> Result<(), ActorError> {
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

pub(super) fn with_header(header: &impl Serialize, value: &[u8]) -> Bytes {
    let mut bytes = envelope::encode(header);
    bytes.extend_from_slice(value);
    bytes.into()
}

//! What callers and hosts say to each other. A value in JSON follows each head.
//!
//! Numbers of variants are their positions: append, never reorder.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ActorError;
use crate::requests::{Owed, envelope};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Call<'a> {
    /// A message with this name.
    Message(&'a str),
    /// Begins the actor unless it exists. Its seats follow, when it is a match of a pool.
    Create,
    /// Something about the seat of this player.
    Seat(SeatCall, &'a str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SeatCall {
    Reserve,
    Sit,
    /// Asks whether the player still has it.
    Check,
    Rise,
}

/// What became of a call.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Verdict {
    Done,
    /// The actor has not got the call, for this reason, and the caller tries again.
    Later(String),
    Ended,
    NoSeat,
    Invalid(String),
    /// The actor has got the call, and there is no reply.
    Failed(String),
}

/// What stands before an item on an actor's topic.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum News {
    Event,
    /// The actor goes on from a save that may be older than its last events.
    Resumed,
    Ended {
        failure: Option<String>,
    },
    /// The updates of a player begin here. The player's name follows.
    Seated,
}

impl Call<'_> {
    pub(super) fn seal(self, id: &str, value: &[u8]) -> Bytes {
        with_head(&(id, self), value)
    }
}

impl Verdict {
    pub(super) fn moving() -> Self {
        Self::Later("it is moving to another node".to_owned())
    }

    pub(super) fn give(&self, owed: Owed, value: &[u8]) {
        owed.give(with_head(self, value));
    }

    pub(super) fn into_result(self, id: &str) -> Result<(), ActorError> {
        Err(match self {
            Self::Done => return Ok(()),
            Self::Later(reason) => ActorError::NotReached { id: id.to_owned(), reason },
            Self::Ended => ActorError::NoSuchActor { id: id.to_owned() },
            Self::NoSeat => ActorError::NoSeat { id: id.to_owned() },
            Self::Invalid(reason) => ActorError::Invalid { reason },
            Self::Failed(reason) => ActorError::unknown(id, reason),
        })
    }
}

pub(super) fn with_head(head: &impl Serialize, value: &[u8]) -> Bytes {
    let mut bytes = envelope::seal(head);
    bytes.extend_from_slice(value);
    bytes.into()
}

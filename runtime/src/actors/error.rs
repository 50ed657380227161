//! Why a call to a hosted actor has failed.

use headcount_presence::Error;

/// Bytes of an id, and of the name of a player or a pool.
const MAX_NAME_BYTES: usize = 256;

/// Why a call to a hosted actor has failed. Only after [`Unknown`](Self::Unknown) may a handler have run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ActorError {
    /// The actor has ended, or was never created.
    #[error("there is no actor {id:?}: it has ended, or was never created")]
    NoSuchActor {
        /// Its id.
        id: String,
    },
    /// No host took the call in time. The caller may try again.
    #[error("the actor or pool {id:?} was not reached in time, and has not got the call: {reason}")]
    NotReached {
        /// Its id.
        id: String,
        /// The last obstacle.
        reason: String,
    },
    /// There is no reply, and the actor may have handled the message.
    #[error("the actor {id:?} has not replied, and may have handled the call: {reason}")]
    Unknown {
        /// Its id.
        id: String,
        /// What happened.
        reason: String,
    },
    /// The match is full or closed, and keeps no seat for this player.
    #[error("the match {id:?} has no seat for this player: it is full or closed")]
    NoSeat {
        /// Its id.
        id: String,
    },
    /// A player of this party has entered the queue again, and the later ticket counts.
    #[error("a player of this party has entered the queue again, and the later ticket counts")]
    Replaced,
    /// The call cannot work as it is.
    #[error("{reason}")]
    Invalid {
        /// What to correct.
        reason: String,
    },
    /// This node refuses: it has left, or is at a limit.
    #[error(transparent)]
    Node(#[from] Error),
}

impl ActorError {
    /// Whether a handler may have run. When not, the caller can send the message again without doubling it.
    pub fn may_have_been_handled(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }

    pub(super) fn invalid(reason: impl std::fmt::Display) -> Self {
        Self::Invalid { reason: reason.to_string() }
    }

    pub(super) fn unknown(id: &str, reason: impl std::fmt::Display) -> Self {
        Self::Unknown { id: id.to_owned(), reason: reason.to_string() }
    }
}

pub(super) fn check_name(what: &str, name: &str) -> Result<(), ActorError> {
    if (1..=MAX_NAME_BYTES).contains(&name.len()) {
        return Ok(());
    }
    Err(ActorError::invalid(format!("{what} has {} bytes; it may have 1 to {MAX_NAME_BYTES}", name.len())))
}

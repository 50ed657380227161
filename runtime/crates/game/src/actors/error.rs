//! Errors of calls to hosted actors.

use headcount_presence::Error;

/// The maximum length of an actor id, a player name or a pool name, in bytes.
pub(crate) const MAX_NAME_BYTES: usize = 256;

/// The reason why a call to a hosted actor failed. A handler may have run only in the case of
/// [`Unknown`](Self::Unknown).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ActorError {
    /// The actor has ended or failed, or was never created.
    #[error("there is no actor {id:?}: it has ended or failed, or was never created")]
    NoSuchActor {
        /// The actor's id.
        id: String,
    },
    /// The call was not delivered before the timeout. It is safe to retry.
    #[error(
        "the actor or pool {id:?} was not reached in time, so the call was not delivered: {reason}"
    )]
    NotReached {
        /// The actor's id, or the pool's name.
        id: String,
        /// Why the last attempt failed.
        reason: String,
    },
    /// The outcome is unknown: there is no reply, but the actor may have handled the message.
    #[error("the actor {id:?} has not replied, and may have handled the call: {reason}")]
    Unknown {
        /// The actor's id.
        id: String,
        /// What happened.
        reason: String,
    },
    /// The match is full or closed, and has no seat reserved for this player.
    #[error("the match {id:?} has no seat for this player: it is full or closed")]
    NoSeat {
        /// The match's id.
        id: String,
    },
    /// A player in this party entered the queue again, and the newer ticket replaced this one.
    #[error(
        "a player in this party entered the queue again, and the newer ticket replaced this one"
    )]
    Replaced,
    /// The match's [`check_join`](super::Hosted::check_join) has refused the player.
    #[error("the match {id:?} has refused this player: {reason}")]
    Refused {
        /// The match's id.
        id: String,
        /// The game's reason.
        reason: String,
    },
    /// A member of the party has [cancelled](super::Matchmaking::cancel) its ticket.
    #[error("the player {player:?} has taken the party out of the queue")]
    Cancelled {
        /// That member.
        player: String,
    },
    /// The party has left the queue, because members declined a match or did not accept it in time.
    #[error("the party has left the queue, because {players:?} did not accept its match")]
    Declined {
        /// Those members.
        players: Vec<String>,
    },
    /// A game server's assignment has timed out, or one of its parties has left.
    #[error(
        "the assignment {id:?} was withdrawn or never existed, so its players will not come; wait for the next"
    )]
    Withdrawn {
        /// The assignment's id.
        id: String,
    },
    /// The actor cannot be created, because a [failed actor](super::Actors::failed) has this id.
    #[error(
        "the actor {id:?} has failed and its snapshot is kept; restart or discard it: {reason}"
    )]
    Failed {
        /// The actor's id.
        id: String,
        /// Its last panic.
        reason: String,
    },
    /// The call is invalid. Retrying it unchanged will not help.
    #[error("{reason}")]
    Invalid {
        /// What to correct.
        reason: String,
    },
    /// An error from the local node, which has left or reached a limit.
    #[error(transparent)]
    Node(#[from] Error),
}

impl ActorError {
    /// Whether a handler may have run. If false, a retry cannot cause the message to be handled
    /// twice.
    pub fn may_have_been_handled(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }

    /// The error's code in Node.js and on the Redis port. An error of the node has its own.
    #[doc(hidden)]
    pub fn code(&self) -> Result<&'static str, &Error> {
        Ok(match self {
            Self::NoSuchActor { .. } => "NOACTOR",
            Self::NotReached { .. } => "NOTSENT",
            Self::Unknown { .. } => "UNKNOWN",
            Self::NoSeat { .. } => "NOSEAT",
            Self::Replaced => "REPLACED",
            Self::Refused { .. } => "REFUSED",
            Self::Cancelled { .. } => "CANCELLED",
            Self::Declined { .. } => "DECLINED",
            Self::Withdrawn { .. } => "WITHDRAWN",
            Self::Failed { .. } => "FAILED",
            Self::Invalid { .. } => "ERR",
            Self::Node(error) => return Err(error),
        })
    }

    pub(crate) fn invalid(reason: impl std::fmt::Display) -> Self {
        Self::Invalid {
            reason: reason.to_string(),
        }
    }

    pub(crate) fn unknown(id: &str, reason: impl std::fmt::Display) -> Self {
        Self::Unknown {
            id: id.to_owned(),
            reason: reason.to_string(),
        }
    }
}

pub(crate) fn check_name(what: &str, name: &str) -> Result<(), ActorError> {
    check_name_bytes(what, name.len())
}

pub(crate) fn check_name_bytes(what: &str, bytes: usize) -> Result<(), ActorError> {
    if (1..=MAX_NAME_BYTES).contains(&bytes) {
        return Ok(());
    }
    Err(ActorError::invalid(format!(
        "{what} has {bytes} bytes, but must have 1 to {MAX_NAME_BYTES}"
    )))
}

/// The start of a name that may be too long, for an error message.
pub(crate) fn excerpt(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}

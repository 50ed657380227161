//! Why a socket or a player's session has ended.

use std::sync::Arc;

use super::error::Error;

/// The stored causes of an eviction. The text of a kick follows its cause.
const KICKED: &[u8] = b"kicked";
const REPLACED: &[u8] = b"replaced";
const RESUMED: &[u8] = b"resumed";

/// Why a `Socket` or a roster's session has ended. It tells a server whether the client should
/// reconnect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// A server or an emitter called `disconnect` on a selection that included the socket.
    /// The client should not reconnect.
    Requested,
    /// A later login of the same player has replaced the session.
    Replaced,
    /// This node is leaving or has stopped. The client should reconnect to another server.
    NodeStopped,
    /// The session's seat was given away while this node was paused or cut off, and the room is full.
    /// The client should choose another room, or ask for a seat later.
    SeatLost,
    /// Another connection has resumed the session's visit. The client should not reconnect.
    Resumed,
    /// The session that a client wants to resume has ended, has been away for too long, or is unknown. Only
    /// [`Error::NotResumed`] has this reason. The client should log in when its player asks for that.
    Expired,
}

/// Why something other than its guard has ended a roster's session.
#[doc(hidden)] // for rosters
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Eviction {
    pub reason: DisconnectReason,
    /// The text of a kick, if it has any.
    pub kick_reason: Option<Arc<str>>,
}

impl Eviction {
    /// That of a kick with this stored text.
    pub fn kick(text: &[u8]) -> Self {
        Self {
            reason: DisconnectReason::Requested,
            kick_reason: (!text.is_empty()).then(|| String::from_utf8_lossy(text).into()),
        }
    }

    /// Reads the cause in a cluster's order, or in a notice of Redis.
    pub fn parse(cause: &[u8]) -> Option<Self> {
        match cause {
            REPLACED => Some(DisconnectReason::Replaced.into()),
            RESUMED => Some(DisconnectReason::Resumed.into()),
            _ => cause.strip_prefix(KICKED).map(Self::kick),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        match self.reason {
            DisconnectReason::Replaced => REPLACED.to_vec(),
            DisconnectReason::Resumed => RESUMED.to_vec(),
            DisconnectReason::Requested => [
                KICKED,
                self.kick_reason.as_deref().unwrap_or_default().as_bytes(),
            ]
            .concat(),
            DisconnectReason::NodeStopped
            | DisconnectReason::SeatLost
            | DisconnectReason::Expired => {
                unreachable!("no order has this cause")
            }
        }
    }

    /// The error of a call that would resume the evicted session.
    pub fn refusal(&self) -> Error {
        Error::NotResumed {
            reason: self.reason,
            kick_reason: self.kick_reason.as_deref().map(str::to_owned),
        }
    }
}

impl DisconnectReason {
    /// Completes the message of [`Error::NotResumed`].
    pub(super) fn explanation(self) -> &'static str {
        match self {
            Self::Requested => "its player was kicked",
            Self::Replaced => "a later login has replaced it",
            Self::NodeStopped => "its node has stopped",
            Self::SeatLost => "its seat was given away",
            Self::Resumed => "another connection has resumed it",
            Self::Expired => "it has ended, has been away for too long, or is unknown",
        }
    }
}

impl From<DisconnectReason> for Eviction {
    fn from(reason: DisconnectReason) -> Self {
        Self {
            reason,
            kick_reason: None,
        }
    }
}

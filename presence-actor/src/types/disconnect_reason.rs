//! Why a socket or a player's session has ended.

use std::sync::Arc;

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
}

impl From<DisconnectReason> for Eviction {
    fn from(reason: DisconnectReason) -> Self {
        Self {
            reason,
            kick_reason: None,
        }
    }
}

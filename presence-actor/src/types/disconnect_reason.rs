//! Why a socket or a player's session has ended.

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

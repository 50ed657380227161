//! Game features, built on presence commands and requests. The crate `headcount` re-exports them.
//!
//! # Layout
//! Each module may depend only on the modules listed before it.
//! - `name_lists`: arguments that take one or more names
//! - `disconnect_reason`: why a socket or a session has ended
//! - `rooms/`: groups of sockets on all nodes, and the emitter that reaches them from other processes
//! - `socketio/`: the adapter for socketioxide servers
//! - `lease/`: a node's lease and worker threads
//! - `players/`: sessions and the online status of friends
//! - `wait_queue`: first-come, first-served queues of nodes
//! - `lock`: distributed locks
//! - `leaderboard/`: players ranked by score
//! - `actors/`: hosted actors and matchmaking

// Some types are public only for the crate `headcount`.
#![allow(missing_debug_implementations)]

pub mod actors;
mod disconnect_reason;
pub mod leaderboard;
#[doc(hidden)] // for the node that starts it
pub mod lease;
mod lock;
mod name_lists;
mod players;
pub mod rooms;
#[cfg(feature = "socketioxide")]
mod socketio;
mod wait_queue;

pub use self::disconnect_reason::DisconnectReason;
pub use self::leaderboard::{Leaderboard, LeaderboardEntry};
pub use self::lock::Lock;
pub use self::name_lists::Names;
pub use self::players::{PlayerSession, Players, StatusChange, StatusChanges};
pub use self::rooms::{
    Acks, Emitter, Packet, RoomChange, RoomChanges, Rooms, RoomsError, Selection, Socket,
    SocketEvent, SocketInfo,
};
#[cfg(feature = "socketioxide")]
pub use self::socketio::{Acknowledgements, HeadcountAdapter, SocketIoError, SocketIoState};

//! Rooms of sockets, built on presence commands and requests. The crate `headcount` re-exports them.
//!
//! # Layout
//! Each module may depend only on the modules listed before it.
//! - `name_lists`: arguments that take one or more names
//! - `application`: separate sets of namespaces in one cluster
//! - `disconnect_reason`: why a socket or a session has ended
//! - `rooms/`: groups of sockets on all nodes, and the emitter that reaches them from other processes
//! - `socketio/`: the adapter for socketioxide servers

// Some types are public only for the crate `headcount`.
#![allow(missing_debug_implementations)]

mod application;
mod disconnect_reason;
mod name_lists;
pub mod rooms;
#[cfg(feature = "socketioxide")]
mod socketio;

pub use self::application::Application;
pub use self::disconnect_reason::DisconnectReason;
pub use self::name_lists::Names;
pub use self::rooms::{
    Acks, Emitter, Packet, RoomChange, RoomChanges, Rooms, RoomsError, Selection, Socket,
    SocketEvent, SocketInfo,
};
#[cfg(feature = "socketioxide")]
pub use self::socketio::{Acknowledgements, HeadcountAdapter, SocketIoError, SocketIoState};

//! Rooms of sockets, built on presence commands and requests. The crate `headcount` re-exports them.

// Some types are public only for the crate `headcount`.
#![allow(missing_debug_implementations)]

mod application;
pub mod rooms;
#[cfg(feature = "socketioxide")]
mod socketio;

pub use self::application::Application;
pub use self::rooms::{
    Acks, Emitter, Packet, RoomChange, RoomChanges, Rooms, RoomsError, Selection, Socket,
    SocketEvent, SocketInfo,
};
#[cfg(feature = "socketioxide")]
pub use self::socketio::{Acknowledgements, HeadcountAdapter, SocketIoError, SocketIoState};

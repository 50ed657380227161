//! Rooms: broadcasts to groups of clients on all nodes, as in Socket.IO.
//!
//! A server registers each client with its [`Rooms`], and gets a [`Socket`] that joins rooms and
//! receives their packets. A [`Selection`] addresses the sockets of some rooms. An [`Emitter`] does
//! the same from a process that is not a member of the cluster. The feature `socketioxide` adds an
//! adapter for that crate.

#[doc(inline)]
pub use headcount_presence::{DisconnectReason, Names};
#[doc(hidden)] // for the npm package
pub use headcount_rooms::rooms::Move;
#[cfg(feature = "socketioxide")]
#[doc(inline)]
pub use headcount_rooms::{Acknowledgements, HeadcountAdapter, SocketIoError, SocketIoState};
#[doc(inline)]
pub use headcount_rooms::{
    Acks, Emitter, Packet, RoomChange, RoomChanges, Rooms, RoomsError, Selection, Socket,
    SocketEvent, SocketInfo,
};

//! Rooms: sockets of all nodes, grouped by name, and packets to them.
//!
//! A socket is a connected client: a WebSocket, a player. It lives on one node, joins rooms, and gets the packets that
//! any node sends to them. Which socket is in which room stands in rows of its session, so every node answers questions
//! about all sockets from its own replica, and a dead node's sockets are gone everywhere. A packet goes once to each
//! node that has a chosen socket, and to no other. Over a Redis the same rows stand there, and a packet goes to all
//! nodes.
//!
//! # Layout
//! - `selection`: which sockets are meant, and what is done with them; `socket`: a connected client's end
//! - `namespace`: one node's part in a namespace; `order`: what nodes tell each other; `done`: what became of it
//! - `sockets`: the sockets of this node, a plain value; `session`: writes what they are in
//! - `directory`: what the rows about the sockets of all answer; `keys`: where they stand
//! - `emitter`: the same from a process that is no node; `relay`: what its node does for it
//! - `acks`: replies of sockets; `changes`: who joins and leaves
//! - `queue`, `rounds`: orders and replies that wait, here and for `socketio`
//!
//! Invariant: the rows say what this node's sockets are in, because both change in the same order.

mod acks;
mod changes;
mod directory;
mod done;
mod emitter;
mod keys;
mod namespace;
mod order;
pub(crate) mod queue;
mod relay;
pub(crate) mod rounds;
mod selection;
mod session;
mod socket;
mod sockets;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use headcount_presence::Error;

pub(crate) use self::directory::Store;
#[cfg(feature = "socketioxide")]
pub(crate) use self::done::Done;
use self::namespace::Namespace;
pub(crate) use self::namespace::Namespaces;
use crate::Names;
use crate::requests::{Asked, Replies, RequestError, ServeError, Serving};

pub use self::acks::Acks;
pub use self::changes::{RoomChange, RoomChanges};
pub use self::emitter::Emitter;
#[cfg(feature = "socketioxide")]
pub(crate) use self::order::{Choice, Order};
pub(crate) use self::relay::Relay;
pub use self::selection::Selection;
pub use self::socket::{Packet, Socket, SocketEvent};

/// The sockets of one namespace, on all nodes. Clones are cheap, and any thread may use them.
///
/// ```
/// use headcount::{Node, SocketEvent};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// let rooms = node.rooms("/").await?;
/// let mut alice = rooms.connect("alice", "level 12").await?; // one for each connected client
/// let bob = rooms.connect("bob", "").await?;
/// alice.join("game-1").await?;
/// bob.join("game-1").await?;
///
/// bob.to("game-1").broadcast("hello").await?; // all in the room, on any node, but bob
/// let Some(SocketEvent::Packet(packet)) = alice.recv().await else { panic!("the node runs") };
/// assert_eq!((packet.payload, packet.from.as_deref()), ("hello".into(), Some("bob")));
/// drop(alice); // her connection ended, and she is out of every room on every node
/// assert_eq!(rooms.sockets("game-1").await?, ["bob"]);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Rooms {
    namespace: Arc<Namespace>,
}

/// A socket of any node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SocketInfo {
    /// Its id.
    pub id: String,
    /// The node that it is connected to.
    pub node: String,
    /// What it wants known of it.
    pub data: Bytes,
    /// The rooms that it has joined, in byte order; not the one that has its id as a name.
    pub rooms: Vec<String>,
}

/// Why rooms cannot do something. The state is unchanged, except with [`NotAll`](Self::NotAll), and over a Redis that
/// does not answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RoomsError {
    /// A socket with this id is connected.
    #[error("a socket with the id {id:?} is connected to {node} already; give each connection an id of its own")]
    SocketExists {
        /// The id.
        id: String,
        /// Where it is connected.
        node: String,
    },
    /// The socket has been disconnected.
    #[error("the socket {id:?} has been disconnected")]
    Disconnected {
        /// Its id.
        id: String,
    },
    /// Names may hold any text but a zero byte, and must not be empty.
    #[error("{name:?} cannot be the name of a {what}: it is empty or has a zero byte")]
    BadName {
        /// What it was to name.
        what: &'static str,
        /// The name, cut after 64 characters.
        name: String,
    },
    /// Not all of the chosen sockets could be changed.
    #[error("{changed} of the chosen sockets were changed, and not all: {reason}")]
    NotAll {
        /// How many were.
        changed: u64,
        /// What went wrong with others, in words.
        reason: String,
    },
    /// The namespace cannot be served.
    #[error(transparent)]
    Serve(#[from] ServeError),
    /// The rows about the socket cannot be written, or the packet is too large.
    #[error(transparent)]
    Presence(#[from] Error),
    /// The packet could not be sent to any node.
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl Rooms {
    pub(crate) fn new(namespace: Arc<Namespace>) -> Self {
        Self { namespace }
    }

    /// Connects a client to this node, with something to be known of it, such as a name to show. It is in no room yet
    /// but the one that has its id as a name.
    ///
    /// # Errors
    /// [`RoomsError::SocketExists`], [`RoomsError::BadName`], [`RoomsError::Presence`].
    pub async fn connect(&self, id: impl AsRef<str>, data: impl Into<Bytes>) -> Result<Socket, RoomsError> {
        Socket::connect(&self.namespace, id.as_ref(), data.into(), false).await
    }

    /// Connects a client of a server that keeps rooms of its own, so that it hears when others move the client.
    ///
    /// # Errors
    /// As [`connect`](Self::connect).
    #[doc(hidden)] // for the npm package
    pub async fn connect_told(&self, id: &str, data: impl Into<Bytes>) -> Result<Socket, RoomsError> {
        Socket::connect(&self.namespace, id, data.into(), true).await
    }

    /// All sockets of the namespace.
    pub fn all(&self) -> Selection {
        Selection::new(self.clone())
    }

    /// The sockets in any of these rooms, each once.
    pub fn to(&self, rooms: impl Names) -> Selection {
        self.all().to(rooms)
    }

    /// All sockets but those in these rooms.
    pub fn except(&self, rooms: impl Names) -> Selection {
        self.all().except(rooms)
    }

    /// The ids of the sockets in any of these rooms, on all nodes, in byte order.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn sockets(&self, rooms: impl Names) -> Result<Vec<String>, Error> {
        self.to(rooms).ids().await
    }

    /// The rooms that a socket has joined, in byte order; none when there is no such socket.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn rooms_of(&self, socket: impl AsRef<str>) -> Result<Vec<String>, Error> {
        self.namespace.directory.rooms_of(socket.as_ref()).await
    }

    /// Every room that a socket has joined, in byte order.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn all_rooms(&self) -> Result<Vec<String>, Error> {
        self.namespace.directory.all_rooms().await
    }

    /// How many sockets are in a room, on all nodes.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn size(&self, room: impl AsRef<str>) -> Result<usize, Error> {
        self.namespace.directory.size(room.as_ref()).await
    }

    /// Follows which rooms come and go, and which sockets join and leave them, on all nodes. It begins with what is
    /// there.
    ///
    /// # Errors
    /// [`Error::TooMany`] watches, [`Error::Closed`]; [`Error::Backend`] over a Redis, which cannot be watched.
    pub async fn changes(&self) -> Result<RoomChanges, Error> {
        RoomChanges::follow(&self.namespace.directory).await
    }

    /// How many nodes have opened this namespace, this one included.
    pub fn server_count(&self) -> usize {
        self.namespace.exchange.others(&self.namespace.topic).len() + 1
    }

    /// Sends something to the servers of this namespace instead of their clients: to the handlers that other nodes have
    /// given to [`on_server_side`](Self::on_server_side). Drop the replies when you do not need them.
    ///
    /// # Errors
    /// [`RequestError`] when it was sent to no node at all.
    pub fn server_side_emit(&self, payload: impl Into<Bytes>) -> Result<Replies<Bytes>, RequestError> {
        let name = self.namespace.server_side();
        let others = self.namespace.exchange.others(&name);
        self.namespace.requests().ask_each_bytes(others, &name, payload)
    }

    /// Handles what other nodes send with [`server_side_emit`](Self::server_side_emit), until the result is dropped.
    ///
    /// # Errors
    /// As [`Requests::serve_bytes`](crate::Requests::serve_bytes).
    pub async fn on_server_side<R, F>(
        &self,
        handler: impl FnMut(Asked<Bytes>) -> F + Send + 'static,
    ) -> Result<Serving, ServeError>
    where
        R: Into<Bytes>,
        F: Future<Output = R> + Send + 'static,
    {
        self.namespace.requests().serve_bytes(&self.namespace.server_side(), handler).await
    }
}

impl fmt::Debug for Rooms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rooms").field("namespace", &self.namespace.name).finish_non_exhaustive()
    }
}

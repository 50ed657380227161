//! Rooms: named groups of sockets across all nodes, and packet delivery to them.
//!
//! A socket is a connected client, such as a player's WebSocket. It is registered on one node,
//! joins rooms, and receives the packets that any node sends to those rooms. Room membership is
//! stored in ephemeral entries owned by the socket's session, so every node can answer queries from
//! its own replica, and a failed node's sockets disappear everywhere. A packet is sent once to each
//! node that may have a selected socket (`routing`), and is held through an outage like any message.
//! With the Redis backend, the same entries are stored in Redis and packets go to all nodes.
//!
//! Invariant: the stored entries match the local sockets' room membership, because both change in
//! the same order.

pub(crate) mod ack_collector;
mod acks;
mod changes;
mod command;
pub(crate) mod command_queue;
pub(crate) mod command_replies;
mod directory;
mod emitter;
mod keys;
mod local_sockets;
mod namespace;
mod namespaces;
pub(crate) mod operation_order;
mod relay;
pub(crate) mod routing;
mod selection;
mod session;
mod skipped_peers;
mod socket;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::{Error, Names};

#[cfg(feature = "socketioxide")]
pub(crate) use self::command::CommandResult;
pub use self::directory::DirectoryStore;
use self::namespace::Namespace;
pub use self::namespaces::Namespaces;
use self::routing::Targets;
use headcount_rpc::{Asked, Replies, RequestError, ServeError, Serving};

pub use self::acks::Acks;
pub use self::changes::{RoomChange, RoomChanges};
#[cfg(feature = "socketioxide")]
pub(crate) use self::command::{RoomCommand, SocketFilter, decode_stamp};
pub use self::emitter::Emitter;
pub use self::operation_order::Move;
pub use self::relay::Relay;
pub use self::selection::Selection;
pub use self::socket::{Packet, Socket, SocketEvent};

/// A handle to the sockets of one namespace on all nodes. Clones are cheap and can be used from any
/// thread.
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
///
/// As in Socket.IO, the namespaces `"chat"` and `"/chat"` are the same. A packet goes only to the
/// nodes that have a recipient, or that are unreachable and may have one.
///
/// # On Redis
/// The Redis backend has the same API. It does not interoperate with socket.io-redis servers, which
/// keep room membership in their own memory. It differs from a cluster as follows:
/// - Queries, `connect`, `join`, `leave` and `set_data` wait for Redis, and fail if it is
///   unavailable. After a failed `join`, the socket has joined only on its own node, so call it
///   again.
/// - Every node receives every packet. Packets from other nodes are lost while Redis is
///   unreachable, and sockets then receive a gap. Local sockets get a packet without waiting for
///   Redis.
/// - Operations apply in their order of arrival. They go to every node, but wait for an overdue one
///   only if Redis lists a selected socket on it.
/// - A dropped socket stops receiving at once. This node's later calls wait until Redis has removed
///   it, but other nodes list it until then.
/// - A crashed node's sockets stay listed, and [`server_count`](Self::server_count) includes it,
///   until its lease has expired.
/// - Do not name a room after another socket's id, because they would share one key in Redis.
/// - [`changes`](Self::changes) returns an error.
#[derive(Clone)]
pub struct Rooms {
    namespace: Arc<Namespace>,
}

/// The details of a socket on any node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SocketInfo {
    /// The socket's id.
    pub id: String,
    /// The node that it is connected to.
    pub node: String,
    /// The application data attached to the socket.
    pub data: Bytes,
    /// The rooms that it has joined, in byte order, excluding the implicit room named after its id.
    pub rooms: Vec<String>,
}

/// An error from a room operation. The state is unchanged, except after [`NotAll`](Self::NotAll) or
/// when the Redis backend does not respond.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RoomsError {
    /// A socket with this id is already connected.
    #[error(
        "a socket with the id {id:?} is already connected to {node}; give each connection a \
         unique id"
    )]
    SocketExists {
        /// The id.
        id: String,
        /// The node that the existing socket is connected to.
        node: String,
    },
    /// The socket has been disconnected.
    #[error("the socket {id:?} has been disconnected")]
    Disconnected {
        /// The socket's id.
        id: String,
    },
    /// A name is empty or contains a zero byte.
    #[error("{name:?} is not a valid {what} name: it is empty or contains a zero byte")]
    BadName {
        /// The kind of name: `"room"`, `"socket"` or `"namespace"`.
        what: &'static str,
        /// The name, truncated to 64 characters.
        name: String,
    },
    /// The operation failed for some of the selected sockets, or a node has not confirmed it yet.
    #[error("only {changed} of the selected sockets were changed: {reason}")]
    NotAll {
        /// The number of sockets for which it succeeded.
        changed: u64,
        /// A description of the failures.
        reason: String,
    },
    /// The namespace's request handlers could not be registered.
    #[error(transparent)]
    Serve(#[from] ServeError),
    /// The socket's entries could not be written, or the packet is too large.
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

    /// Registers a client on this node. `data`, such as a display name, is visible on all nodes.
    /// The socket starts in only one room, the one named after its id, for which this waits as
    /// [`Socket::join`] does.
    ///
    /// Give each connection a new id, because this fails while the old one is still connected. If
    /// two nodes connect the same id concurrently, both may succeed, and listings show only one.
    ///
    /// # Errors
    /// [`RoomsError::SocketExists`], [`RoomsError::BadName`], [`RoomsError::Presence`].
    pub async fn connect(
        &self,
        id: impl AsRef<str>,
        data: impl Into<Bytes>,
    ) -> Result<Socket, RoomsError> {
        let now = self.namespace.dispatcher.cluster_time();
        Socket::connect(&self.namespace, id.as_ref(), data.into(), false, now).await
    }

    /// Registers a client that also receives `Moved` events, for servers that track room membership
    /// themselves. Operations from well before `connected_at_ms`, a cluster time, do not apply to it.
    ///
    /// # Errors
    /// The same as for [`connect`](Self::connect).
    #[doc(hidden)] // for the npm package
    pub async fn connect_with_moves(
        &self,
        id: &str,
        data: impl Into<Bytes>,
        connected_at_ms: Option<u64>,
    ) -> Result<Socket, RoomsError> {
        let connected_at = connected_at_ms.map(WallMs);
        Socket::connect(&self.namespace, id, data.into(), true, connected_at).await
    }

    /// Records an operation on local sockets, and returns those for which no newer one supersedes it.
    /// Without a move in a room, it is a disconnect.
    #[doc(hidden)] // for the npm package, whose servers exchange operations themselves
    pub fn admit(
        &self,
        sockets: Vec<Arc<str>>,
        moved: Option<(Move, &str)>,
        stamp_ms: u64,
    ) -> Vec<Arc<str>> {
        self.namespace.admit(sockets, moved, Some(WallMs(stamp_ms)))
    }

    /// Checks that a room's name is short enough for a socket to join it.
    ///
    /// # Errors
    /// [`Error::TooLarge`].
    #[doc(hidden)] // for the npm package, whose sockets can join any room on their own server
    pub fn check_room(&self, room: &str) -> Result<(), Error> {
        self.namespace.directory.check_rooms(&[room.to_owned()])
    }

    /// Selects all sockets in the namespace.
    pub fn all(&self) -> Selection {
        Selection::new(self.clone())
    }

    /// Selects the sockets in any of these rooms, each once.
    pub fn to(&self, rooms: impl Names) -> Selection {
        self.all().to(rooms)
    }

    /// Selects all sockets except those in these rooms.
    pub fn except(&self, rooms: impl Names) -> Selection {
        self.all().except(rooms)
    }

    /// Returns the ids of the sockets in any of these rooms, on all nodes, in byte order.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn sockets(&self, rooms: impl Names) -> Result<Vec<String>, Error> {
        self.to(rooms).ids().await
    }

    /// Returns the rooms that a socket has joined, in byte order. Empty if the socket does not
    /// exist.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn rooms_of(&self, socket: impl AsRef<str>) -> Result<Vec<String>, Error> {
        self.namespace.directory.wait_for_ready().await?;
        self.namespace.directory.rooms_of(socket.as_ref()).await
    }

    /// Returns all rooms that at least one socket has joined, in byte order.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn all_rooms(&self) -> Result<Vec<String>, Error> {
        self.namespace.directory.wait_for_ready().await?;
        self.namespace.directory.all_rooms().await
    }

    /// Returns the number of sockets in a room, on all nodes.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn size(&self, room: impl AsRef<str>) -> Result<usize, Error> {
        self.namespace.directory.wait_for_ready().await?;
        self.namespace.directory.size(room.as_ref()).await
    }

    /// Returns a stream of room creations, deletions, joins and leaves on all nodes. It starts with
    /// the current state.
    ///
    /// # Errors
    /// [`Error::TooMany`] at the watch limit, [`Error::Closed`], or [`Error::Backend`] with the
    /// Redis backend, which does not support watches.
    pub async fn changes(&self) -> Result<RoomChanges, Error> {
        self.namespace.directory.wait_for_ready().await?;
        RoomChanges::open(&self.namespace.directory).await
    }

    /// Returns the number of nodes that have opened this namespace, including this one.
    pub fn server_count(&self) -> usize {
        self.namespace
            .dispatcher
            .other_nodes(&self.namespace.request_name)
            .len()
            + 1
    }

    /// Sends a message to the other servers of this namespace instead of their clients. It is
    /// delivered to the handlers registered with [`on_server_side`](Self::on_server_side). Drop the
    /// replies if you do not need them. It is held for a server that is paused or cut off, which may
    /// handle it after its reply has timed out.
    ///
    /// # Errors
    /// [`RequestError`] if the message was not sent to any node.
    pub fn server_side_emit(
        &self,
        payload: impl Into<Bytes>,
    ) -> Result<Replies<Bytes>, RequestError> {
        let (namespace, payload) = (&self.namespace, payload.into());
        let (name, requests) = (namespace.server_side_name(), namespace.requests());
        requests.check_size(&payload)?;
        let servers = Targets::all(namespace.dispatcher.route(&name)).awaited();
        requests.resumable().ask_unchecked(servers, &name, payload)
    }

    /// Handles messages sent with [`server_side_emit`](Self::server_side_emit) until the returned
    /// guard is dropped.
    ///
    /// A node has one handler for each namespace, so put the event's name in the payload.
    ///
    /// # Errors
    /// The same as for [`Requests::serve_bytes`](headcount_rpc::Requests::serve_bytes).
    pub async fn on_server_side<R, F>(
        &self,
        handler: impl FnMut(Asked<Bytes>) -> F + Send + 'static,
    ) -> Result<Serving, ServeError>
    where
        R: Into<Bytes>,
        F: Future<Output = R> + Send + 'static,
    {
        self.namespace
            .requests()
            .serve_bytes(&self.namespace.server_side_name(), handler)
            .await
    }
}

impl fmt::Debug for Rooms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rooms")
            .field("namespace", &self.namespace.name)
            .finish_non_exhaustive()
    }
}

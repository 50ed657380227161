//! Sockets: the handle through which a connected client receives packets and joins rooms.

use std::fmt;
use std::pin::Pin;
use std::sync::mpsc::TryRecvError;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor;
use headcount_presence::DisconnectReason;
use headcount_presence::pubsub::{Mailbox, MailboxEvent};

use super::acks::AckForwarder;
use super::local_sockets::LocalSocket;
use super::namespace::Namespace;
use super::session::SocketWrite;
use super::{Names, Rooms, RoomsError, Selection};

/// A connected client, and the stream of events sent to it. Dropping the socket disconnects it and
/// removes it from all rooms on all nodes.
///
/// Up to [`subscriber_queue`](headcount_presence::Limits::subscriber_queue) packets are queued for a socket. A
/// client that falls further behind loses the oldest, and [`SocketEvent::Gap`] reports how many. It
/// never blocks other clients or nodes.
#[must_use = "a socket is disconnected when this is dropped"]
pub struct Socket {
    namespace: Arc<Namespace>,
    id: Arc<str>,
    mailbox: Arc<Mailbox<SocketEvent>>,
    disconnect_reason: Arc<OnceLock<DisconnectReason>>,
    /// False in Node.js, whose calls are synchronous.
    waits_for_peers: bool,
}

/// An event received by a socket.
#[derive(Debug)]
#[non_exhaustive]
pub enum SocketEvent {
    /// A packet.
    Packet(Packet),
    /// Packets or room operations may have been lost at this point in the stream: the socket was too
    /// slow, another node has crashed or was unreachable for long, or the connection to Redis broke.
    /// The socket stays connected.
    ///
    /// A gap of unknown size goes to all sockets of the namespace on this node, unless its cause is
    /// that a node learned late of a join or a new socket.
    Gap {
        /// The number of lost packets, or zero if it is unknown.
        missed: u64,
    },
    /// The socket was added to or removed from rooms through a selection. Sent only to sockets
    /// created with `Rooms::connect_with_moves`.
    #[doc(hidden)] // for the npm package
    Moved {
        /// True if the socket was added, false if it was removed.
        joined: bool,
        /// The rooms.
        rooms: Vec<String>,
    },
}

impl MailboxEvent for SocketEvent {
    fn gap(missed: u64) -> Self {
        Self::Gap { missed }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Packet(packet) => packet.payload.len(),
            Self::Gap { .. } | Self::Moved { .. } => 0,
        }
    }

    fn discard(self) {
        // The last packet of a round sends its reply when it is dropped, which takes locks.
        if matches!(&self, Self::Packet(packet) if packet.wants_reply()) {
            executor::spawn(async move { drop(self) });
        }
    }
}

/// A packet for a socket.
#[derive(Debug)]
#[non_exhaustive]
pub struct Packet {
    /// The packet's content.
    pub payload: Bytes,
    /// The id of the sending socket, or `None` if a server sent the packet.
    pub from: Option<Arc<str>>,
    pub(super) round: Option<(Arc<str>, Arc<AckForwarder>)>,
}

impl Packet {
    /// Whether the sender expects a reply.
    pub fn wants_reply(&self) -> bool {
        self.round.is_some()
    }

    /// Replies to the sender. Does nothing if the sender expects no reply.
    pub fn reply(self, payload: impl Into<Bytes>) {
        if let Some((socket, round)) = self.round {
            round.reply(&socket, &payload.into());
        }
    }
}

/// It borrows nothing, so a game loop can keep it while the socket receives.
type WriteFuture = Pin<Box<dyn Future<Output = Result<(), RoomsError>> + Send + Sync>>;

impl Socket {
    pub(super) async fn connect(
        namespace: &Arc<Namespace>,
        id: &str,
        data: Bytes,
        wants_moves: bool,
        connected_at: Option<WallMs>,
    ) -> Result<Self, RoomsError> {
        let (id, mailbox): (Arc<str>, _) = (
            id.into(),
            Mailbox::with_budget(
                namespace.dispatcher.limits().subscriber_queue,
                namespace.dispatcher.queue_budget(),
            ),
        );
        let session = namespace.directory.session(&id);
        let local = LocalSocket {
            id: Arc::clone(&id),
            mailbox: Arc::clone(&mailbox),
            session,
            wants_moves,
            connected_at,
            disconnect_reason: Arc::default(),
        };
        // Create the handle first, so that an error or a cancellation disconnects the socket.
        let socket = Self {
            namespace: Arc::clone(namespace),
            id,
            mailbox,
            disconnect_reason: Arc::clone(&local.disconnect_reason),
            waits_for_peers: !wants_moves,
        };
        namespace.connect(local, &data).await?;
        if socket.waits_for_peers {
            namespace.confirm_connect(Arc::clone(&socket.id)).await;
        }
        Ok(socket)
    }

    /// Returns the socket's id, which is also the name of the socket's own room.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the next event, or `None` once the socket is disconnected or the node has stopped.
    /// Cancel safe: no event is lost.
    pub async fn recv(&mut self) -> Option<SocketEvent> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<SocketEvent, TryRecvError> {
        executor::try_recv(self)
    }

    /// Returns why the socket was disconnected, or `None` while it is connected. It is always set
    /// once [`recv`](Self::recv) has returned `None`.
    pub fn disconnect_reason(&self) -> Option<DisconnectReason> {
        self.disconnect_reason.get().copied()
    }

    /// Joins rooms. A packet that any node sends to them afterwards arrives, or the socket gets a
    /// [gap](SocketEvent::Gap).
    ///
    /// The socket has joined after the first poll. In a cluster, the first socket of a room on this node
    /// then waits for a round trip to the other nodes, as a subscription does.
    ///
    /// # Errors
    /// [`RoomsError::Disconnected`], [`RoomsError::BadName`], [`RoomsError::Presence`].
    pub fn join(&self, rooms: impl Names) -> WriteFuture {
        let rooms = rooms.names();
        let (namespace, id) = (Arc::clone(&self.namespace), Arc::clone(&self.id));
        let waits_for_peers = self.waits_for_peers;
        Box::pin(async move {
            namespace.join(&id, rooms.clone())?.wait().await?;
            if waits_for_peers {
                namespace.confirm_join(vec![id], &rooms).await;
            }
            Ok(())
        })
    }

    /// Leaves rooms.
    ///
    /// # Errors
    /// [`RoomsError::Disconnected`], [`RoomsError::Presence`].
    pub fn leave(&self, rooms: impl Names) -> WriteFuture {
        let rooms = rooms.names();
        self.write(|namespace, id| namespace.leave(id, rooms))
    }

    /// Leaves all rooms that the socket has joined.
    ///
    /// # Errors
    /// The same as for [`leave`](Self::leave).
    pub fn leave_all(&self) -> WriteFuture {
        self.write(|namespace, id| namespace.leave(id, namespace.rooms_of(id)))
    }

    /// Returns the rooms that the socket has joined, in byte order.
    pub fn rooms(&self) -> Vec<String> {
        self.namespace.rooms_of(&self.id)
    }

    /// Replaces the socket's data, which is visible on all nodes.
    ///
    /// # Errors
    /// [`RoomsError::Disconnected`], [`RoomsError::Presence`].
    pub fn set_data(&self, data: impl Into<Bytes>) -> WriteFuture {
        let data = data.into();
        self.write(move |namespace, id| namespace.set_data(id, &data))
    }

    fn write(
        &self,
        write: impl FnOnce(&Namespace, &str) -> Result<SocketWrite, RoomsError> + Send + Sync + 'static,
    ) -> WriteFuture {
        let namespace = Arc::clone(&self.namespace);
        let id = Arc::clone(&self.id);
        Box::pin(async move { Ok(write(&namespace, &id)?.wait().await?) })
    }

    /// Selects all other sockets in the namespace.
    pub fn others(&self) -> Selection {
        Selection::new(Rooms::new(Arc::clone(&self.namespace))).sent_by(&self.id)
    }

    /// Selects the other sockets in any of these rooms.
    pub fn to(&self, rooms: impl Names) -> Selection {
        self.others().to(rooms)
    }
}

impl Stream for Socket {
    type Item = SocketEvent;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<SocketEvent>> {
        self.mailbox.poll_next(context)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.namespace.disconnect(&self.id, &self.mailbox);
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

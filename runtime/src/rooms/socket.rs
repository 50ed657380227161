//! A connected client's end: what comes for it, and what it joins.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use headcount_presence::pubsub::{Lossy, Mailbox};

use super::acks::Replying;
use super::namespace::Namespace;
use super::sockets::Seat;
use super::{Names, Rooms, RoomsError, Selection};

/// A connected client: a stream of what is sent to it. Dropping it disconnects it, and takes it out of every room on
/// every node.
///
/// At most [`subscriber_queue`](crate::Limits::subscriber_queue) packets wait for it. A slower client loses the oldest,
/// and [`SocketEvent::Gap`] says how many; no other client and no node waits for it.
#[must_use = "a socket is disconnected when this is dropped"]
pub struct Socket {
    namespace: Arc<Namespace>,
    id: Arc<str>,
    mailbox: Arc<Mailbox<SocketEvent>>,
}

/// What a socket gets.
#[derive(Debug)]
#[non_exhaustive]
pub enum SocketEvent {
    /// A packet.
    Packet(Packet),
    /// Packets are missing here, because this socket was slow, or because a connection to another node or to the Redis
    /// was lost.
    Gap {
        /// How many; zero when that cannot be known, because the connection was lost.
        missed: u64,
    },
    /// Others have put it into rooms, or taken it out. Only those hear it that keep rooms of their own.
    #[doc(hidden)] // for the npm package
    Moved {
        /// Into them.
        joined: bool,
        /// The rooms.
        rooms: Vec<String>,
    },
}

impl Lossy for SocketEvent {
    fn gap(missed: u64) -> Self {
        Self::Gap { missed }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Packet(packet) => packet.payload.len(),
            Self::Gap { .. } | Self::Moved { .. } => 0,
        }
    }
}

/// A packet for a socket.
#[derive(Debug)]
#[non_exhaustive]
pub struct Packet {
    /// What was sent.
    pub payload: Bytes,
    /// The socket that sent it; `None` when a server did.
    pub from: Option<Arc<str>>,
    pub(super) round: Option<(Arc<str>, Arc<Replying>)>,
}

impl Packet {
    /// Whether its sender waits for a reply.
    pub fn wants_reply(&self) -> bool {
        self.round.is_some()
    }

    /// Replies to the sender, if it waits for that.
    pub fn reply(self, payload: impl Into<Bytes>) {
        if let Some((socket, round)) = self.round {
            round.reply(&socket, &payload.into());
        }
    }
}

impl Socket {
    pub(super) async fn connect(
        namespace: &Arc<Namespace>,
        id: &str,
        data: Bytes,
        hears_moves: bool,
    ) -> Result<Self, RoomsError> {
        let (id, mailbox): (Arc<str>, _) =
            (id.into(), Arc::new(Mailbox::new(namespace.exchange.limits().subscriber_queue)));
        let session = namespace.directory.session(&id);
        let seat = Seat { id: Arc::clone(&id), mailbox: Arc::clone(&mailbox), session, hears_moves };
        // From here on it is disconnected when this is given up.
        let socket = Self { namespace: Arc::clone(namespace), id, mailbox };
        namespace.connect(seat, &data).await?;
        Ok(socket)
    }

    /// Its id, which is also the name of a room that only this socket is in.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The next event; `None` when the socket has been disconnected or the node has ended. Safe to cancel: no event is
    /// lost.
    pub async fn recv(&mut self) -> Option<SocketEvent> {
        self.next().await
    }

    /// Joins rooms.
    ///
    /// # Errors
    /// [`RoomsError::Disconnected`], [`RoomsError::BadName`], [`RoomsError::Presence`].
    pub async fn join(&self, rooms: impl Names) -> Result<(), RoomsError> {
        Ok(self.namespace.join(&self.id, rooms.names())?.done().await?)
    }

    /// Leaves rooms.
    ///
    /// # Errors
    /// [`RoomsError::Disconnected`], [`RoomsError::Presence`].
    pub async fn leave(&self, rooms: impl Names) -> Result<(), RoomsError> {
        Ok(self.namespace.leave(&self.id, rooms.names())?.done().await?)
    }

    /// Leaves all rooms that it has joined.
    ///
    /// # Errors
    /// As [`leave`](Self::leave).
    pub async fn leave_all(&self) -> Result<(), RoomsError> {
        self.leave(self.rooms()).await
    }

    /// The rooms that it has joined, in byte order.
    pub fn rooms(&self) -> Vec<String> {
        self.namespace.rooms_of(&self.id)
    }

    /// Changes what is known of it on all nodes.
    ///
    /// # Errors
    /// [`RoomsError::Disconnected`], [`RoomsError::Presence`].
    pub async fn set_data(&self, data: impl Into<Bytes>) -> Result<(), RoomsError> {
        Ok(self.namespace.set_data(&self.id, &data.into())?.done().await?)
    }

    /// All sockets of the namespace but this one.
    pub fn others(&self) -> Selection {
        Selection::new(Rooms::new(Arc::clone(&self.namespace))).sent_by(&self.id)
    }

    /// The sockets in any of these rooms but this one.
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
        f.debug_struct("Socket").field("id", &self.id).finish_non_exhaustive()
    }
}

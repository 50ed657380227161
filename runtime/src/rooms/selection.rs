//! Which sockets are meant, and what is done with them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_presence::Error;

use super::order::{Choice, Order};
use super::{Acks, Names, Rooms, RoomsError, SocketInfo};
use crate::requests::carrier::To;

/// Sockets, on any node: those that [`Rooms`], a [`Socket`](super::Socket) or an [`Emitter`](super::Emitter) has
/// chosen. A socket in several chosen rooms is chosen once.
///
/// A selection reaches the sockets that this node, or the emitter's, has heard of. A socket that has just joined on
/// another node may not be among them yet.
#[derive(Clone)]
#[must_use = "nothing happens before something is sent or asked"]
pub struct Selection<By = Rooms> {
    /// What reaches the sockets.
    pub(super) by: By,
    pub(super) choice: Choice,
    from: Option<String>,
    local: bool,
    pub(super) volatile: bool,
}

impl<By> Selection<By> {
    pub(super) fn new(by: By) -> Self {
        Self { by, choice: Choice::default(), from: None, local: false, volatile: false }
    }

    /// Those in any of these rooms, and of any that were chosen before. The id of a socket is the name of its own room.
    pub fn to(mut self, rooms: impl Names) -> Self {
        self.choice.to.get_or_insert_default().extend(rooms.names());
        self
    }

    /// But none that is in one of these rooms.
    pub fn except(mut self, rooms: impl Names) -> Self {
        self.choice.except.extend(rooms.names());
        self
    }

    /// For packets that are worthless when they are late, such as positions: a socket that has others waiting does not
    /// get them, and does not hear of a gap.
    pub fn volatile(mut self) -> Self {
        self.volatile = true;
        self
    }
}

// All that concerns other nodes is a future, so that it may wait without a change of the API.
#[allow(clippy::unused_async)]
impl Selection {
    /// All but the sender.
    pub(super) fn sent_by(mut self, socket: &str) -> Self {
        self.from = Some(socket.to_owned());
        self.except(socket)
    }

    /// Only those of this node.
    pub fn local(mut self) -> Self {
        self.local = true;
        self
    }

    /// Sends them a packet: to those of this node at once, and once to each node that has others. Packets of one sender
    /// arrive in their order.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::Closed`]; no socket gets it.
    pub async fn broadcast(self, packet: impl Into<Bytes>) -> Result<(), Error> {
        let packet = packet.into();
        self.by.namespace.check_packet(&packet)?;
        let to = self.recipients()?;
        let Self { by: Rooms { namespace }, choice, from, volatile, .. } = self;
        let order = Order::Packet { choice, from, volatile };
        // This node's sockets do not wait for the network.
        namespace.carry_out(order.clone(), &packet);
        namespace.tell(&to, &order, &packet);
        Ok(())
    }

    /// The other nodes that have a socket in a chosen room.
    ///
    /// # Errors
    /// [`Error::Closed`].
    #[doc(hidden)] // for the npm package, whose servers tell each other more than a packet
    pub fn nodes(&self) -> Result<Vec<NodeId>, Error> {
        match self.recipients()? {
            To::Nodes(nodes) => Ok(nodes),
            To::All => Ok(self.by.namespace.exchange.others(&self.by.namespace.topic)),
        }
    }

    /// Sends a packet to those of them that these other nodes have.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::Closed`]; no socket gets it.
    #[doc(hidden)] // as above
    pub fn broadcast_at(self, nodes: Vec<NodeId>, packet: impl Into<Bytes>) -> Result<(), Error> {
        let packet = packet.into();
        self.by.namespace.check_packet(&packet)?;
        let order = Order::Packet { choice: self.choice, from: self.from, volatile: self.volatile };
        self.by.namespace.tell(&To::Nodes(nodes), &order, &packet);
        Ok(())
    }

    /// Sends them a packet and waits for what each replies with [`Packet::reply`](super::Packet::reply), at most for
    /// `within`.
    ///
    /// # Errors
    /// [`RoomsError::Presence`] when the packet is too large, [`RoomsError::Request`]; no socket gets it.
    pub async fn ask(self, packet: impl Into<Bytes>, within: Duration) -> Result<Acks, RoomsError> {
        let packet = packet.into();
        self.by.namespace.check_packet(&packet)?;
        let to = self.recipients()?;
        self.by.namespace.ask(self.choice, self.from, to, &packet, within).await
    }

    /// Puts them into rooms. Returns when they are in them on every node, so that a packet of any live node to the
    /// rooms reaches them. That takes a round trip from their node to the slowest other, and `subscribe_wait` at most.
    ///
    /// # Errors
    /// [`RoomsError::BadName`]; [`RoomsError::NotAll`], [`RoomsError::Request`], [`RoomsError::Presence`].
    pub async fn join(self, rooms: impl Names) -> Result<(), RoomsError> {
        let rooms = rooms.names();
        super::namespace::check_names("room", &rooms)?;
        self.change(|choice| Order::Join { choice, rooms }).await
    }

    /// Takes them out of rooms. Returns when that is done on every node.
    ///
    /// # Errors
    /// [`RoomsError::NotAll`], [`RoomsError::Request`], [`RoomsError::Presence`].
    pub async fn leave(self, rooms: impl Names) -> Result<(), RoomsError> {
        self.change(|choice| Order::Leave { choice, rooms: rooms.names() }).await
    }

    /// Disconnects them: their streams end after what is queued. Returns when that is done on every node.
    ///
    /// # Errors
    /// [`RoomsError::NotAll`], [`RoomsError::Request`], [`RoomsError::Presence`].
    pub async fn disconnect(self) -> Result<(), RoomsError> {
        self.change(|choice| Order::Disconnect { choice }).await
    }

    async fn change(self, order: impl FnOnce(Choice) -> Order) -> Result<(), RoomsError> {
        let to = self.recipients()?;
        self.by.namespace.change(to, order(self.choice)).await
    }

    /// Their ids, in byte order, from this node's replica.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn ids(self) -> Result<Vec<String>, Error> {
        if self.local {
            return Ok(self.by.namespace.ids_here(&self.choice));
        }
        Ok(self.by.namespace.directory.ids(&self.choice).await?.into_iter().collect())
    }

    /// All that is known of them, by id, from this node's replica.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn fetch_sockets(self) -> Result<Vec<SocketInfo>, Error> {
        let namespace = Arc::clone(&self.by.namespace);
        namespace.directory.infos(&self.ids().await?).await
    }

    /// The other nodes that have to hear of it.
    fn recipients(&self) -> Result<To, Error> {
        if self.local {
            return Ok(To::Nodes(Vec::new()));
        }
        let servers = self.by.namespace.exchange.others(&self.by.namespace.topic);
        self.by.namespace.directory.recipients(&self.choice, servers)
    }
}

impl<By> fmt::Debug for Selection<By> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Selection").field("choice", &self.choice).field("local", &self.local).finish_non_exhaustive()
    }
}

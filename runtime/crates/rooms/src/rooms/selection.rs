//! Socket selections and the operations on them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_presence::Error;

use super::command::{RoomCommand, SocketFilter};
use super::routing::{CommandKind, Targets};
use super::{Acks, Names, Rooms, RoomsError, SocketInfo};
use headcount_rpc::transport::Recipients;

/// A set of sockets on any nodes, selected through [`Rooms`], a [`Socket`](super::Socket) or an
/// [`Emitter`](super::Emitter). A socket that is in several selected rooms is included once.
///
/// A selection is resolved from the replica of this node, or of the emitter's node. It may not yet
/// include a socket that has just joined on another node.
///
/// Joins, leaves and disconnects are held for a node that is paused or cut off, and take effect when
/// it returns, unless a newer operation has superseded them. If that node is known to have a socket in
/// a selected room, they wait for it for 5 seconds, and then fail with [`RoomsError::NotAll`]. After
/// 40 seconds of outage nothing is held, and they fail at once.
///
/// They wait for any other node only until it is overdue, which takes about half a second, so a socket
/// that has joined there during the outage is changed after the call has succeeded. With a
/// `subscribe_wait` above its default, or if this node seems to be the one that is cut off, they wait
/// for every node that may have such a socket.
///
/// An empty list of rooms selects no socket.
#[derive(Clone)]
#[must_use = "a selection does nothing until it is used to send or query"]
pub struct Selection<By = Rooms> {
    /// The handle through which the sockets are reached.
    pub(super) source: By,
    pub(super) filter: SocketFilter,
    from: Option<String>,
    local: bool,
    pub(super) volatile: bool,
}

impl<By> Selection<By> {
    pub(super) fn new(source: By) -> Self {
        Self {
            source,
            filter: SocketFilter::default(),
            from: None,
            local: false,
            volatile: false,
        }
    }

    /// Selects the sockets in any of these rooms, in addition to rooms given earlier. Use a
    /// socket's id to select that socket.
    pub fn to(mut self, rooms: impl Names) -> Self {
        self.filter.to.get_or_insert_default().extend(rooms.names());
        self
    }

    /// Excludes the sockets in any of these rooms.
    pub fn except(mut self, rooms: impl Names) -> Self {
        self.filter.except.extend(rooms.names());
        self
    }

    /// Marks the packet as useless when late, such as a position update. A socket that already has
    /// queued packets skips it, without a gap event.
    pub fn volatile(mut self) -> Self {
        self.volatile = true;
        self
    }
}

// Every method that involves other nodes is async, so that it can wait in a later version without
// an API change.
#[allow(clippy::unused_async)]
impl Selection {
    /// Sets the sender and excludes it.
    pub(super) fn sent_by(mut self, socket: &str) -> Self {
        self.from = Some(socket.to_owned());
        self.except(socket)
    }

    /// Restricts the selection to this node's sockets.
    pub fn local(mut self) -> Self {
        self.local = true;
        self
    }

    /// Sends a packet to the selected sockets. It is delivered to local sockets immediately and
    /// sent once to each other node that has any. Packets from one sender arrive in order, and are
    /// held for a node that is paused or cut off, and until this node is ready.
    ///
    /// # Errors
    /// [`Error::TooLarge`] or [`Error::Closed`]. No socket receives the packet.
    pub async fn broadcast(self, packet: impl Into<Bytes>) -> Result<(), Error> {
        let packet = packet.into();
        self.source.namespace.check_packet(&packet)?;
        let mut to = self.targets(CommandKind::Packet)?.into_recipients();
        // Until it is ready, this node does not know where the sockets are.
        if let Some(replica) = self.source.namespace.directory.replica()?
            && !self.local
            && replica.shared().read(|state, _| state.is_early())
        {
            to = Recipients::All;
        }
        let Self {
            source: Rooms { namespace },
            filter,
            from,
            volatile,
            ..
        } = self;
        let command = RoomCommand::Packet {
            filter,
            from,
            volatile,
        };
        // Local sockets do not wait for the network.
        namespace.execute_local(command.clone(), &packet);
        namespace.send(&to, &command, &packet);
        Ok(())
    }

    /// Returns the other nodes that may have a socket in a selected room.
    ///
    /// # Errors
    /// [`Error::Closed`].
    #[doc(hidden)] // for the npm package, whose servers exchange more than the packet
    pub fn nodes(&self) -> Result<Vec<NodeId>, Error> {
        match self.targets(CommandKind::Packet)?.into_recipients() {
            Recipients::Nodes(nodes) => Ok(nodes),
            Recipients::All => Ok(self
                .source
                .namespace
                .dispatcher
                .other_nodes(&self.source.namespace.request_name)),
        }
    }

    /// Sends a packet to the selected sockets on the given remote nodes only.
    ///
    /// # Errors
    /// [`Error::TooLarge`] or [`Error::Closed`]. No socket receives the packet.
    #[doc(hidden)] // as above
    pub fn broadcast_at(self, nodes: Vec<NodeId>, packet: impl Into<Bytes>) -> Result<(), Error> {
        let packet = packet.into();
        self.source.namespace.check_packet(&packet)?;
        let command = RoomCommand::Packet {
            filter: self.filter,
            from: self.from,
            volatile: self.volatile,
        };
        self.source
            .namespace
            .send(&Recipients::Nodes(nodes), &command, &packet);
        Ok(())
    }

    /// Sends a packet to the selected sockets and collects the replies that they send with
    /// [`Packet::reply`](super::Packet::reply), for at most `timeout`. It waits for a node that is
    /// paused or cut off if a [`disconnect`](Self::disconnect) would. That node's sockets may also
    /// receive the packet after the replies have ended.
    ///
    /// It does not wait for a node that has crashed.
    ///
    /// # Errors
    /// [`RoomsError::Presence`] if the packet is too large, or [`RoomsError::Request`]. No socket
    /// receives the packet.
    pub async fn ask(
        self,
        packet: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Acks, RoomsError> {
        let packet = packet.into();
        self.source.namespace.check_packet(&packet)?;
        self.wait_for_ready().await?;
        let targets = self.targets(CommandKind::Request)?;
        self.source
            .namespace
            .ask(self.filter, self.from, targets, &packet, timeout)
            .await
    }

    /// Adds the selected sockets to rooms. Returns once the change has replicated, so that a packet
    /// sent to these rooms from any live node reaches them. This takes a round trip from their node
    /// to the slowest other node that is not overdue, and at most `subscribe_wait`. If a node has not
    /// confirmed the change by then, the sockets get a [gap](super::SocketEvent::Gap) when it does.
    ///
    /// # Errors
    /// [`RoomsError::BadName`]; [`RoomsError::NotAll`], [`RoomsError::Request`],
    /// [`RoomsError::Presence`].
    pub async fn join(self, rooms: impl Names) -> Result<(), RoomsError> {
        let rooms = rooms.names();
        super::namespace::check_names("room", &rooms)?;
        self.execute(|filter| RoomCommand::Join { filter, rooms })
            .await
    }

    /// Removes the selected sockets from rooms. Returns when every affected node has done so.
    ///
    /// # Errors
    /// [`RoomsError::NotAll`], [`RoomsError::Request`], [`RoomsError::Presence`].
    pub async fn leave(self, rooms: impl Names) -> Result<(), RoomsError> {
        self.execute(|filter| RoomCommand::Leave {
            filter,
            rooms: rooms.names(),
        })
        .await
    }

    /// Disconnects the selected sockets. Their streams end after the events that are already
    /// queued. Returns when every affected node has done so.
    ///
    /// # Errors
    /// [`RoomsError::NotAll`], [`RoomsError::Request`], [`RoomsError::Presence`].
    pub async fn disconnect(self) -> Result<(), RoomsError> {
        self.execute(|filter| RoomCommand::Disconnect { filter })
            .await
    }

    async fn execute(
        self,
        command: impl FnOnce(SocketFilter) -> RoomCommand,
    ) -> Result<(), RoomsError> {
        let command = command(self.filter.clone());
        self.wait_for_ready().await?;
        let targets = self.targets(command.kind())?;
        self.source.namespace.execute(targets, command).await
    }

    /// Returns the ids of the selected sockets, in byte order, from the local replica.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn ids(self) -> Result<Vec<String>, Error> {
        if self.local {
            return Ok(self.source.namespace.local_ids(&self.filter));
        }
        self.wait_for_ready().await?;
        Ok(self
            .source
            .namespace
            .directory
            .ids(&self.filter)
            .await?
            .into_iter()
            .collect())
    }

    /// Returns the details of the selected sockets, sorted by id, from the local replica.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn fetch_sockets(self) -> Result<Vec<SocketInfo>, Error> {
        let namespace = Arc::clone(&self.source.namespace);
        namespace.directory.infos(&self.ids().await?).await
    }

    /// Waits until this node knows where the selected sockets are.
    async fn wait_for_ready(&self) -> Result<(), Error> {
        if self.local {
            return Ok(());
        }
        self.source.namespace.directory.wait_for_ready().await
    }

    /// The other nodes that must receive the command.
    fn targets(&self, kind: CommandKind) -> Result<Targets, Error> {
        if self.local {
            return Ok(Targets::none());
        }
        let namespace = &self.source.namespace;
        let route = |name: &str| namespace.dispatcher.route(name);
        let name = &namespace.request_name;
        Targets::select(&namespace.directory, &self.filter, kind, name, route)
    }
}

impl<By> fmt::Debug for Selection<By> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Selection")
            .field("choice", &self.filter)
            .field("local", &self.local)
            .finish_non_exhaustive()
    }
}

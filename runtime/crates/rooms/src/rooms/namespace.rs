//! Per-node namespace state: the local sockets, and the execution of commands from other nodes.
//!
//! Each namespace has its own [queue](super::command_queue) for incoming commands. If the queue
//! overflows, all local sockets of the namespace receive a gap event.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor;
use headcount_cluster::{NodeId, WallMs};
use headcount_presence::pubsub::{Delivery, Mailbox};
use headcount_presence::{DisconnectReason, Error};
use parking_lot::Mutex;

use super::ack_collector::AckRounds;
use super::acks::{self, AckForwarder, Acks};
use super::command::{CommandResult, RoomCommand, SocketFilter, decode_stamp, encode_stamp};
use super::command_queue::CommandQueue;
use super::directory::{Directory, DirectoryStore};
use super::keys::SocketChange;
use super::local_sockets::{LocalSocket, LocalSockets};
use super::operation_order::{Move, RecentMoves, supersedes};
use super::routing::Targets;
use super::session::{SocketSession, SocketWrite};
use super::socket::{Packet, SocketEvent};
use super::{Rooms, RoomsError};
use crate::application::Application;
use headcount_rpc::transport::Recipients;
use headcount_rpc::{
    Dispatcher, IncomingRequest, ReceiverEvent, Replies, RequestError, Requests, Serving, envelope,
};

/// A node's namespaces, by qualified name.
#[derive(Debug, Default)]
pub struct Namespaces(tokio::sync::Mutex<BTreeMap<String, Weak<Namespace>>>);

impl Namespaces {
    /// Returns a handle to a namespace, opening the namespace unless an earlier handle still
    /// exists.
    pub async fn open(
        &self,
        application: &Application,
        name: &str,
        me: NodeId,
        store: DirectoryStore,
        dispatcher: &Arc<Dispatcher>,
    ) -> Result<Rooms, RoomsError> {
        let name = &*application.qualify(&normalize_name(name)?);
        let mut open = self.0.lock().await;
        open.retain(|_, namespace| namespace.strong_count() > 0);
        if let Some(namespace) = open.get(name).and_then(Weak::upgrade) {
            return Ok(Rooms::new(namespace));
        }
        let namespace = Namespace::open(name, me, store, dispatcher).await?;
        open.insert(name.to_owned(), Arc::downgrade(&namespace));
        Ok(Rooms::new(namespace))
    }
}

/// The sockets to which an operation applies, each with the rooms that it joins or leaves.
type Selected = BTreeMap<Arc<str>, (LocalSocket, Vec<String>)>;

pub(crate) struct Namespace {
    pub(super) name: Box<str>,
    /// The request name under which commands from other nodes arrive.
    pub(super) request_name: String,
    pub(super) dispatcher: Arc<Dispatcher>,
    pub(super) directory: Directory,
    pub(super) rounds: Arc<AckRounds>,
    sockets: Mutex<LocalSockets>,
    moves: Mutex<RecentMoves<Arc<str>>>,
    /// Keeps the request handlers registered while the namespace exists. Set once both are
    /// registered.
    serving: OnceLock<[Serving; 2]>,
}

impl Namespace {
    async fn open(
        name: &str,
        me: NodeId,
        store: DirectoryStore,
        dispatcher: &Arc<Dispatcher>,
    ) -> Result<Arc<Self>, RoomsError> {
        let namespace = Arc::new(Self {
            name: name.into(),
            request_name: request_name(name),
            dispatcher: Arc::clone(dispatcher),
            directory: Directory::new(store, me, name),
            rounds: Arc::default(),
            sockets: Mutex::default(),
            moves: Mutex::default(),
            serving: OnceLock::new(),
        });
        let (queue, enqueue) = CommandQueue::open(name.to_owned());
        executor::spawn(run_commands(Arc::downgrade(&namespace), queue));
        // Serve replies first, so that any node that can receive a command can also route its
        // sockets' replies.
        let acks = dispatcher
            .serve(
                &acks::request_name(name),
                Arc::clone(&namespace.rounds).receiver(),
            )
            .await?;
        let serving = [
            acks,
            dispatcher
                .serve(&namespace.request_name, Arc::new(enqueue))
                .await?,
        ];
        // Cannot fail: the namespace was just created and nothing else sets this.
        let _ = namespace.serving.set(serving);
        Ok(namespace)
    }

    pub(super) fn requests(&self) -> Requests {
        Requests::new(&self.dispatcher)
    }

    /// The request name for server-to-server messages.
    pub(super) fn server_side_name(&self) -> String {
        format!("servers:{}", self.name)
    }

    // ---- local sockets

    /// Connects a socket, whose id must be unused. After an error it may still be registered, so
    /// the caller must drop its `Socket`.
    pub(super) async fn connect(&self, socket: LocalSocket, data: &[u8]) -> Result<(), RoomsError> {
        check_name("socket", &socket.id)?;
        // An entry that names this node may be left over from a socket that has just disconnected.
        if let Some(node) = self
            .directory
            .node_of(&socket.id)
            .await?
            .filter(|node| node != self.directory.me.as_str())
        {
            return Err(RoomsError::SocketExists {
                id: socket.id.to_string(),
                node,
            });
        }
        Ok(self.register(socket, data)?.wait().await?)
    }

    fn register(&self, socket: LocalSocket, data: &[u8]) -> Result<SocketWrite, RoomsError> {
        let (id, session) = (Arc::clone(&socket.id), socket.session.clone());
        let mut sockets = self.sockets.lock();
        let Some(is_first) = sockets.add(socket) else {
            let node = self.directory.me.to_string();
            return Err(RoomsError::SocketExists {
                id: id.to_string(),
                node,
            });
        };
        if is_first {
            self.directory.add_node_rooms(&["".into()])?;
        }
        Ok(self.directory.write_socket(&session, &id, data)?)
    }

    pub(super) fn join(&self, id: &str, mut rooms: Vec<String>) -> Result<SocketWrite, RoomsError> {
        check_names("room", &rooms)?;
        self.directory.check_rooms(&rooms)?;
        let mut sockets = self.sockets.lock();
        let session = session_of(&sockets, id)?;
        rooms.retain(|room| !sockets.is_in(id, room));
        let new = sockets.join(id, &rooms).unwrap_or_default();
        let opened = self.directory.add_node_rooms(&new);
        let joined = opened.and_then(|()| {
            session.write(
                &self.directory.keys,
                id,
                SocketChange::Joined(rooms.clone()),
            )
        });
        if joined.is_err() {
            // Roll back the whole join. Use one write for each room, because a rejected name would
            // be rejected again.
            sockets.leave(id, &rooms);
            for room in rooms {
                let _ = session.write(&self.directory.keys, id, SocketChange::Left(vec![room]));
            }
            let _ = self.directory.remove_node_rooms(&new);
        }
        Ok(joined?)
    }

    pub(super) fn leave(&self, id: &str, rooms: Vec<String>) -> Result<SocketWrite, RoomsError> {
        let mut sockets = self.sockets.lock();
        let session = session_of(&sockets, id)?;
        let empty = sockets.leave(id, &rooms).unwrap_or_default();
        let written = session.write(&self.directory.keys, id, SocketChange::Left(rooms))?;
        self.directory.remove_node_rooms(&empty)?;
        Ok(written)
    }

    pub(super) fn set_data(&self, id: &str, data: &[u8]) -> Result<SocketWrite, RoomsError> {
        let sockets = self.sockets.lock();
        Ok(self
            .directory
            .write_socket(&session_of(&sockets, id)?, id, data)?)
    }

    pub(super) fn rooms_of(&self, id: &str) -> Vec<String> {
        self.sockets.lock().rooms_of(id)
    }

    pub(super) fn local_ids(&self, filter: &SocketFilter) -> Vec<String> {
        let mut ids = Vec::new();
        self.sockets
            .lock()
            .for_each(filter, |socket| ids.push(socket.id.to_string()));
        ids.sort();
        ids
    }

    /// Disconnects a socket. This drops the last handle to its session, which removes its entries.
    pub(super) fn disconnect(&self, id: &str, mailbox: &Arc<Mailbox<SocketEvent>>) {
        let mut sockets = self.sockets.lock();
        let Some((socket, mut empty)) = sockets.remove(id, mailbox) else {
            return;
        };
        if sockets.is_empty() {
            empty.push("".into());
        }
        // This fails if the node has left, in which case its peers already remove its ephemeral
        // entries.
        let _ = self.directory.remove_node_rooms(&empty);
        drop(sockets);
        socket.mailbox.close();
    }

    // ---- packets and commands

    pub(super) fn check_packet(&self, packet: &Bytes) -> Result<(), Error> {
        self.dispatcher.limits().check_message(packet)
    }

    /// Sends a command to other nodes without waiting for a reply. If it is dropped for a node, that
    /// node's sockets get a gap.
    pub(super) fn send(&self, to: &Recipients, command: &RoomCommand, tail: &Bytes) {
        let value = [&envelope::encode(command)[..], tail];
        let name = &self.request_name;
        let _ = (self.dispatcher).send_message(to, name, &value, command.delivery());
    }

    /// Sends a command to other nodes, and returns the replies of the `awaited` ones.
    fn request(
        &self,
        requests: Requests,
        (awaited, others): (Recipients, Recipients),
        command: &RoomCommand,
        tail: &Bytes,
    ) -> Result<Replies<Bytes>, RequestError> {
        let value: Bytes = [&envelope::encode(command)[..], tail].concat().into();
        let name = &self.request_name;
        let replies = (requests.resumable()).ask_unchecked(awaited, name, value.clone())?;
        let _ = (self.dispatcher).send_message(&others, name, &[&value], Delivery::Resumable);
        Ok(replies)
    }

    /// Sends a packet that expects replies to the selected local and remote sockets.
    pub(super) async fn ask(
        self: &Arc<Self>,
        filter: SocketFilter,
        from: Option<String>,
        targets: Targets,
        packet: &Bytes,
        timeout: Duration,
    ) -> Result<Acks, RoomsError> {
        self.check_packet(packet)?;
        let (mut to, others) = targets.split();
        let is_local = matches!(&to, Recipients::Nodes(nodes) if nodes.is_empty());
        if let Recipients::Nodes(nodes) = &mut to {
            // Local sockets are reached through a request too.
            nodes.push(self.directory.me.clone());
        }
        let round = self.rounds.start(|round| {
            let command = RoomCommand::Ask {
                filter: filter.clone(),
                from,
                round,
            };
            let requests = self.requests().timeout(timeout);
            self.request(requests, (to, others), &command, packet)
        })?;
        let mut acks = Acks {
            _namespace: Arc::clone(self),
            expected: self.local_ids(&filter).len(),
            round,
        };
        if !is_local {
            // If the lookup fails, count only the local sockets.
            acks.expected = self
                .directory
                .ids(&filter)
                .await
                .map_or(acks.expected, |ids| ids.len());
        }
        Ok(acks)
    }

    /// Executes a command on the local sockets. `tail` is its packet or its stamp.
    pub(super) fn execute_local(&self, command: RoomCommand, tail: &Bytes) -> CommandResult {
        match command {
            RoomCommand::Packet {
                filter,
                from,
                volatile,
            } => {
                let from: Option<Arc<str>> = from.map(Into::into);
                let event = || {
                    SocketEvent::Packet(Packet {
                        payload: tail.clone(),
                        from: from.clone(),
                        round: None,
                    })
                };
                let charge = self.dispatcher.queue_budget().share(tail.len());
                let mut result = CommandResult::default();
                self.sockets.lock().for_each(&filter, |socket| {
                    result.sockets += 1;
                    if volatile {
                        socket.mailbox.push_if_idle(event(), &charge);
                    } else {
                        socket.mailbox.push_shared(event(), &charge);
                    }
                });
                result
            }
            RoomCommand::Join { filter, rooms } => {
                let moves = rooms.iter().map(|room| (Move::Join, room));
                let selected = self.select_moves(&filter, moves, decode_stamp(tail));
                Self::apply_to_each(selected, |socket, rooms| {
                    self.join(&socket.id, rooms.to_vec())
                        .map(|_| socket.notify_moved(true, rooms))
                })
            }
            RoomCommand::Leave { filter, rooms } => {
                let moves = rooms.iter().map(|room| (filter.leave(room), room));
                let selected = self.select_moves(&filter, moves, decode_stamp(tail));
                Self::apply_to_each(selected, |socket, rooms| {
                    self.leave(&socket.id, rooms.to_vec())
                        .map(|_| socket.notify_moved(false, rooms))
                })
            }
            RoomCommand::Disconnect { filter } => {
                let selected = self.select(&filter, decode_stamp(tail));
                Self::apply_to_each(selected, |socket, _| {
                    let _ = socket.disconnect_reason.set(DisconnectReason::Requested);
                    self.disconnect(&socket.id, &socket.mailbox);
                    Ok(())
                })
            }
            RoomCommand::Ask { .. } => CommandResult::default(),
        }
    }

    /// The selected sockets, except those that have connected since the operation was sent.
    fn select(&self, filter: &SocketFilter, stamp: Option<WallMs>) -> Selected {
        let mut selected = Selected::new();
        self.sockets.lock().for_each(filter, |socket| {
            if !stamp.is_some_and(|stamp| supersedes(socket.connected_at, stamp)) {
                selected.insert(Arc::clone(&socket.id), (socket.clone(), Vec::new()));
            }
        });
        selected
    }

    /// The same, each with the rooms for which no newer operation supersedes this one.
    fn select_moves<'a>(
        &self,
        filter: &SocketFilter,
        moves: impl Iterator<Item = (Move, &'a String)>,
        stamp: Option<WallMs>,
    ) -> Selected {
        let mut selected = self.select(filter, stamp);
        let ids: Vec<Arc<str>> = selected.keys().cloned().collect();
        for (kind, room) in moves {
            for id in self.admit(ids.clone(), Some((kind, room)), stamp) {
                (selected.entry(id)).and_modify(|(_, rooms)| rooms.push(room.clone()));
            }
        }
        selected
    }

    /// See [`Rooms::admit`]. An operation without a stamp always applies.
    pub(super) fn admit(
        &self,
        mut ids: Vec<Arc<str>>,
        moved: Option<(Move, &str)>,
        stamp: Option<WallMs>,
    ) -> Vec<Arc<str>> {
        let Some((stamp, now)) = stamp.zip(self.dispatcher.cluster_time()) else {
            return ids;
        };
        let sockets = self.sockets.lock();
        ids.retain(|id| !supersedes(sockets.get(id).and_then(|it| it.connected_at), stamp));
        drop(sockets);
        match moved {
            Some((kind, room)) => self.moves.lock().admit(kind, room, &ids, stamp, now),
            None => ids,
        }
    }

    /// Applies `change` to each selected socket and its rooms.
    fn apply_to_each(
        selected: Selected,
        change: impl Fn(&LocalSocket, &[String]) -> Result<(), RoomsError>,
    ) -> CommandResult {
        let mut result = CommandResult::default();
        for (socket, rooms) in selected.into_values() {
            match change(&socket, &rooms) {
                Ok(()) => result.sockets += 1,
                // The socket disconnected after it was selected.
                Err(RoomsError::Disconnected { .. }) => {}
                // Report only the first failure: the others usually have the same cause.
                Err(error) if result.failures.is_empty() => {
                    result.failures.push(format!("{}: {error}", socket.id));
                }
                Err(_) => {}
            }
        }
        result
    }

    /// Executes a command on the selected sockets of all nodes and waits for completion.
    pub(super) async fn execute(
        &self,
        targets: Targets,
        command: RoomCommand,
    ) -> Result<(), RoomsError> {
        let stamp = encode_stamp(self.dispatcher.cluster_time());
        // Local sockets do not wait for the network.
        let mut local = self.execute_local(command.clone(), &stamp);
        let has_joined = matches!(command, RoomCommand::Join { .. }) && local.sockets > 0;
        let (awaited, others) = targets.split();
        let result = if matches!(&awaited, Recipients::Nodes(nodes) if nodes.is_empty()) {
            self.send(&others, &command, &stamp);
            local
        } else {
            match self.request(self.requests(), (awaited, others), &command, &stamp) {
                Ok(replies) => local.merge_replies(replies).await,
                Err(error) if local.sockets == 0 => return Err(error.into()),
                // Any error but `NotAll` promises that no socket was changed.
                Err(error) => {
                    local.failures.push(format!("the other nodes: {error}"));
                    local
                }
            }
        };
        if has_joined {
            self.directory.wait_for_replication().await;
        }
        if result.failures.is_empty() {
            return Ok(());
        }
        Err(RoomsError::NotAll {
            changed: result.sockets,
            reason: result.failures.join("; "),
        })
    }

    /// Executes a command received from another node or from this one.
    fn receive(self: &Arc<Self>, incoming: IncomingRequest) {
        let IncomingRequest {
            from: requester,
            value,
            responder,
            ..
        } = incoming;
        let responder = responder.resumable();
        let (command, packet) = match envelope::decode::<RoomCommand>(&value) {
            Ok(opened) => opened,
            Err(error) => {
                tracing::warn!(namespace = %self.name, peer = %requester, "a command from {requester} was ignored: {error}");
                return;
            }
        };
        match command {
            RoomCommand::Ask {
                filter,
                from,
                round,
            } => {
                let from: Option<Arc<str>> = from.map(Into::into);
                let requester = Some(requester).filter(|requester| requester != &self.directory.me);
                let round = Arc::new(AckForwarder {
                    namespace: Arc::clone(self),
                    requester,
                    number: round,
                    responder: Some(responder),
                });
                let charge = self.dispatcher.queue_budget().share(packet.len());
                self.sockets.lock().for_each(&filter, |socket| {
                    let round = Some((Arc::clone(&socket.id), Arc::clone(&round)));
                    let packet = Packet {
                        payload: packet.clone(),
                        from: from.clone(),
                        round,
                    };
                    socket
                        .mailbox
                        .push_shared(SocketEvent::Packet(packet), &charge);
                });
            }
            command @ RoomCommand::Join { .. } => {
                let (result, namespace) = (self.execute_local(command, &packet), Arc::clone(self));
                executor::spawn(async move {
                    namespace.directory.wait_for_replication().await;
                    responder.reply(envelope::encode(&result).into());
                });
            }
            command => {
                let result = self.execute_local(command, &packet);
                responder.reply(envelope::encode(&result).into());
            }
        }
    }

    /// Notifies all local sockets that `missed` packets may have been lost. Zero means that the
    /// number is unknown.
    fn notify_gap(&self, missed: u64) {
        self.sockets
            .lock()
            .for_each(&SocketFilter::default(), |socket| {
                socket.mailbox.push(SocketEvent::Gap { missed });
            });
    }
}

/// Executes queued commands until the namespace is closed.
async fn run_commands(namespace: Weak<Namespace>, mut queue: CommandQueue<ReceiverEvent>) {
    while let Some((event, missed)) = queue.next().await {
        let Some(namespace) = namespace.upgrade() else {
            return;
        };
        if missed > 0 {
            namespace.notify_gap(missed);
        }
        match event {
            ReceiverEvent::Request(incoming) => namespace.receive(incoming),
            ReceiverEvent::Gap => namespace.notify_gap(0),
        }
    }
    // The node has left or stopped, so end the sockets' streams.
    if let Some(namespace) = namespace.upgrade() {
        namespace
            .sockets
            .lock()
            .for_each(&SocketFilter::default(), |socket| {
                let _ = socket.disconnect_reason.set(DisconnectReason::NodeStopped);
                socket.mailbox.close();
            });
    }
}

fn session_of(sockets: &LocalSockets, id: &str) -> Result<SocketSession, RoomsError> {
    let socket = sockets
        .get(id)
        .ok_or_else(|| RoomsError::Disconnected { id: id.to_owned() })?;
    Ok(socket.session.clone())
}

/// The request name for a namespace's commands.
pub(super) fn request_name(namespace: &str) -> String {
    format!("rooms:{namespace}")
}

/// Normalizes a namespace name to start with one slash, as in Socket.IO.
pub(super) fn normalize_name(namespace: &str) -> Result<String, RoomsError> {
    check_name("namespace", namespace)?;
    Ok(format!("/{}", namespace.trim_start_matches('/')))
}

pub(super) fn check_names(what: &'static str, names: &[String]) -> Result<(), RoomsError> {
    names.iter().try_for_each(|name| check_name(what, name))
}

/// Rejects empty names, and names with a zero byte, which is the separator in keys.
pub(super) fn check_name(what: &'static str, name: &str) -> Result<(), RoomsError> {
    if name.is_empty() || name.contains('\0') {
        return Err(RoomsError::BadName {
            what,
            name: name.chars().take(64).collect(),
        });
    }
    Ok(())
}

impl fmt::Debug for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Namespace")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

//! Per-node namespace state: the local sockets, and the execution of commands from other nodes.
//!
//! Each namespace has its own [queue](super::command_queue) for incoming commands. If the queue
//! overflows, all local sockets of the namespace receive a gap event.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, Shared, join, try_join};
use headcount_cluster::platform::executor;
use headcount_cluster::{NodeId, WallMs};
use headcount_presence::api::handle::{PeerWait, Shared as SharedState};
use headcount_presence::pubsub::{Delivery, Mailbox};
use headcount_presence::{DisconnectReason, Error};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::RoomsError;
use super::ack_collector::AckRounds;
use super::acks::{self, AckForwarder, Acks};
use super::command::{CommandResult, RoomCommand, SocketFilter, decode_stamp, encode_stamp};
use super::command_queue::CommandQueue;
use super::command_replies::CommandReplies;
use super::directory::{Directory, DirectoryStore};
use super::keys::SocketChange;
use super::local_sockets::{LocalSocket, LocalSockets};
use super::operation_order::{Move, RecentMoves, supersedes};
use super::routing::Targets;
use super::session::{SocketSession, SocketWrite};
use super::skipped_peers::SkippedPeers;
use super::socket::{Packet, SocketEvent};
use headcount_rpc::transport::Recipients;
use headcount_rpc::{
    Dispatcher, IncomingRequest, ReceiverEvent, RequestError, RequestReceiver, Requests,
    ServeError, Serving, envelope,
};

/// How often the peers that joins have skipped are checked.
const SKIPPED_PEERS_INTERVAL: Duration = Duration::from_millis(50);

/// The registration of the request handlers, which any of its callers can drive.
type Registration = Shared<BoxFuture<'static, Result<Arc<(Serving, Serving)>, ServeError>>>;

/// The sockets to which an operation applies, each with the rooms that it joins or leaves.
type Selected = BTreeMap<Arc<str>, (LocalSocket, Vec<String>)>;

pub(crate) struct Namespace {
    pub(super) name: Box<str>,
    /// The request name under which commands from other nodes arrive.
    pub(super) request_name: String,
    pub(super) dispatcher: Arc<Dispatcher>,
    pub(super) directory: Arc<Directory>,
    pub(super) rounds: Arc<AckRounds>,
    sockets: Mutex<LocalSockets>,
    moves: Mutex<RecentMoves<Arc<str>>>,
    skipped: Mutex<SkippedPeers>,
    /// Wakes [`run_join_gaps`].
    on_skip: mpsc::Sender<()>,
    /// Keeps the request handlers registered while the namespace exists.
    serving: Registration,
    /// Declared after `serving`, so that it is dropped once the request names are free.
    _on_drop: watch::Sender<()>,
}

impl Namespace {
    pub(super) fn new(
        name: &str,
        me: NodeId,
        store: DirectoryStore,
        dispatcher: &Arc<Dispatcher>,
        on_drop: watch::Sender<()>,
    ) -> Arc<Self> {
        let (queue, enqueue) = CommandQueue::open(name.to_owned());
        let (on_skip, skips) = mpsc::channel(1);
        let rounds = Arc::<AckRounds>::default();
        let serve = |name: String, receiver: RequestReceiver| {
            let dispatcher = Arc::clone(dispatcher);
            async move { dispatcher.serve(&name, receiver).await }
        };
        // Replies are announced first, so that any node that can receive a command can also route
        // its sockets' replies.
        let serving = try_join(
            serve(acks::request_name(name), Arc::clone(&rounds).receiver()),
            serve(request_name(name), Arc::new(enqueue)),
        );
        let namespace = Arc::new(Self {
            name: name.into(),
            request_name: request_name(name),
            dispatcher: Arc::clone(dispatcher),
            directory: Arc::new(Directory::new(store, me, name)),
            rounds,
            sockets: Mutex::default(),
            moves: Mutex::default(),
            skipped: Mutex::default(),
            on_skip,
            serving: serving.map(|it| it.map(Arc::new)).boxed().shared(),
            _on_drop: on_drop,
        });
        executor::spawn(run_commands(Arc::downgrade(&namespace), queue));
        executor::spawn(run_join_gaps(Arc::downgrade(&namespace), skips));
        namespace
    }

    /// Registers the request handlers, or waits until another caller has done so.
    pub(super) async fn serve(&self) -> Result<(), ServeError> {
        self.serving.clone().await.map(drop)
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
        self.skipped.lock().remove_socket(id);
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

    /// Sends a command to other nodes, and returns the replies of the awaited ones.
    fn request(
        &self,
        requests: Requests,
        targets: Targets,
        command: &RoomCommand,
        tail: &Bytes,
    ) -> Result<CommandReplies, RequestError> {
        let value: Bytes = [&envelope::encode(command)[..], tail].concat().into();
        let name = &self.request_name;
        let replies =
            (requests.resumable()).ask_unchecked(targets.awaited(), name, value.clone())?;
        let others = Recipients::Nodes(targets.others);
        let _ = (self.dispatcher).send_message(&others, name, &[&value], Delivery::Resumable);
        Ok(CommandReplies::new(replies).skipping(
            &targets.optional,
            command.filter(),
            &self.directory,
            &self.dispatcher,
        ))
    }

    /// Sends a packet that expects replies to the selected local and remote sockets.
    pub(super) async fn ask(
        self: &Arc<Self>,
        filter: SocketFilter,
        from: Option<String>,
        mut targets: Targets,
        packet: &Bytes,
        timeout: Duration,
    ) -> Result<Acks, RoomsError> {
        self.check_packet(packet)?;
        let is_local = targets.is_local();
        if let Recipients::Nodes(nodes) = &mut targets.linked {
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
            self.request(requests, targets, &command, packet)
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
                let mut joined = Vec::new();
                let result = Self::apply_to_each(selected, |socket, rooms| {
                    let _ = self.join(&socket.id, rooms.to_vec())?;
                    socket.notify_moved(true, rooms);
                    joined.extend((!rooms.is_empty()).then(|| Arc::clone(&socket.id)));
                    Ok(())
                });
                CommandResult { joined, ..result }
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
        let times = stamp.zip(self.dispatcher.cluster_time());
        let mut selected = Selected::new();
        self.sockets.lock().for_each(filter, |socket| {
            if !times.is_some_and(|(stamp, now)| supersedes(socket.connected_at, stamp, now)) {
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

    /// See [`Rooms::admit`](super::Rooms::admit). On Redis, an operation has no stamp and always applies.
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
        ids.retain(|id| !supersedes(sockets.get(id).and_then(|it| it.connected_at), stamp, now));
        drop(sockets);
        match moved {
            Some((kind, room)) => self.moves.lock().admit(kind, room, &ids, stamp, now),
            None => ids,
        }
    }

    /// Applies `change` to each selected socket and its rooms.
    fn apply_to_each(
        selected: Selected,
        mut change: impl FnMut(&LocalSocket, &[String]) -> Result<(), RoomsError>,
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
        let replicated =
            self.replicate_join(std::mem::take(&mut local.joined), command.joined_rooms());
        let result = if targets.is_local() {
            self.send(&targets.into_recipients(), &command, &stamp);
            replicated.await;
            local
        } else {
            match self.request(self.requests(), targets, &command, &stamp) {
                Ok(replies) => join(local.merge_replies(replies), replicated).await.0,
                Err(error) if local.sockets == 0 => return Err(error.into()),
                // Any error but `NotAll` promises that no socket was changed.
                Err(error) => {
                    local.failures.push(format!("the other nodes: {error}"));
                    replicated.await;
                    local
                }
            }
        };
        if result.failures.is_empty() {
            return Ok(());
        }
        Err(RoomsError::NotAll {
            changed: result.sockets,
            reason: result.failures.join("; "),
        })
    }

    /// Waits for a selection's join, which also becomes visible in the listings of the prompt peers.
    async fn replicate_join(&self, joined: Vec<Arc<str>>, rooms: &[String]) {
        if let (Ok(Some(replica)), false) = (self.directory.replica(), joined.is_empty()) {
            let replicated = replica.shared().wait_for_replication();
            join(replicated, self.confirm_join(joined, rooms)).await;
        }
    }

    /// Waits until the prompt peers route the packets of these rooms to this node. Not needed with
    /// Redis, where packets go to all nodes.
    pub(super) async fn confirm_join(&self, joined: Vec<Arc<str>>, rooms: &[String]) {
        if let Ok(Some(replica)) = self.directory.replica() {
            let announce = || replica.shared().announce_writes();
            let version = self.sockets.lock().version_of(rooms, announce);
            self.wait_for_peers(replica.shared(), version, joined).await;
        }
    }

    /// The same for a new socket's own room.
    pub(super) async fn confirm_connect(&self, id: Arc<str>) {
        if let Ok(Some(replica)) = self.directory.replica() {
            let version = replica.shared().announce_writes();
            self.wait_for_peers(replica.shared(), version, vec![id])
                .await;
        }
    }

    /// Waits until the prompt peers have confirmed an interest version, and records the others.
    async fn wait_for_peers(&self, shared: &SharedState, version: u64, mut joined: Vec<Arc<str>>) {
        if shared.read(|state, _| state.is_interest_confirmed(version)) {
            return;
        }
        shared.wait_for_interest(version, PeerWait::Prompt).await;
        let behind: Vec<_> = shared.read(|state, _| {
            (state.confirmations())
                .filter(|(_, confirmed, _)| *confirmed < version)
                .collect()
        });
        if behind.is_empty() {
            return;
        }
        let sockets = self.sockets.lock();
        joined.retain(|id| sockets.get(id).is_some());
        for (peer, _, is_reachable) in behind {
            self.skipped
                .lock()
                .add(peer, is_reachable, version, &joined);
        }
        // If this fails, the task is about to wake anyway.
        let _ = self.on_skip.try_send(());
    }

    /// Gives a gap to the sockets whose join a skipped peer has confirmed. Returns whether others
    /// are still owed one.
    fn notify_join_gaps(&self) -> bool {
        let Ok(Some(replica)) = self.directory.replica() else {
            return false;
        };
        let sockets = self.sockets.lock();
        let confirmed = replica.shared().read(|state, _| {
            let confirmed = state.confirmations();
            (confirmed.map(|(peer, version, _)| (peer, version))).collect()
        });
        let mut skipped = self.skipped.lock();
        let due = skipped.take_due(&confirmed);
        for socket in due.iter().filter_map(|id| sockets.get(id)) {
            socket.mailbox.push(SocketEvent::Gap { missed: 0 });
        }
        !skipped.is_empty() && !replica.shared().read(|state, _| state.is_closed())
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
                let rooms = command.joined_rooms().to_vec();
                let mut result = self.execute_local(command, &packet);
                let joined = std::mem::take(&mut result.joined);
                let namespace = Arc::clone(self);
                executor::spawn(async move {
                    namespace.replicate_join(joined, &rooms).await;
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

/// Follows the [skipped peers](super::skipped_peers) until the namespace is closed.
async fn run_join_gaps(namespace: Weak<Namespace>, mut skips: mpsc::Receiver<()>) {
    while skips.recv().await.is_some() {
        while namespace.upgrade().is_some_and(|it| it.notify_join_gaps()) {
            executor::sleep(SKIPPED_PEERS_INTERVAL).await;
        }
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

//! Socket.IO adapter for the `socketioxide` crate (feature `socketioxide`).
//!
//! `socketioxide` tracks the local sockets and their rooms itself, and does not report joins and
//! leaves to an adapter. The adapter therefore sends each command to every server that has the
//! namespace, and queries those servers for rooms and sockets. Cluster membership identifies those
//! servers, so a failed server is not waited for. Each namespace uses its own request names, so an
//! overloaded or closed namespace does not affect others.
//!
//! Only this module depends on `socketioxide-core`, whose traits may change with any release.
//!
//! - `command`: commands between servers; `handler`: their execution; `acks`: client
//!   acknowledgements; `operations`: joins, leaves and disconnects
//! - `emitter_commands`: commands from emitters; `event`: their packet format

mod acks;
mod command;
mod emitter_commands;
mod event;
mod handler;
mod operations;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::Shared;
use headcount_cluster::platform::executor;
use headcount_presence::pubsub::Delivery;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use socketioxide_core::Sid;
use socketioxide_core::adapter::errors::{AdapterError, BroadcastError, SocketError};
use socketioxide_core::adapter::{
    BroadcastFlags, BroadcastOptions, CoreAdapter, CoreLocalAdapter, DefinedAdapter,
    RemoteSocketData, Room, RoomParam, SocketEmitter,
};
use socketioxide_core::packet::Packet;
use tokio::sync::oneshot;

pub use self::acks::Acknowledgements;
use self::command::{AdapterCommand, Operation, encode};
use self::operations::Connections;
use crate::application::Application;
use crate::rooms::ack_collector::{AckRound, AckRounds};
use crate::rooms::command_replies::CommandReplies;
use crate::rooms::operation_order::RecentMoves;
use crate::rooms::routing::Targets;
use headcount_rpc::transport::Recipients;
use headcount_rpc::{Dispatcher, Replies, RequestError, Requests};

/// The extra time, beyond the clients' timeout, that a server has to send its final response.
const FINAL_RESPONSE_MARGIN: Duration = Duration::from_secs(1);

/// The state shared by the adapters of all of a server's namespaces. See
/// `Node::socketio`.
#[derive(Debug, Clone)]
pub struct SocketIoState {
    application: Application,
    dispatcher: Arc<Dispatcher>,
    on_gap: Option<GapCallback>,
}

#[derive(Clone)]
struct GapCallback(Arc<dyn Fn(&str) + Send + Sync>);

impl fmt::Debug for GapCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GapCallback").finish_non_exhaustive()
    }
}

impl SocketIoState {
    #[doc(hidden)]
    pub fn new(dispatcher: &Arc<Dispatcher>) -> Self {
        Self {
            application: Application::default(),
            dispatcher: Arc::clone(dispatcher),
            on_gap: None,
        }
    }

    /// Sets a callback for when this server's clients in a namespace may have missed packets or room
    /// operations of other servers: after a crash or a long outage, or because a client's buffer was
    /// full. It receives the namespace's path, is called at most once a second for each, and must not
    /// block. Without one, a gap is only logged.
    #[must_use]
    pub fn on_gap(self, callback: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self {
            on_gap: Some(GapCallback(Arc::new(callback))),
            ..self
        }
    }

    /// Selects the server's application. Servers and emitters reach only the clients of their own
    /// application. The default one is `"socket.io"`.
    #[must_use]
    pub fn application(self, name: impl AsRef<str>) -> Self {
        Self {
            application: Application::new(name.as_ref()),
            ..self
        }
    }
}

/// A `socketioxide` adapter that lets a Socket.IO server reach the clients of all servers in the
/// cluster. Namespaces must be added within a tokio runtime.
///
/// ```no_run
/// use headcount::{HeadcountAdapter, Node};
/// use socketioxide::SocketIo;
///
/// # async fn serve() -> Result<(), Box<dyn std::error::Error>> {
/// let seeds = ["127.0.0.1:7946", "127.0.0.1:7947"];
/// let node = Node::builder("chat-1").seeds(seeds).start().await?;
/// let (layer, io) = SocketIo::builder().with_adapter::<HeadcountAdapter<_>>(node.socketio()).build_layer();
/// io.ns("/", async || ());
/// # drop(layer);
/// # Ok(())
/// # }
/// ```
///
/// # Operations
/// | call | behaviour in a cluster |
/// |---|---|
/// | `emit`, with or without `except` | Each selected client receives the event once, or its server gets a gap. Local delivery does not wait for other servers. |
/// | `emit_with_ack` | Yields acknowledgements as they arrive. It waits for a server that is paused or cut off, but not for one that crashes. A server that does not answer yields a timeout error with the id `Sid::ZERO`. |
/// | `join`, `leave`, `disconnect` | Applies to the selected sockets on all servers. A late one does not undo a newer one. |
/// | `fetch_sockets`, `rooms` | Queries the other servers. Fails if one does not reply within `ack_timeout`. One that is Down or has no link is omitted. |
/// | `local()` | Restricts the operation to this server. |
/// | headcount's `Emitter` | Sends events, changes rooms and disconnects clients. An event does not wait for an overdue server, nor count its clients; all servers must confirm the other calls. Its `fetch_sockets` omits this adapter's sockets. |
///
/// The first calls in a new namespace wait until the other servers know of it, which takes a round
/// trip and at most a second. Its first clients do not wait, so they can miss what another server
/// sends before one of these calls has returned.
///
/// # Limitations
/// - A broadcast above `max_message_bytes` reaches only local clients, and returns an error.
/// - `emit`, `join`, `leave` and `disconnect` return an error if more than `peer_queue_bytes` are
///   queued for a server, which then misses the call. Local clients and the remaining servers still
///   get it, so repeating an `emit` delivers it to them twice.
/// - Packets that were held during an outage arrive in a burst, so raise `max_buffer_size` if
///   clients are slow.
/// - `socketioxide` does not report connections, so the adapter polls for them during an outage. A
///   late operation can apply to a client that connected up to 700 ms after it.
/// - Servers with different versions of `socketioxide` may be incompatible.
/// - `socketioxide`'s `delete_ns` does not notify clients.
pub struct HeadcountAdapter<E: SocketEmitter> {
    local: CoreLocalAdapter<E>,
    dispatcher: Arc<Dispatcher>,
    /// The qualified name of the namespace.
    namespace: String,
    /// The request name under which commands from other servers arrive.
    name: String,
    rounds: Arc<AckRounds>,
    moves: Mutex<RecentMoves<Sid>>,
    connections: Mutex<Connections>,
    on_gap: Option<GapCallback>,
    /// Completes once the other servers know of the namespace.
    announced: OnceLock<Shared<oneshot::Receiver<Infallible>>>,
    /// Dropping this stops serving the namespace to other servers.
    open: Mutex<Option<oneshot::Sender<Infallible>>>,
}

impl<E: SocketEmitter> DefinedAdapter for HeadcountAdapter<E> {}

/// An error in sending a command to other servers.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct SocketIoError(#[from] RequestError);

impl From<SocketIoError> for AdapterError {
    fn from(error: SocketIoError) -> Self {
        Self(Box::new(error))
    }
}

impl<E: SocketEmitter> HeadcountAdapter<E> {
    /// Sends a command to other servers, or holds it for them. It does not wait for the network. An
    /// error concerns only some servers, so the caller still executes the command locally.
    fn send(&self, command: &AdapterCommand, delivery: Delivery) -> Result<(), SocketIoError> {
        let command = encode(command, self.dispatcher.limits())?;
        match (self.dispatcher).send_message(&Recipients::All, &self.name, &[&command], delivery) {
            // That server has usually crashed. If it has not, it gets a gap when it returns.
            Ok(()) | Err(RequestError::Unreachable { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn broadcast_remote(
        &self,
        packet: &Packet,
        options: &BroadcastOptions,
    ) -> Result<(), SocketIoError> {
        if options.is_local(self.local.server_id()) {
            return Ok(());
        }
        let delivery = if options.has_flag(BroadcastFlags::Volatile) {
            Delivery::Transient
        } else {
            Delivery::Resumable
        };
        let command = AdapterCommand::Broadcast(options.clone(), packet.clone());
        self.send(&command, delivery)
    }

    /// Applies an operation on all servers of the namespace, unless `options` are local.
    fn operate(
        &self,
        options: &BroadcastOptions,
        operation: &Operation,
    ) -> (Result<(), Vec<SocketError>>, Result<(), SocketIoError>) {
        let stamp = self.dispatcher.cluster_time();
        if options.is_local(self.local.server_id()) {
            return (self.apply(options, operation, stamp), Ok(()));
        }
        let command = AdapterCommand::Operate(options.clone(), operation.clone(), stamp);
        let sent = self.send(&command, Delivery::Resumable);
        (self.apply(options, operation, stamp), sent)
    }

    /// Queries all other servers of the namespace and appends their lists to `results`. Servers
    /// that have stopped or cannot be reached are omitted, as their sockets are from `Rooms`.
    async fn query_others<T: DeserializeOwned>(
        &self,
        command: &AdapterCommand,
        results: &mut impl Extend<T>,
    ) -> Result<(), SocketIoError> {
        let requests = Requests::new(&self.dispatcher).timeout(self.local.ack_timeout());
        let mut replies: Replies<Vec<T>> =
            requests.ask_each(self.dispatcher.other_nodes(&self.name), &self.name, command)?;
        while let Some((server, reply)) = replies.recv().await {
            match reply {
                Ok(list) => results.extend(list),
                Err(
                    error @ (RequestError::UnknownNode { .. }
                    | RequestError::NotServed { .. }
                    | RequestError::Unreachable { .. }
                    | RequestError::Lost { .. }),
                ) => {
                    tracing::warn!(peer = %server, namespace = %self.local.path(), "a server was omitted from a \
                        query's results: {error}");
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Sends a packet to the clients of all other servers and returns the round that collects their
    /// acknowledgements.
    fn broadcast_remote_with_ack(
        &self,
        packet: Packet,
        options: BroadcastOptions,
        timeout: Option<Duration>,
    ) -> Result<AckRound, RequestError> {
        let timeout_ms = timeout.map(|timeout| timeout.as_millis() as u64);
        // Each server applies the timeout to its own clients and then reports those that did not
        // acknowledge.
        let total_timeout = timeout
            .unwrap_or_else(|| self.local.ack_timeout())
            .saturating_add(FINAL_RESPONSE_MARGIN);
        self.rounds.start(|round| {
            let command = encode(
                &AdapterCommand::BroadcastWithAck {
                    options,
                    packet,
                    round,
                    timeout_ms,
                },
                self.dispatcher.limits(),
            )?;
            let servers = Targets::all(self.dispatcher.route(&self.name)).awaited();
            let requests = Requests::new(&self.dispatcher).timeout(total_timeout);
            (requests.resumable())
                .ask_unchecked(servers, &self.name, command.into())
                .map(CommandReplies::new)
        })
    }
}

impl<E: SocketEmitter> CoreAdapter<E> for HeadcountAdapter<E> {
    type Error = SocketIoError;
    type State = SocketIoState;
    type AckStream = Acknowledgements<E>;
    type InitRes = ();

    fn new(state: &SocketIoState, local: CoreLocalAdapter<E>) -> Self {
        let namespace = state.application.qualify(local.path());
        let name = format!("socketio:{namespace}");
        Self {
            local,
            dispatcher: Arc::clone(&state.dispatcher),
            namespace,
            name,
            rounds: Arc::default(),
            moves: Mutex::default(),
            connections: Mutex::default(),
            on_gap: state.on_gap.clone(),
            announced: OnceLock::new(),
            open: Mutex::default(),
        }
    }

    /// Local clients are served immediately. Other servers reach them once they have learned of the
    /// namespace.
    fn init(self: Arc<Self>, on_success: impl FnOnce() + Send + 'static) {
        let (open, closed) = oneshot::channel();
        *self.open.lock() = Some(open);
        let serve = self.serve();
        executor::spawn(async {
            tokio::select! {
                _ = closed => {}
                () = serve => {}
            }
        });
        on_success();
    }

    /// Must not wait, because `delete_ns` polls it only once.
    async fn close(&self) -> Result<(), SocketIoError> {
        self.open.lock().take();
        self.local.close();
        Ok(())
    }

    async fn server_count(&self) -> Result<u16, SocketIoError> {
        Ok(u16::try_from(self.dispatcher.other_nodes(&self.name).len() + 1).unwrap_or(u16::MAX))
    }

    async fn broadcast(
        &self,
        packet: Packet,
        options: BroadcastOptions,
    ) -> Result<(), BroadcastError> {
        self.wait_until_announced(&options).await;
        let sent = self.broadcast_remote(&packet, &options);
        self.local.broadcast(packet, options)?;
        Ok(sent.map_err(AdapterError::from)?)
    }

    async fn broadcast_with_ack(
        &self,
        packet: Packet,
        options: BroadcastOptions,
        timeout: Option<Duration>,
    ) -> Result<Self::AckStream, SocketIoError> {
        self.wait_until_announced(&options).await;
        let remote = if options.is_local(self.local.server_id()) {
            None
        } else {
            Some(self.broadcast_remote_with_ack(packet.clone(), options.clone(), timeout)?)
        };
        let (local, pending_local) = self.local.broadcast_with_ack(packet, options, timeout);
        Ok(Acknowledgements {
            local: Box::pin(local),
            pending_local,
            remote,
            reported_servers: 0,
        })
    }

    async fn add_sockets(
        &self,
        options: BroadcastOptions,
        rooms: impl RoomParam,
    ) -> Result<(), SocketIoError> {
        self.wait_until_announced(&options).await;
        let operation = Operation::Join(rooms.into_room_iter().collect());
        let (_, sent) = self.operate(&options, &operation);
        sent
    }

    async fn del_sockets(
        &self,
        options: BroadcastOptions,
        rooms: impl RoomParam,
    ) -> Result<(), SocketIoError> {
        self.wait_until_announced(&options).await;
        let operation = Operation::Leave(rooms.into_room_iter().collect());
        let (_, sent) = self.operate(&options, &operation);
        sent
    }

    async fn disconnect_socket(&self, options: BroadcastOptions) -> Result<(), BroadcastError> {
        self.wait_until_announced(&options).await;
        let (applied, sent) = self.operate(&options, &Operation::Disconnect);
        applied?;
        Ok(sent.map_err(AdapterError::from)?)
    }

    async fn rooms(&self, options: BroadcastOptions) -> Result<Vec<Room>, SocketIoError> {
        self.wait_until_announced(&options).await;
        let mut rooms: BTreeSet<Room> = self.local.rooms(options.clone()).into_iter().collect();
        if !options.is_local(self.local.server_id()) {
            self.query_others(&AdapterCommand::Rooms(options), &mut rooms)
                .await?;
        }
        Ok(rooms.into_iter().collect())
    }

    async fn fetch_sockets(
        &self,
        options: BroadcastOptions,
    ) -> Result<Vec<RemoteSocketData>, SocketIoError> {
        self.wait_until_announced(&options).await;
        let mut sockets = self.local.fetch_sockets(options.clone());
        if !options.is_local(self.local.server_id()) {
            self.query_others(&AdapterCommand::Sockets(options), &mut sockets)
                .await?;
        }
        Ok(sockets)
    }

    fn get_local(&self) -> &CoreLocalAdapter<E> {
        &self.local
    }
}

impl<E: SocketEmitter> fmt::Debug for HeadcountAdapter<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeadcountAdapter")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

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
//!   acknowledgements
//! - `emitter_commands`: commands from emitters; `event`: their packet format

mod acks;
mod command;
mod emitter_commands;
mod event;
mod handler;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use socketioxide_core::adapter::errors::{AdapterError, BroadcastError};
use socketioxide_core::adapter::{
    BroadcastOptions, CoreAdapter, CoreLocalAdapter, DefinedAdapter, RemoteSocketData, Room,
    RoomParam, SocketEmitter,
};
use socketioxide_core::packet::Packet;
use tokio::sync::oneshot;

pub use self::acks::Acknowledgements;
use self::command::{AdapterCommand, encode};
use crate::application::Application;
use crate::rooms::ack_collector::{AckRound, AckRounds};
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
}

impl SocketIoState {
    #[doc(hidden)]
    pub fn new(dispatcher: &Arc<Dispatcher>) -> Self {
        Self {
            application: Application::default(),
            dispatcher: Arc::clone(dispatcher),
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
pub struct HeadcountAdapter<E: SocketEmitter> {
    local: CoreLocalAdapter<E>,
    dispatcher: Arc<Dispatcher>,
    /// The qualified name of the namespace.
    namespace: String,
    /// The request name under which commands from other servers arrive.
    name: String,
    rounds: Arc<AckRounds>,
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
    /// Sends a command to all other servers of the namespace, unless `options` are local. It does not
    /// wait for the network. An error concerns only some servers, so the caller still executes the
    /// command locally.
    fn send_to_others(
        &self,
        options: &BroadcastOptions,
        command: impl FnOnce(BroadcastOptions) -> AdapterCommand,
    ) -> Result<(), SocketIoError> {
        if options.is_local(self.local.server_id()) {
            return Ok(());
        }
        let command = encode(&command(options.clone()), self.dispatcher.limits())?;
        let sent = self
            .dispatcher
            .try_send_one_way(&Recipients::All, &self.name, &[&command]);
        match sent {
            // A server without a link has usually crashed, so it has no clients to miss the command.
            Ok(()) | Err(RequestError::Unreachable { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Queries all other servers of the namespace and appends their lists to `results`. Servers
    /// that do not reply are omitted.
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
                Err(error) => {
                    tracing::warn!(peer = %server, namespace = %self.local.path(), "a server was omitted from a \
                        query's results: {error}");
                }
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
            let servers = self.dispatcher.other_nodes(&self.name);
            Requests::new(&self.dispatcher)
                .timeout(total_timeout)
                .ask_each_bytes(servers, &self.name, command)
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
        let sent =
            self.send_to_others(&options, |it| AdapterCommand::Broadcast(it, packet.clone()));
        self.local.broadcast(packet, options)?;
        Ok(sent.map_err(AdapterError::from)?)
    }

    async fn broadcast_with_ack(
        &self,
        packet: Packet,
        options: BroadcastOptions,
        timeout: Option<Duration>,
    ) -> Result<Self::AckStream, SocketIoError> {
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
        })
    }

    async fn add_sockets(
        &self,
        options: BroadcastOptions,
        rooms: impl RoomParam,
    ) -> Result<(), SocketIoError> {
        let rooms: Vec<Room> = rooms.into_room_iter().collect();
        let sent = self.send_to_others(&options, |it| AdapterCommand::Join(it, rooms.clone()));
        self.join_local(options, rooms);
        sent
    }

    async fn del_sockets(
        &self,
        options: BroadcastOptions,
        rooms: impl RoomParam,
    ) -> Result<(), SocketIoError> {
        let rooms: Vec<Room> = rooms.into_room_iter().collect();
        let sent = self.send_to_others(&options, |it| AdapterCommand::Leave(it, rooms.clone()));
        self.local.del_sockets(options, rooms);
        sent
    }

    async fn disconnect_socket(&self, options: BroadcastOptions) -> Result<(), BroadcastError> {
        let sent = self.send_to_others(&options, AdapterCommand::Disconnect);
        self.local.disconnect_socket(options)?;
        Ok(sent.map_err(AdapterError::from)?)
    }

    async fn rooms(&self, options: BroadcastOptions) -> Result<Vec<Room>, SocketIoError> {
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

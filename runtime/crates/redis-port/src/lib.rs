//! The Redis protocol (RESP) server.
//!
//! The node's thread accepts connections and hands each to a worker thread. The worker reads all
//! available input, executes the commands in batches with one acquisition of the state lock per
//! batch, and writes once.

mod acl;
mod channels;
mod commands;
mod connection;
pub mod execution;
mod listener;
mod monitoring;
mod node;
mod primary;
mod protocol;
#[cfg(feature = "lua")]
mod scripting;
mod simulated;
mod store;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount_rpc::Requests;
use headcount_rpc::client::budget::ClientBudget;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::acl::AccessList;
pub use self::acl::{DEFAULT_USER, UserSettings, Users};
use self::channels::presence_channels::ChannelRegistry;
use self::channels::reserved::PublishFilter;
pub use self::channels::reserved::is_reserved_channel;
use self::connection::clients::{ClientRegistry, DisconnectReason};
use self::execution::blocking::Waiters;
use self::execution::sorted_index::SortedIndexes;
use self::execution::watch::WatchedKeys;
use self::listener::RespListener;
use self::monitoring::command_stats::CommandStats;
use self::monitoring::error_log::ErrorLog;
use self::monitoring::slowlog::SlowLog;
pub use self::node::{DiskHealth, Node, ServerHandle, SettingError, Settings};
use self::primary::rounds::LeaderInbox;
use self::store::{ClusterPresence, Condition, Store};

/// The Redis version whose replies the node matches.
const REDIS_VERSION: &str = "7.2.0";

/// The timeout for authentication, and for a client that reads nothing while its output buffer is
/// full.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The server state shared by all connections of a node.
struct ServerState {
    node: Box<dyn Node>,
    handle: Arc<ServerHandle>,
    store: Store,
    presence: ClusterPresence,
    requests: Requests,
    settings: Settings,
    access: AccessList,
    /// The settings of the last reload, even if that has failed.
    wanted_users: parking_lot::Mutex<UserSettings>,
    clients: ClientRegistry,
    budget: Arc<ClientBudget>,
    /// What Sentinel clients were last told. Lock it before the store.
    topology: parking_lot::Mutex<channels::failover_events::Topology>,
    /// A copy of the topology's outage, for code that holds the state lock.
    outage: parking_lot::Mutex<Option<Condition>>,
    indexes: SortedIndexes,
    waiters: Waiters,
    presence_channels: ChannelRegistry,
    publish_filter: Arc<PublishFilter>,
    watched: WatchedKeys,
    /// Whether the primary has executed commands that this node's stream is not ordered after yet.
    has_forwarded: AtomicBool,
    /// Whether a change to a part of a large string has been logged.
    has_large_rewrite: AtomicBool,
    /// Whether a write to a reserved key has been logged.
    has_reserved_write: AtomicBool,
    /// Whether the eviction of a reply to another node has been logged.
    has_evicted_reply: AtomicBool,
    /// The queue to the node's thread, which executes all commands of the leader.
    leader_inbox: LeaderInbox,
    error_log: ErrorLog,
    command_stats: CommandStats,
    slowlog: SlowLog,
    started_at: Instant,
    is_leaving: AtomicBool,
}

impl ServerState {
    fn new(node: Box<dyn Node>, settings: Settings) -> Result<Self, SettingError> {
        // Each connection answers `LOADING` by itself.
        let presence = node.presence().before_ready();
        let store = Store::new(&presence);
        Ok(Self {
            handle: node.server_handle(),
            leader_inbox: LeaderInbox::new(),
            store,
            presence,
            requests: node.requests(),
            access: AccessList::new(Users::load(settings.users.clone())?),
            wanted_users: settings.users.clone().into(),
            outage: parking_lot::Mutex::default(),
            clients: ClientRegistry::default(),
            budget: node.client_budget(),
            topology: parking_lot::Mutex::default(),
            indexes: SortedIndexes::default(),
            waiters: Waiters::default(),
            presence_channels: ChannelRegistry::default(),
            publish_filter: Arc::new(PublishFilter::new(node.me().node)),
            watched: WatchedKeys::default(),
            has_forwarded: AtomicBool::new(false),
            has_large_rewrite: AtomicBool::new(false),
            has_reserved_write: AtomicBool::new(false),
            has_evicted_reply: AtomicBool::new(false),
            error_log: ErrorLog::new(node.me().node),
            command_stats: CommandStats::default(),
            slowlog: SlowLog::default(),
            started_at: Instant::now(),
            is_leaving: AtomicBool::new(false),
            node,
            settings,
        })
    }

    /// The host and port that `resp.advertise` gives this node.
    fn advertised(&self) -> Option<(String, u16)> {
        let (host, port) = self.settings.advertise.clone()?;
        Some((host, port.or(self.handle.address().map(|it| it.port()))?))
    }

    /// Counts a connection that the node rejected or closed, and logs it if the count is a power of
    /// two.
    fn record_dropped(&self, client: &str, reason: &str) {
        self.handle
            .health
            .disconnect
            .set(format!("{client} {reason}"));
        let count = self.handle.dropped.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_power_of_two() {
            tracing::warn!(node = %self.node.me().node, count, "a Redis client was disconnected: {client} {reason}");
        }
    }

    fn record_failed_login(&self, client: &str) {
        self.handle.health.failed_login.set(client);
        let count = self.handle.wrong_logins.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_power_of_two() {
            let node = self.node.me().node;
            tracing::warn!(%node, count, "a Redis client gave a wrong user or password: {client}");
        }
    }
}

/// The running server. Dropping it closes all connections immediately.
#[allow(missing_debug_implementations)] // its settings have passwords
pub struct RespServer {
    state: Arc<ServerState>,
    tasks: JoinSet<()>,
    /// Not among `tasks`, because remote consoles and other nodes are still served while the node
    /// leaves.
    services: JoinSet<()>,
    _workers: DropGuard,
}

impl RespServer {
    /// Starts serving the console, and Redis clients if the settings enable that. Must be called on
    /// the node's thread.
    pub fn start(node: Box<dyn Node>, settings: Settings) -> Result<Self, SettingError> {
        let shutdown = CancellationToken::new();
        let mut server = Self::without_clients(node, settings, &shutdown)?;
        let state = &server.state;
        if !state.settings.tcp_addrs.is_empty() || state.settings.unix_socket.is_some() {
            let listener = RespListener::bind(Arc::clone(state), shutdown.clone())?;
            server.tasks.spawn_local(listener.run());
            server
                .tasks
                .spawn_local(connection::direct_writes::run(None));
            server
                .tasks
                .spawn_local(monitoring::port_health::watch_files(Arc::clone(state)));
            let state = Arc::clone(state);
            server
                .tasks
                .spawn_local(async move { monitoring::outage::monitor(&state).await });
        }
        let (commands, queue) = mpsc::unbounded_channel();
        state.handle.console.get_or_init(|| commands);
        server.services.spawn_local(execution::console::serve(
            Arc::clone(state),
            queue,
            shutdown,
        ));
        server
            .services
            .spawn_local(execution::flush::serve(Arc::clone(state)));
        if let Some(mut address) = state.handle.address() {
            if address.ip().is_unspecified() {
                address.set_ip(state.node.me().addr.ip());
            }
            state
                .store
                .write(|store| store.set_redis_address(address, state.advertised()));
        }
        Ok(server)
    }

    /// Starts the server of a simulated node, without sockets or further threads. Unless it
    /// `has_port`, it serves only the console and other nodes.
    pub fn start_simulated(
        node: Box<dyn Node>,
        settings: Settings,
        has_port: bool,
    ) -> Result<Self, SettingError> {
        let mut server = Self::without_clients(node, settings, &CancellationToken::new())?;
        if has_port {
            let (sender, streams) = mpsc::unbounded_channel();
            server.state.handle.simulated.get_or_init(|| sender);
            server
                .tasks
                .spawn_local(simulated::accept(Arc::clone(&server.state), streams));
        }
        let (commands, queue) = mpsc::unbounded_channel();
        server.state.handle.console.get_or_init(|| commands);
        let console = execution::console::serve_simulated(Arc::clone(&server.state), queue);
        server.services.spawn_local(console);
        Ok(server)
    }

    fn without_clients(
        node: Box<dyn Node>,
        settings: Settings,
        shutdown: &CancellationToken,
    ) -> Result<Self, SettingError> {
        let state = Arc::new(ServerState::new(node, settings)?);
        state.handle.server.get_or_init(|| Arc::downgrade(&state));
        let mut services = JoinSet::new();
        let for_indexes = Arc::clone(&state);
        services
            .spawn_local(async move { for_indexes.indexes.maintain(&for_indexes.presence).await });
        // Any voter may become the leader, and so the primary of other nodes' clients.
        services.spawn_local(primary::service::serve(Arc::clone(&state)));
        let server = Arc::clone(&state);
        services.spawn_local(async move { execution::watch::sweep(&server).await });
        Ok(Self {
            state,
            tasks: JoinSet::new(),
            services,
            _workers: shutdown.clone().drop_guard(),
        })
    }

    /// Stops accepting clients, and closes each connection once it has answered the requests
    /// already received, within the timeout.
    pub async fn shutdown(&mut self, within: Duration) {
        self.state.is_leaving.store(true, Ordering::Relaxed);
        self.tasks.shutdown().await;
        for client in self.state.clients.all() {
            client.close(DisconnectReason::Reconnect);
        }
        let drained = async {
            while self.state.clients.count() > 0 {
                tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
            }
        };
        let _ = timeout(within, drained).await;
    }
}

//! What the server needs from its node, and what the node reads of the server.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, LocalBoxFuture};
use futures::stream::BoxStream;
use headcount_cluster::{Member, MemberDetails, NodeId};
use headcount_rpc::Requests;
use headcount_rpc::client::budget::ClientBudget;
use serde_json::Value;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use crate::execution::console::ConsoleCommand;
use crate::listener::tls::Tls;
use crate::monitoring::latency::CommandLatency;
use crate::monitoring::port_health::PortHealth;
use crate::store::{ClusterPresence, Error, Health, HistogramTotals, Limits, Stats, Symptom};
use crate::{ServerState, UserSettings, Users};

/// The node that a server belongs to.
pub trait Node: Send + Sync {
    /// Its data and topics.
    fn presence(&self) -> ClusterPresence;
    /// Its requests to other nodes.
    fn requests(&self) -> Requests;
    /// The memory budget of all its clients.
    fn client_budget(&self) -> Arc<ClientBudget>;
    /// The state that it shares with the server.
    fn server_handle(&self) -> Arc<ServerHandle>;
    /// The node as a member of the cluster.
    fn me(&self) -> Member;
    /// The other members.
    fn member_details(&self) -> Vec<MemberDetails>;
    /// Whether it has loaded the cluster's data.
    fn is_ready(&self) -> bool;
    /// Whether it can serve. This takes the state lock.
    fn health(&self) -> Health;
    /// Waits until it is ready. Returns `false` if it stops first.
    fn ready(&self) -> LocalBoxFuture<'_, bool>;
    /// Executes a subcommand of `MATCH`. The reply is null, a boolean or a string. An error begins
    /// with its code.
    fn matchmaking<'a>(
        &'a self,
        kind: &'a str,
        command: &'a str,
        args: &'a [String],
    ) -> LocalBoxFuture<'a, Result<Value, String>>;
    /// Streams a player's matchmaking status as JSON, starting with the current one. An error begins
    /// with its code.
    fn follow(&self, kind: &str, player: &str) -> Result<BoxStream<'static, String>, String>;
    /// Adds points once for a player and a match, and returns the player's total.
    fn award<'a>(
        &'a self,
        leaderboard: &'a str,
        player: &'a str,
        for_match: &'a str,
        points: i64,
    ) -> LocalBoxFuture<'a, Result<i64, Error>>;
    /// Ends a player's sessions in a roster, and returns their number.
    fn kick<'a>(
        &'a self,
        roster: &'a str,
        player: &'a str,
        reason: &'a str,
    ) -> LocalBoxFuture<'a, Result<usize, Error>>;
    /// The state of its data file, if it has one.
    fn disk(&self) -> Option<DiskHealth>;
    /// Keeps a copy of its data file, if it has one, before this many keys are deleted.
    fn keep_data_file(&self, keys: usize) -> BoxFuture<'_, ()>;
    /// Waits until its data is on one disk: its own, if it has one.
    fn save(&self, timeout: Duration) -> LocalBoxFuture<'_, Result<(), String>>;
    /// Waits until `wanted` other nodes have its data on disk. `saved` counts them meanwhile.
    fn save_on_peers<'a>(&'a self, wanted: usize, saved: &'a mut usize) -> LocalBoxFuture<'a, ()>;
}

/// The state of a data file.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskHealth {
    /// The file lacks writes.
    pub has_write_failed: bool,
    /// The last attempt at a shorter file has failed.
    pub has_rewrite_failed: bool,
}

/// The validated settings of a server. `headcount::config::RespConfig` describes them.
#[allow(missing_docs, missing_debug_implementations)] // it has passwords
pub struct Settings {
    pub cluster: String,
    pub limits: Limits,
    pub is_primary_mode: bool,
    /// The server listens on the first that is free.
    pub tcp_addrs: Vec<SocketAddr>,
    pub unix_socket: Option<PathBuf>,
    /// The host and port that Sentinel clients get for this node.
    pub advertise: Option<(String, Option<u16>)>,
    pub users: UserSettings,
    /// The files of the certificate and of its key.
    pub tls_files: Option<(PathBuf, PathBuf)>,
    pub max_connections: usize,
    pub max_unread_bytes: usize,
    pub idle_timeout: Duration,
    pub script_timeout: Duration,
    pub liveness_timeout: Duration,
    pub max_owned_entries: usize,
    pub max_presence_subscriptions: usize,
}

impl Settings {
    /// Reads the files that the settings name, as a starting server does. Returns the users, and
    /// what is wrong with the certificate's dates.
    pub fn check(&self, node: &NodeId) -> Result<(Users, Option<Symptom>), SettingError> {
        let symptom = Tls::load(node, self)?.and_then(|it| it.validity().symptom());
        Ok((Users::load(self.users.clone())?, symptom))
    }
}

/// A setting that the server cannot use.
#[derive(Debug)]
pub struct SettingError {
    /// Its name.
    pub setting: &'static str,
    /// What is wrong with it.
    pub reason: String,
}

/// The state that a node shares with its server. It exists before the server starts.
#[derive(Debug, Default)]
pub struct ServerHandle {
    pub(crate) address: OnceLock<SocketAddr>,
    pub(crate) server: OnceLock<Weak<ServerState>>,
    pub(crate) tls: OnceLock<Tls>,
    pub(crate) health: PortHealth,
    pub(crate) latency: CommandLatency,
    /// The queue of console commands. It is never set on a simulated node.
    pub(crate) console: OnceLock<mpsc::UnboundedSender<ConsoleCommand>>,
    /// The queue of in-memory connections. It is set only on a simulated node.
    pub(crate) simulated: OnceLock<mpsc::UnboundedSender<DuplexStream>>,
    /// Open connections.
    pub(crate) connections: AtomicUsize,
    /// Commands received.
    pub(crate) commands: AtomicU64,
    /// Connections that the server rejected or closed.
    pub(crate) dropped: AtomicU64,
    /// Those that it rejected at the connection limit.
    pub(crate) rejected: AtomicU64,
    /// Failed logins.
    pub(crate) wrong_logins: AtomicU64,
    /// Error replies.
    pub(crate) refused: AtomicU64,
    /// Commands that failed because no primary could serve.
    pub(crate) unavailable: AtomicU64,
    /// Commands that a failed primary may have executed.
    pub(crate) in_doubt: AtomicU64,
}

impl ServerHandle {
    /// The bound TCP address.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address.get().copied()
    }

    /// Sets the server's metrics.
    pub fn add_to_stats(&self, stats: &mut Stats) {
        stats.resp_connections = self.connections.load(Ordering::Relaxed);
        stats.resp_commands = self.commands.load(Ordering::Relaxed);
        stats.resp_dropped = self.dropped.load(Ordering::Relaxed);
        stats.resp_wrong_logins = self.wrong_logins.load(Ordering::Relaxed);
        stats.resp_refused = self.refused.load(Ordering::Relaxed);
        stats.calls_to_try_again += self.unavailable.load(Ordering::Relaxed);
        stats.calls_of_unknown_outcome += self.in_doubt.load(Ordering::Relaxed);
    }

    /// The response times of commands.
    pub fn latency(&self) -> HistogramTotals {
        self.latency.totals()
    }

    /// The users, while the server runs.
    pub fn users(&self) -> Option<Arc<Users>> {
        Some(self.server.get()?.upgrade()?.access.users())
    }

    /// Replaces the users. After an error, the present ones remain.
    pub fn reload_users(&self, mut users: UserSettings) -> Result<(), SettingError> {
        let Some(server) = self.server.get().and_then(Weak::upgrade) else {
            return Ok(());
        };
        users.is_exposed = server.settings.users.is_exposed;
        server.wanted_users.lock().clone_from(&users);
        server
            .reload_users(users)
            .inspect_err(|_| self.health.reloaded.notify_one())
    }

    /// Reads the certificate and its key again. Returns `false` if the server uses no TLS.
    pub fn reload_tls(&self, me: &Member) -> Result<bool, SettingError> {
        let reloaded = self.tls.get().map(|tls| tls.reload(&me.node));
        self.health.reloaded.notify_one();
        Ok(reloaded.transpose()?.is_some())
    }
}

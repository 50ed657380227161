//! What the server needs from its node, and what the node reads of the server.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use headcount_cluster::{Member, MemberDetails};
use headcount_rpc::Requests;
use serde_json::Value;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use crate::console::ConsoleCommand;
use crate::listener::tls::Tls;
use crate::store::{ClusterPresence, Limits, Stats};

/// The node that a server belongs to.
pub trait Node: Send + Sync {
    /// Its data and topics.
    fn presence(&self) -> ClusterPresence;
    /// Its requests to other nodes.
    fn requests(&self) -> Requests;
    /// The state that it shares with the server.
    fn server_handle(&self) -> Arc<ServerHandle>;
    /// The node as a member of the cluster.
    fn me(&self) -> Member;
    /// The other members.
    fn member_details(&self) -> Vec<MemberDetails>;
    /// Whether it has loaded the cluster's data.
    fn is_ready(&self) -> bool;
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
    /// The state of its data file, if it has one.
    fn disk(&self) -> Option<DiskHealth>;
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
    /// Each user name with a password.
    pub logins: Vec<(String, String)>,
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
    pub(crate) tls: OnceLock<Tls>,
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
    /// Failed logins.
    pub(crate) wrong_logins: AtomicU64,
    /// Error replies.
    pub(crate) refused: AtomicU64,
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
    }

    /// Reads the certificate and its key again. Returns `false` if the server uses no TLS.
    pub fn reload_tls(&self, me: &Member) -> Result<bool, SettingError> {
        let reloaded = self.tls.get().map(|tls| tls.reload(&me.node));
        Ok(reloaded.transpose()?.is_some())
    }
}

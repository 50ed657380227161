//! The Redis protocol (RESP) server.
//!
//! The node's thread accepts connections and hands each to a worker thread. The worker reads all available input,
//! executes the commands in batches with one acquisition of the state lock per batch, and writes once.
//!
//! - `listener`: listeners and TLS; `auth`: authentication
//! - `connection`: one client's I/O loop; `clients`: the client registry and pending messages
//! - `parser`: request parsing; `replies`, `error`, `output`: reply encoding and buffering
//! - `error_log`: logging of error replies
//! - `session`: per-client state and dispatch; `transaction`: `MULTI`; `subscriptions`: pub/sub
//! - `commands/`: the command table, and one file per command family; `context`: the command context
//! - `sorted_index`: indexes of sorted sets
//! - `console`: execution of table commands for the console

mod auth;
mod clients;
mod commands;
mod connection;
pub(crate) mod console;
mod context;
mod error;
mod error_log;
mod listener;
mod output;
mod parser;
mod replies;
mod session;
mod sorted_index;
mod subscriptions;
#[cfg(test)]
mod tests;
mod transaction;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount_presence::{ClusterPresence, Limits};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::auth::Users;
use self::clients::{Clients, End};
use self::error_log::RefusalLog;
use self::listener::Entrance;
use self::sorted_index::Orders;
use crate::config::{Config, RespConfig};
use crate::node::{FINISH_DEADLINE, FLUSH_INTERVAL, Node, NodeError};

/// The Redis version whose replies the node matches.
const REDIS_VERSION: &str = "7.2.0";

/// The timeout for authentication, and for a client that reads nothing while its output buffer is full.
const PATIENCE: Duration = Duration::from_secs(10);

/// The server state shared by all connections of a node.
struct Door {
    node: Node,
    presence: ClusterPresence,
    cluster: String,
    settings: RespConfig,
    limits: Limits,
    users: Users,
    clients: Clients,
    orders: Orders,
    refusals: RefusalLog,
    opened: Instant,
    is_parting: AtomicBool,
}

impl Door {
    fn new(node: &Node, config: &Config) -> Self {
        Self {
            node: node.clone(),
            presence: node.presence(),
            cluster: config.cluster.clone(),
            settings: config.resp.clone(),
            limits: config.presence_limits(),
            users: Users::new(&config.resp),
            clients: Clients::default(),
            orders: Orders::default(),
            refusals: RefusalLog::new(node.me().node),
            opened: Instant::now(),
            is_parting: AtomicBool::new(false),
        }
    }

    /// Counts a connection that the node rejected or closed, and logs it if the count is a power of two.
    fn note_dropped(&self, client: &str, why: &str) {
        let count = self.node.resp.dropped.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_power_of_two() {
            tracing::warn!(node = %self.node.me().node, count, "a Redis client was disconnected: {client} {why}");
        }
    }

    fn note_wrong_login(&self, client: &str) {
        let count = self.node.resp.wrong_logins.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_power_of_two() {
            let node = self.node.me().node;
            tracing::warn!(%node, count, "a Redis client gave a wrong user or password: {client}");
        }
    }
}

/// The running server. Dropping it closes all connections immediately.
pub(crate) struct OpenDoor {
    door: Arc<Door>,
    tasks: JoinSet<()>,
    /// Not among `tasks`, because remote consoles are still served while the node leaves.
    _console: JoinSet<()>,
    _threads: DropGuard,
}

impl OpenDoor {
    /// Starts serving the console, and Redis clients if the settings enable that. Must be called on the node's thread.
    pub(crate) fn open(node: &Node, config: &Config) -> Result<Self, NodeError> {
        let (door, ended) = (Arc::new(Door::new(node, config)), CancellationToken::new());
        let (mut tasks, ordered) = (JoinSet::new(), Arc::clone(&door));
        if config.resp.is_on() {
            tasks.spawn_local(Entrance::bind(Arc::clone(&door), &config.resp_addrs()?, ended.clone())?.admit());
        }
        tasks.spawn_local(async move { ordered.orders.drop_unused().await });
        let (commands, queue) = mpsc::unbounded_channel();
        node.resp.console.get_or_init(|| commands);
        let mut console = JoinSet::new();
        console.spawn_local(console::serve(Arc::clone(&door), queue, ended.clone()));
        Ok(Self { door, tasks, _console: console, _threads: ended.drop_guard() })
    }

    /// Stops accepting clients, and closes each connection once it has answered the requests already received.
    pub(crate) async fn part(&mut self) {
        self.door.is_parting.store(true, Ordering::Relaxed);
        self.tasks.shutdown().await;
        for client in self.door.clients.all() {
            client.end(End::Parting);
        }
        let parted = async {
            while self.door.clients.count() > 0 {
                tokio::time::sleep(FLUSH_INTERVAL).await;
            }
        };
        let _ = timeout(FINISH_DEADLINE / 2, parted).await;
    }
}

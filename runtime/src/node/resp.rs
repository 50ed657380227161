//! The node as its Redis protocol server sees it.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, LocalBoxFuture};
use futures::stream::BoxStream;
use headcount_cluster::{Member, MemberDetails};
use headcount_game::actors::ActorError;
use headcount_game::leaderboard::award;
use headcount_presence::Error;
use headcount_presence::internal::Health;
use headcount_resp::{DiskHealth, ServerHandle, SettingError};
use headcount_rpc::Requests;
use headcount_rpc::client::budget::ClientBudget;
use serde_json::Value;
use tokio::io::DuplexStream;
use tracing::warn;

use super::{ClusterPresence, Node, NodeError};
use crate::config::RespConfig;
use crate::persistence::flush_copies;

impl Node {
    /// Reads the files `resp.tls_certificate` and `resp.tls_key` again, and uses them for new
    /// connections of Redis clients. Open connections continue. Returns `false` if this node uses
    /// no TLS.
    ///
    /// The CLI calls this on SIGHUP. The call blocks while it reads the two files.
    ///
    /// # Errors
    /// [`NodeError::Resp`] names the setting whose file cannot be used. The node keeps its present
    /// certificate.
    pub fn reload_tls(&self) -> Result<bool, NodeError> {
        Ok(self.resp.reload_tls(&self.me())?)
    }

    /// Replaces the users of the Redis port with those of `password`, `users` and `acl_file`. The new
    /// rules also apply to open connections, and the clients of a removed user are disconnected.
    ///
    /// The CLI calls this on SIGHUP. The call blocks while it reads the file.
    ///
    /// # Errors
    /// If a setting or a line of the file is invalid. The node keeps its present users.
    pub fn reload_users(&self, settings: &RespConfig) -> Result<(), NodeError> {
        settings.check()?;
        Ok(self.resp.reload_users(settings.user_settings(&[]))?)
    }

    /// Connects to the Redis protocol server of a simulated node. Returns `None` if the node is not
    /// simulated, has no Redis port, or is leaving.
    #[doc(hidden)] // for the simulations
    pub fn connect_simulated_resp(&self) -> Option<DuplexStream> {
        self.resp.connect_simulated()
    }

    pub(crate) fn for_resp_server(&self) -> Box<dyn headcount_resp::Node> {
        Box::new(Served(self.clone()))
    }
}

/// It keeps the trait out of the public API of [`Node`].
struct Served(Node);

impl headcount_resp::Node for Served {
    fn presence(&self) -> ClusterPresence {
        self.0.presence()
    }

    fn requests(&self) -> Requests {
        self.0.requests()
    }

    fn client_budget(&self) -> Arc<ClientBudget> {
        Arc::clone(&self.0.client_budget)
    }

    fn server_handle(&self) -> Arc<ServerHandle> {
        Arc::clone(&self.0.resp)
    }

    fn me(&self) -> Member {
        self.0.me()
    }

    fn member_details(&self) -> Vec<MemberDetails> {
        self.0.member_details()
    }

    fn is_ready(&self) -> bool {
        self.0.is_ready()
    }

    fn ready(&self) -> LocalBoxFuture<'_, bool> {
        self.0.ready().map(|ready| ready.is_ok()).boxed_local()
    }

    fn matchmaking<'a>(
        &'a self,
        kind: &'a str,
        command: &'a str,
        args: &'a [String],
    ) -> LocalBoxFuture<'a, Result<Value, String>> {
        Box::pin(async move {
            let reply = self.0.matchmaking(kind).execute(command, args).await;
            reply.map_err(matchmaking_error)
        })
    }

    fn follow(&self, kind: &str, player: &str) -> Result<BoxStream<'static, String>, String> {
        let statuses = self.0.matchmaking(kind).follow_as_json(player);
        statuses.map_err(matchmaking_error)
    }

    fn award<'a>(
        &'a self,
        leaderboard: &'a str,
        player: &'a str,
        for_match: &'a str,
        points: i64,
    ) -> LocalBoxFuture<'a, Result<i64, Error>> {
        award(&self.0.services, leaderboard, player, for_match, points).boxed_local()
    }

    fn kick<'a>(
        &'a self,
        roster: &'a str,
        player: &'a str,
        reason: &'a str,
    ) -> LocalBoxFuture<'a, Result<usize, Error>> {
        Box::pin(async move {
            self.0
                .roster::<()>(roster)
                .kick_with_reason(player, reason)
                .await
        })
    }

    fn health(&self) -> Health {
        self.0.health()
    }

    fn keep_data_file(&self, keys: usize) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(disk) = &self.0.disk else { return };
            // After a failure, which the writer logs, an older file is still worth keeping.
            drop(disk.sync().await);
            let node = self.0.me().node;
            let reserved = disk.budget.lock().wanted_bytes();
            let noun = if keys == 1 { "key" } else { "keys" };
            match flush_copies::keep(disk.path.clone(), reserved, keys, self.0.shared.now()).await {
                Ok(copy) => {
                    warn!(%node, "a FLUSHALL or FLUSHDB is deleting {keys} {noun}; `headcount restore \"{}\"`, with this node's --config, brings the data back", copy.display());
                }
                Err(error) => {
                    warn!(%node, "a FLUSHALL or FLUSHDB is deleting {keys} {noun}, and this node cannot keep a copy: {error}");
                }
            }
        })
    }

    fn disk(&self) -> Option<DiskHealth> {
        let status = *self.0.disk.as_ref()?.status.lock();
        Some(DiskHealth {
            has_write_failed: status.has_write_failed,
            has_rewrite_failed: status.has_rewrite_failed,
        })
    }

    fn save(&self, timeout: Duration) -> LocalBoxFuture<'_, Result<(), String>> {
        Box::pin(async move { self.0.save(1, timeout).await.map_err(|it| it.to_string()) })
    }

    fn save_on_peers<'a>(&'a self, wanted: usize, saved: &'a mut usize) -> LocalBoxFuture<'a, ()> {
        Box::pin(self.0.save_on_peers(wanted, saved))
    }
}

impl From<SettingError> for NodeError {
    fn from(SettingError { setting, reason }: SettingError) -> Self {
        Self::Resp { setting, reason }
    }
}

/// Every matchmaking command is safe to repeat.
fn matchmaking_error(error: ActorError) -> String {
    match error {
        ActorError::Node(Error::Closed) => "TRYAGAIN this node is leaving; use another".to_owned(),
        ActorError::Node(error) => error.to_string(),
        ActorError::NotReached { .. } | ActorError::Unknown { .. } => format!("TRYAGAIN {error}"),
        _ => format!("ERR {error}"),
    }
}

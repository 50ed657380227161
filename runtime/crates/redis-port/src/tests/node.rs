//! A real node without a data file, for a server that the test starts itself.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, LocalBoxFuture};
use futures::stream::BoxStream;
use headcount::config::RespMode;
use headcount::membership::{Member, MemberDetails};
use headcount::requests::Requests;
use headcount::{ClusterPresence, Config, NodeBuilder};
use headcount_rpc::client::budget::ClientBudget;
use serde_json::Value;

use crate::store::{Error, Health, Store};
use crate::{DiskHealth, Node, ServerHandle, ServerState, Settings};

pub(super) struct TestHost(pub(super) headcount::Node, pub(super) Arc<ServerHandle>);

pub(crate) fn server_state(node: &headcount::Node, config: &Config) -> Arc<ServerState> {
    let host = TestHost(node.clone(), Arc::default());
    Arc::new(ServerState::new(Box::new(host), settings(node, config)).unwrap())
}

pub(super) async fn start_in_primary_mode(
    name: &str,
    seed: Option<&ServerState>,
) -> Arc<ServerState> {
    let mut config = Config::default();
    config.name = Some(name.to_owned());
    "127.0.0.1:0".clone_into(&mut config.listen);
    config.seeds = Vec::from_iter(seed.map(|it| it.node.me().addr.to_string()));
    let builder = NodeBuilder::from(config.clone()).resp_mode(RespMode::Primary);
    let node = builder.start().await.unwrap();
    node.ready().await.unwrap();
    server_state(&node, &config)
}

pub(super) fn settings(node: &headcount::Node, config: &Config) -> Settings {
    let resp = &config.resp;
    Settings {
        cluster: config.cluster.clone(),
        limits: Store::new(&node.presence()).read(|store| store.limits().clone()),
        is_primary_mode: resp.mode == RespMode::Primary,
        tcp_addrs: resp.listen.iter().map(|it| it.parse().unwrap()).collect(),
        unix_socket: None,
        advertise: None,
        users: crate::UserSettings::default(),
        tls_files: None,
        max_connections: resp.max_connections,
        max_unread_bytes: resp.max_unread_bytes,
        idle_timeout: resp.idle_timeout,
        script_timeout: resp.script_timeout,
        liveness_timeout: resp.liveness_timeout,
        max_owned_entries: resp.max_owned_entries,
        max_presence_subscriptions: resp.max_presence_subscriptions,
    }
}

impl Node for TestHost {
    fn presence(&self) -> ClusterPresence {
        self.0.presence()
    }

    fn requests(&self) -> Requests {
        self.0.requests()
    }

    fn client_budget(&self) -> Arc<ClientBudget> {
        ClientBudget::new(Config::default().limits.max_client_memory_bytes)
    }

    fn server_handle(&self) -> Arc<ServerHandle> {
        Arc::clone(&self.1)
    }

    fn me(&self) -> Member {
        self.0.me()
    }

    fn member_details(&self) -> Vec<MemberDetails> {
        self.0.member_details()
    }

    fn is_ready(&self) -> bool {
        tokio::task::unconstrained(self.ready()).now_or_never() == Some(true)
    }

    fn ready(&self) -> LocalBoxFuture<'_, bool> {
        self.0.ready().map(|ready| ready.is_ok()).boxed_local()
    }

    fn matchmaking<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        _: &'a [String],
    ) -> LocalBoxFuture<'a, Result<Value, String>> {
        Box::pin(async { Err("ERR there is no matchmaking".to_owned()) })
    }

    fn follow(&self, _: &str, _: &str) -> Result<BoxStream<'static, String>, String> {
        Err("ERR there is no matchmaking".to_owned())
    }

    fn award<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        _: &'a str,
        _: i64,
    ) -> LocalBoxFuture<'a, Result<i64, Error>> {
        Box::pin(async { Err(Error::Closed) })
    }

    fn kick<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        _: &'a str,
    ) -> LocalBoxFuture<'a, Result<usize, Error>> {
        Box::pin(async { Err(Error::Closed) })
    }

    fn health(&self) -> Health {
        self.0
            .presence()
            .shared()
            .read(|state, _| state.health(self.is_ready(), false))
    }

    fn keep_data_file(&self, _: usize) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn disk(&self) -> Option<DiskHealth> {
        None
    }

    fn save(&self, _: Duration) -> LocalBoxFuture<'_, Result<(), String>> {
        Box::pin(async { Err("there is no data file".to_owned()) })
    }

    fn save_on_peers<'a>(&'a self, _: usize, _: &'a mut usize) -> LocalBoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }
}

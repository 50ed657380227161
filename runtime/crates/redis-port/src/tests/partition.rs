//! Tests with clients in local mode on both sides of a partition. Only a node started with `start_on` can be
//! partitioned.

use std::sync::Arc;
use std::time::Duration;

use cluster_harness::cut::{CutNetwork, Switch};
use cluster_harness::wait::until;
use futures::StreamExt as _;
use headcount_cluster::World;
use redis::aio::MultiplexedConnection;

use super::node::{TestHost, settings};
use super::run;
use crate::RespServer;
use headcount::{Config, Node, NodeBuilder, Presence as _};

struct TestNode {
    node: Node,
    client: redis::Client,
    connection: MultiplexedConnection,
    _server: RespServer,
}

impl TestNode {
    async fn start(name: &str, seeds: &[&TestNode], switch: &Switch) -> Self {
        Self::start_with(Config::default().limits.home_wait, name, seeds, switch).await
    }

    async fn start_with(
        home_wait: Duration,
        name: &str,
        seeds: &[&TestNode],
        switch: &Switch,
    ) -> Self {
        let mut config = Config::default();
        config.name = Some(name.to_owned());
        (config.listen, config.resp.listen) =
            ("127.0.0.1:0".to_owned(), Some("127.0.0.1:0".to_owned()));
        config.seeds = seeds
            .iter()
            .map(|seed| seed.node.me().addr.to_string())
            .collect();
        config.resp.mode = headcount::config::RespMode::Local;
        config.limits.home_wait = home_wait;
        let world = World {
            network: Arc::new(CutNetwork(switch.clone())),
            ..World::real()
        };
        let node = NodeBuilder::from(config.clone())
            .start_on(world)
            .await
            .unwrap();
        let server = RespServer::start(
            Box::new(TestHost(node.clone(), Arc::default())),
            settings(&node, &config),
        )
        .unwrap();
        node.ready().await.unwrap();
        let client = redis::Client::open(format!(
            "redis://{}",
            server.state.handle.address().unwrap()
        ))
        .unwrap();
        let no_timeouts = redis::AsyncConnectionConfig::new()
            .set_response_timeout(None)
            .set_connection_timeout(None);
        let connection = client
            .get_multiplexed_async_connection_with_config(&no_timeouts)
            .await
            .unwrap();
        Self {
            node,
            client,
            connection,
            _server: server,
        }
    }

    /// The reply, or the code of the error.
    async fn query(&self, line: &str) -> String {
        let mut command = redis::Cmd::new();
        command.arg(line.split(' ').collect::<Vec<_>>());
        match command
            .query_async::<redis::Value>(&mut self.connection.clone())
            .await
        {
            Ok(reply) => format!("{reply:?}"),
            Err(error) => error.code().unwrap().to_owned(),
        }
    }

    async fn wait_for_reply(&self, line: &str, part: &str) {
        let what = format!("the reply to {line} contains {part}");
        until(&what, async || self.query(line).await.contains(part)).await;
    }
}

/// Isolates one of three nodes, and returns each side's reply to a lock attempt.
async fn lock_during_partition() -> [String; 2] {
    let switch = Switch::default();
    let a = TestNode::start("a", &[], &Switch::default()).await;
    let b = TestNode::start("b", &[&a], &Switch::default()).await;
    let c = TestNode::start("c", &[&a, &b], &switch).await;
    let mut subscribers = Vec::new();
    for side in [&a, &b, &c] {
        subscribers.push(side.client.get_async_pubsub().await.unwrap());
        subscribers
            .last_mut()
            .unwrap()
            .subscribe("news")
            .await
            .unwrap();
    }
    c.wait_for_reply("PUBSUB NUMSUB news", "int(3)").await;

    switch.cut();
    for (side, member, receivers) in [
        (&a, "SADD lobby ann", "int(2)"),
        (&c, "SADD lobby cat", "int(1)"),
    ] {
        assert_eq!(side.query(member).await, "int(1)");
        side.wait_for_reply("PUBSUB NUMSUB news", receivers).await;
        // The message is held for the other side.
        assert_eq!(side.query("PUBLISH news x").await, "int(3)");
    }
    a.wait_for_reply("SET warm 1 NX", "nil").await;
    let locks = [
        a.query("SET lock a NX PX 600001").await,
        c.query("SET lock c NX PX 600001").await,
    ];

    switch.heal();
    for side in [&a, &b, &c] {
        side.wait_for_reply("SCARD lobby", "int(2)").await;
        side.wait_for_reply("PUBSUB NUMSUB news", "int(3)").await;
    }
    for subscriber in &mut subscribers {
        assert_eq!(subscriber.on_message().take(2).count().await, 2);
    }
    locks
}

#[test]
fn both_sides_serve_merged_commands_and_topics_but_only_the_majority_grants_a_lock() {
    assert_eq!(run(lock_during_partition()), ["ok", "TRYAGAIN"]);
}

#[test]
fn spop_with_count_fails_and_restores_members_if_the_leader_becomes_unreachable() {
    run(async {
        let switch = Switch::default();
        let leader = TestNode::start("leader", &[], &switch).await;
        let a =
            TestNode::start_with(Duration::from_secs(1), "a", &[&leader], &Switch::default()).await;
        let key = "members";
        let presence = a.node.presence();
        for from in (0..50_000).step_by(10_000) {
            presence
                .sadd(
                    key,
                    (from..from + 10_000)
                        .map(|n| n.to_string())
                        .collect::<Vec<_>>(),
                )
                .await
                .unwrap();
        }
        a.wait_for_reply(&format!("SETNX {key} x"), "int(0)").await;
        let cut = async {
            while presence.scard(key).await.unwrap() > 49_000 {
                tokio::task::yield_now().await;
            }
            switch.cut();
            std::future::pending::<String>().await
        };
        let pop = format!("SPOP {key} 50000");
        assert_eq!(
            tokio::select! { reply = a.query(&pop) => reply, never = cut => never },
            "ERR"
        );
        assert!(presence.scard(key).await.unwrap() >= 50_000 - 64);
    });
}

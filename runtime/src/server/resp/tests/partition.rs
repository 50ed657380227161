//! Tests with clients on both sides of a partition. Only a node started with `start_on` can be partitioned.

#[allow(dead_code)] // the cluster's tests use more of it
#[path = "../../../../../cluster/tests/node/cut.rs"]
mod cut;

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::{NodeId, World, ring};
use redis::aio::MultiplexedConnection;

use self::cut::{CutNetwork, Switch};
use super::run;
use crate::server::resp::OpenDoor;
use crate::{Config, HomeRequires, Node, NodeBuilder, Presence as _};

struct Side {
    node: Node,
    client: redis::Client,
    connection: MultiplexedConnection,
    _door: OpenDoor,
}

impl Side {
    async fn start(name: &str, seeds: &[&Side], requires: HomeRequires, switch: &Switch) -> Self {
        Self::with(Config::default().limits.home_wait, name, seeds, requires, switch).await
    }

    async fn with(home_wait: Duration, name: &str, seeds: &[&Side], requires: HomeRequires, switch: &Switch) -> Self {
        let mut config = Config { name: Some(name.to_owned()), home_requires: requires, ..Config::default() };
        (config.listen, config.resp.listen) = ("127.0.0.1:0".to_owned(), Some("127.0.0.1:0".to_owned()));
        config.seeds = seeds.iter().map(|seed| seed.node.me().addr.to_string()).collect();
        config.limits.home_wait = home_wait;
        let world = World { network: Arc::new(CutNetwork(switch.clone())), ..World::real() };
        let node = NodeBuilder::from(config.clone()).start_on(world).await.unwrap();
        let door = OpenDoor::open(&node, &config).unwrap();
        node.ready().await.unwrap();
        let client = redis::Client::open(format!("redis://{}", node.resp_address().unwrap())).unwrap();
        let patient = redis::AsyncConnectionConfig::new().set_response_timeout(None).set_connection_timeout(None);
        let connection = client.get_multiplexed_async_connection_with_config(&patient).await.unwrap();
        Self { node, client, connection, _door: door }
    }

    /// The reply, or the code of the error.
    async fn ask(&self, line: &str) -> String {
        let mut command = redis::Cmd::new();
        command.arg(line.split(' ').collect::<Vec<_>>());
        match command.query_async::<redis::Value>(&mut self.connection.clone()).await {
            Ok(reply) => format!("{reply:?}"),
            Err(error) => error.code().unwrap().to_owned(),
        }
    }

    async fn until(&self, line: &str, part: &str) {
        for _ in 0..6000 {
            if self.ask(line).await.contains(part) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("the reply to {line} never contained {part}: {}", self.ask(line).await);
    }
}

/// Isolates one of three nodes, and returns each side's reply to a lock attempt.
async fn split(requires: HomeRequires) -> [String; 2] {
    let switch = Switch::default();
    let a = Side::start("a", &[], requires, &Switch::default()).await;
    let b = Side::start("b", &[&a], requires, &Switch::default()).await;
    let c = Side::start("c", &[&a, &b], requires, &switch).await;
    let mut subscribers = Vec::new();
    for side in [&a, &b, &c] {
        subscribers.push(side.client.get_async_pubsub().await.unwrap());
        subscribers.last_mut().unwrap().subscribe("news").await.unwrap();
    }
    c.until("PUBSUB NUMSUB news", "int(3)").await;

    switch.cut();
    for (side, member, hearers) in [(&a, "SADD lobby ann", "int(2)"), (&c, "SADD lobby cat", "int(1)")] {
        assert_eq!(side.ask(member).await, "int(1)");
        side.until("PUBSUB NUMSUB news", hearers).await;
        assert_eq!(side.ask("PUBLISH news x").await, hearers);
    }
    a.until("SET warm 1 NX", "nil").await;
    let locks = [a.ask("SET lock a NX PX 600001").await, c.ask("SET lock c NX PX 600001").await];

    switch.heal();
    for side in [&a, &b, &c] {
        side.until("SCARD lobby", "int(2)").await;
        side.until("PUBSUB NUMSUB news", "int(3)").await;
    }
    locks
}

#[test]
fn both_sides_stay_available_and_converge_after_the_partition_heals() {
    assert_eq!(run(split(HomeRequires::Any)), ["ok", "ok"]);
}

#[test]
fn only_the_majority_side_grants_a_lock_if_a_majority_is_required() {
    assert_eq!(run(split(HomeRequires::Majority)), ["ok", "TRYAGAIN"]);
}

#[test]
fn spop_with_count_fails_and_restores_members_if_its_home_becomes_unreachable() {
    run(async {
        let switch = Switch::default();
        // The call times out before the next home node takes over.
        let a = Side::with(Duration::from_secs(1), "a", &[], HomeRequires::Any, &Switch::default()).await;
        let _c = Side::start("c", &[&a], HomeRequires::Any, &switch).await;
        let names = ["a", "c"].map(|name| NodeId::new(name).unwrap());
        let key = (0..100)
            .map(|n| format!("k{n}"))
            .find(|key| ring::home(key.as_bytes(), &names) == Some(&names[1]))
            .unwrap();
        let presence = a.node.presence();
        for from in (0..50_000).step_by(10_000) {
            presence.sadd(&key, (from..from + 10_000).map(|n| n.to_string()).collect::<Vec<_>>()).await.unwrap();
        }
        a.until(&format!("SETNX {key} x"), "int(0)").await;
        let cut = async {
            while presence.scard(&key).await.unwrap() > 49_000 {
                tokio::task::yield_now().await;
            }
            switch.cut();
            std::future::pending::<String>().await
        };
        let pop = format!("SPOP {key} 50000");
        assert_eq!(tokio::select! { reply = a.ask(&pop) => reply, never = cut => never }, "ERR");
        assert!(presence.scard(&key).await.unwrap() >= 50_000 - 64);
    });
}

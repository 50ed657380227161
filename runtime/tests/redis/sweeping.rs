//! Lease expiry, sweeping of dead nodes, and graceful leave.

use std::time::Duration;

use headcount::{Error, Presence};

use crate::clock::{fast_forward, skip};
use crate::ownership::wait_for_sweep;
use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, Server, until};

/// A Lua script as the backend sends it.
macro_rules! script {
    ($name:literal) => {
        concat!(
            include_str!("../../crates/redis-backend/src/lua/ownership.lua"),
            "\n",
            "\n",
            include_str!(concat!("../../crates/redis-backend/src/lua/", $name))
        )
    };
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn live_nodes_renew_their_leases_during_a_large_sweep() {
    let server = Server::start().await;
    let dead = server.presence("dead").await;
    let many: Vec<String> = (0..10_000).map(|n| n.to_string()).collect();
    for key in 0..12 {
        dead.owned()
            .sadd(format!("lobby:{key}"), &many)
            .await
            .unwrap();
    }
    let nodes = [
        server.with_short_lease("a").await,
        server.with_short_lease("b").await,
    ];
    for node in &nodes {
        node.owned().sadd("living", node.name()).await.unwrap();
    }
    let session = nodes[0].session();
    for key in 0..6 {
        session.sadd(format!("session:{key}"), &many).await.unwrap();
    }
    let origins = async || [server.origin("a").await, server.origin("b").await];
    let before = origins().await;
    drop((dead, session));
    server.expire_lease("dead").await;
    wait_for_sweep(&server, 2).await;
    server.wait_for_heartbeats("a").await;
    server.wait_for_heartbeats("b").await;
    assert_eq!(origins().await, before, "a living node lost its lease");
    until("all entries are swept", || async {
        nodes[0].exists(["lobby:0", "session:5"]).await == Ok(0)
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_sweep_ends_only_leases_that_expired_before_the_sweepers_renewal() {
    let server = Server::start().await;
    let now: (i64, i64) = redis::from_redis_value(server.other(&["TIME"]).await).unwrap();
    let now = now.0 * 1000;
    let lease = |origin: &'static str, deadline: i64| (origin, deadline.to_string());
    let leases = [
        lease("dead", now - 9000),
        lease("living", now - 1000),
        lease("sweeper", now + 900_000),
    ];
    for (origin, deadline) in &leases {
        server
            .other(&["ZADD", "headcount:leases", deadline, origin])
            .await;
    }
    let renewed = (now - 5000).to_string();
    let sweep = [
        "EVAL",
        script!("sweep.lua"),
        "1",
        "headcount:",
        "a 1 ", // the sender, its connection and no owner
        "500",
        "sweeper",
        &renewed,
    ];
    while server.other(&sweep).await == redis::Value::Int(1) {}
    let left: Vec<String> = redis::from_redis_value(
        server
            .other(&["ZRANGE", "headcount:leases", "0", "-1"])
            .await,
    )
    .unwrap();
    assert_eq!(
        left,
        ["living", "sweeper"],
        "Redis has stalled since the renewal"
    );
    // If the sweeper's own lease has expired, Redis has stalled, so the sweeper must not declare
    // others dead.
    server
        .other(&[
            "ZADD",
            "headcount:leases",
            &(now - 100).to_string(),
            "sweeper",
        ])
        .await;
    let late = [
        "EVAL",
        script!("sweep.lua"),
        "1",
        "headcount:",
        "a 1 ", // the sender, its connection and no owner
        "500",
        "sweeper",
        &now.to_string(),
    ];
    assert_eq!(server.other(&late).await, redis::Value::Int(0));
    assert_eq!(
        server.other(&["ZCARD", "headcount:leases"]).await,
        redis::Value::Int(2)
    );
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redis_pause_of_a_third_of_a_lease_expires_no_lease() {
    let server = Server::start().await;
    let lease = Duration::from_millis(1200);
    let a = server
        .options()
        .name("a")
        .lease(lease)
        .connect()
        .await
        .unwrap();
    let _b = server
        .options()
        .name("b")
        .lease(lease)
        .connect()
        .await
        .unwrap();
    let _c = server.presence("c").await;
    a.owned().sadd("lobby", "alice").await.unwrap();
    let origins = async || [server.origin("a").await, server.origin("b").await];
    let before = origins().await;
    for _ in 0..4 {
        server.other(&["CLIENT", "PAUSE", "400", "ALL"]).await;
        server.wait_for_heartbeats("a").await;
        server.wait_for_heartbeats("b").await;
    }
    assert_eq!(origins().await, before);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn leave_completes_when_redis_replies_late() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let a = proxy.options().name("a").connect().await.unwrap();
    let b = server.presence("b").await;
    let many: Vec<String> = (0..5_000).map(|n| n.to_string()).collect();
    for few in many.chunks(100) {
        a.owned().sadd("lobby", few).await.unwrap();
    }
    let scripts = || server.call_count("evalsha");
    let before = scripts().await;
    proxy.hold_at("EVALSHA");
    let (left, ()) = tokio::join!(a.leave(), async {
        until("it begins to leave", || async { scripts().await > before }).await;
        skip(DEADLINE).await;
        until("it repeats the call that timed out", || async {
            scripts().await > before + 1
        })
        .await;
        proxy.release();
    });
    left.unwrap();
    assert_eq!(b.exists("lobby").await, Ok(0));
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leave_removes_owned_entries_while_the_lease_is_being_reacquired() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    let many: Vec<String> = (0..10_000).map(|n| n.to_string()).collect();
    for key in ["lobby:1", "lobby:2"] {
        a.owned().sadd(key, &many).await.unwrap();
    }
    let origin = server.origin("a").await.unwrap();
    server.other(&["ZREM", "headcount:leases", &origin]).await;
    until("a has another lease", || async {
        server.origin("a").await.is_some_and(|now| now != origin)
    })
    .await;
    a.leave().await.unwrap();
    assert_eq!(b.exists(["lobby:1", "lobby:2"]).await, Ok(0));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_failed_leave_reports_what_remains_and_when_it_is_removed() {
    let mut server = Server::start().await;
    let a = server.options().name("a").connect().await.unwrap();
    a.owned().sadd("lobby", ["alice", "bob"]).await.unwrap();
    server.kill();
    let Err(Error::Backend { message, .. }) = fast_forward("it gives up", a.leave()).await else {
        panic!("it cannot have left")
    };
    assert!(
        message.contains("some of the 2 ephemeral entries of a may remain"),
        "{message}"
    );
    assert!(
        message.contains("they are removed when its lease expires"),
        "{message}"
    );
}

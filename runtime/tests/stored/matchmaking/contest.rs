//! `0.1.5/contest.json`: the ephemeral entries of the pool `rival`, which has reserved room for one
//! match on a server, and needs more.

use std::time::Duration;

use headcount::actors::ServerOptions;
use headcount::{Node, Presence as _};

use crate::fixtures::read_json;
use crate::nodes::{TIMEOUT, builder, start, until};

const SHORTAGES_KEY: &str = "headcount:shortages:1:arena";
const SERVER: &str = "127.0.0.1:7777";

fn queue(node: &Node, pool: &str, players: [&'static str; 2]) {
    for player in players {
        let pool = node.matchmaking("arena").pool(pool, 1);
        tokio::spawn(async move { pool.queue([player], 1500).await });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_leaves_alone_the_room_that_the_stored_pool_has_reserved() {
    let entries: Vec<[String; 3]> = read_json("0.1.5/contest.json");
    let node = start(builder("a")).await;
    for [key, field, value] in &entries {
        node.presence()
            .owned()
            .hset(key, field, value)
            .await
            .unwrap();
    }
    let mut server = node
        .matchmaking("arena")
        .serve(ServerOptions::new(SERVER).capacity(2))
        .unwrap();
    queue(&node, "solo", ["ann", "bob"]);
    let mut accept = async || loop {
        if let Ok(running) = server.recv().await.unwrap().accept().await {
            break running;
        }
    };
    let _first = tokio::time::timeout(TIMEOUT, accept()).await.unwrap();
    until("the pool is short of room", async || {
        node.presence()
            .hexists(SHORTAGES_KEY, "solo")
            .await
            .unwrap()
    })
    .await;
    assert!(
        tokio::time::timeout(Duration::from_secs(1), accept())
            .await
            .is_err()
    );

    for [key, field, _] in &entries {
        node.presence().owned().hdel(key, field).await.unwrap();
    }
    let _second = tokio::time::timeout(TIMEOUT, accept()).await.unwrap();
}

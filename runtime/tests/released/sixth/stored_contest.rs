//! `stored/contest.json`, which [`write`] made under the release. Never write it anew.
//!
//! It lists the entries of a pool that has reserved room on a server, and needs more. They are ephemeral, so no data file
//! has them, but the pools of a later release read them during an upgrade.

use std::time::Duration;

use headcount::actors::ServerOptions;
use headcount::{Node, Presence as _};

use super::{builder, start, stored, until};

const KEYS: [&str; 2] = ["headcount:demands:1:arena", "headcount:shortages:1:arena"];
const SERVER: &str = "127.0.0.1:7777";

fn queue(node: &Node, pool: &str, players: [&'static str; 2]) {
    for player in players {
        let pool = node.matchmaking("arena").pool(pool, 1);
        tokio::spawn(async move { pool.queue([player], 1500).await });
    }
}

pub(super) async fn write() {
    let node = start(builder("a")).await;
    let mut server = node.matchmaking("arena").serve(ServerOptions::new(SERVER).capacity(1)).unwrap();
    queue(&node, "rival", ["cat", "dan"]);
    let _unanswered = server.recv().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut entries = Vec::new();
    for key in KEYS {
        let [(field, value)] = node.presence().hgetall(key).await.unwrap().try_into().unwrap();
        entries.push([key.as_bytes(), &field, &value].map(|bytes| String::from_utf8(bytes.to_vec()).unwrap()));
    }
    std::fs::write(stored("contest.json"), serde_json::to_string_pretty(&entries).unwrap() + "\n").unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_leaves_alone_the_room_that_one_of_the_release_has_reserved() {
    let entries: Vec<[String; 3]> = serde_json::from_slice(&std::fs::read(stored("contest.json")).unwrap()).unwrap();
    let node = start(builder("a")).await;
    for [key, field, value] in &entries {
        node.presence().owned().hset(key, field, value).await.unwrap();
    }
    let mut server = node.matchmaking("arena").serve(ServerOptions::new(SERVER).capacity(2)).unwrap();
    queue(&node, "solo", ["ann", "bob"]);
    let mut accept = async || loop {
        if let Ok(running) = server.recv().await.unwrap().accept().await {
            break running;
        }
    };
    let _first = tokio::time::timeout(super::TIMEOUT, accept()).await.unwrap();
    until("the pool is short of room", async || node.presence().hexists(KEYS[1], "solo").await.unwrap()).await;
    assert!(tokio::time::timeout(Duration::from_secs(1), accept()).await.is_err());

    for [key, field, _] in &entries {
        node.presence().owned().hdel(key, field).await.unwrap();
    }
    tokio::time::timeout(super::TIMEOUT, accept()).await.unwrap();
}

//! Listing who is online on each node, and what happens when a node crashes.
//!
//! Each node writes its players as ephemeral entries. When a node crashes, its players disappear
//! from every other node automatically, so the game needs no timer or cleanup job. Shared entries
//! remain.

use std::error::Error;

use headcount::{ClusterPresence, Node, Presence as _};
use headcount_examples::until;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut nodes = start_cluster(["game-1", "game-2", "game-3"]).await?;
    for (node, players) in
        nodes
            .iter()
            .zip([["alice", "bob"], ["carol", "dave"], ["erin", "frank"]])
    {
        let presence = node.presence();
        let owned = presence.owned();
        owned.sadd("online", players).await?;
        owned
            .hset("players-of", node.me().node.as_str(), players.join(" "))
            .await?;
        presence.incrby("logins", players.len() as i64).await?;
    }

    let watcher = nodes[0].presence();
    // This is each node's last write, so its earlier writes have arrived too.
    until("all players are counted", async || {
        Ok(watcher.get("logins").await?.as_deref() == Some(&b"6"[..]))
    })
    .await?;
    print_online(&watcher).await?;

    println!("game-3 crashes");
    if let Some(third) = nodes.pop() {
        third.kill();
    }
    let elapsed = until("erin and frank are gone", async || {
        Ok(watcher.scard("online").await? == 4)
    })
    .await?;
    println!(
        "after {:.1} s its players are no longer listed:",
        elapsed.as_secs_f64()
    );
    print_online(&watcher).await?;

    assert!(
        watcher.sismember("online", "alice").await? && !watcher.sismember("online", "erin").await?
    );
    assert_eq!(watcher.hget("players-of", "game-3").await?, None);
    assert_eq!(
        watcher.get("logins").await?.as_deref(),
        Some(&b"6"[..]),
        "shared data outlives the node that wrote it"
    );
    println!("the login counter, which has no owner, is still 6");

    for node in nodes {
        node.leave().await;
    }
    Ok(())
}

/// Starts nodes that all have the same seeds, so that each would rejoin after a restart.
async fn start_cluster(names: [&str; 3]) -> Result<Vec<Node>, Box<dyn Error>> {
    let seeds = ["127.0.0.1:7821", "127.0.0.1:7822", "127.0.0.1:7823"];
    let mut nodes = Vec::new();
    for (name, address) in names.into_iter().zip(seeds) {
        let builder = Node::builder(name).listen(address).seeds(seeds);
        nodes.push(builder.start().await?);
    }
    for node in &nodes {
        node.ready().await?;
    }
    Ok(nodes)
}

/// Prints who is online, by node.
async fn print_online(presence: &ClusterPresence) -> Result<(), headcount::Error> {
    let mut players = presence.hgetall("players-of").await?;
    players.sort();
    for (node, players) in players {
        println!(
            "  {}: {}",
            String::from_utf8_lossy(&node),
            String::from_utf8_lossy(&players)
        );
    }
    println!("  {} online", presence.scard("online").await?);
    Ok(())
}

//! Users of the release `28a0c01b` (0.1.3), frozen: what it added to the third.
//!
//! - `programs`: topic history, players, leaderboards, the new names, and simulated firewalls
//! - `actors`: matchmaking, private events, and the operation of hosts; `battle`: the actor that they use
//! - `settings`: the new settings, flags and console commands
//! - `redis_port`: primary mode, scripts, databases, streams, notifications and ephemeral entries; `client`: their client
//! - `data`: a file that this release wrote; `data_file`: how it was written, and what it must hold
//! - `npm/`: programs for the npm package, and durable rooms that it stored. The package's `npm test` runs them.

mod actors;
mod battle;
#[cfg(feature = "resp")]
pub(crate) mod client;
mod data_file;
mod programs;
#[cfg(feature = "resp")]
mod redis_port;
mod settings;

use std::time::{Duration, Instant};

use headcount::{Config, Leaderboard, Node, NodeBuilder};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Settings whose timeouts a loaded machine does not reach.
fn config() -> Config {
    let mut config = Config::default();
    config.detection_time = Duration::from_secs(20);
    config.limits.home_wait = TIMEOUT;
    config.limits.subscribe_wait = TIMEOUT;
    config.resp.script_timeout = Duration::from_secs(10);
    config.resp.liveness_timeout = Duration::from_secs(3600);
    config
}

fn builder(name: &str) -> NodeBuilder {
    Node::builder(name).config(config())
}

async fn start(builder: NodeBuilder) -> Node {
    let node = builder.listen("127.0.0.1:0").start().await.unwrap();
    node.ready().await.unwrap();
    node
}

async fn two_nodes(builder: impl Fn(&str) -> NodeBuilder) -> (Node, Node) {
    let first = start(builder("a")).await;
    let second = start(builder("b").seeds([first.me().addr.to_string()])).await;
    (first, second)
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Each player as `PLACE PLAYER SCORE`, best first.
fn standings(leaderboard: &Leaderboard) -> Vec<String> {
    leaderboard.top(100).iter().map(|entry| format!("{} {} {}", entry.place, entry.player, entry.score)).collect()
}

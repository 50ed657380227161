//! Users of the release `c76576fe` (0.1.4), frozen: what it added to the fourth.
//!
//! - `manual`: its programs for game loops, alarms, dedicated servers and parties
//! - `game_loop`: the rest of the API without `async`
//! - `settings`: the new settings, flags and commands
//! - `redis_port`: `MATCH`, restricted users and bitmaps
//! - `stored/`: data directories and a backup that this release wrote. `stored_actors` and `stored_consensus` show how,
//!   and what they must hold; `guild` is their actor.
//! - `runtime/bevy/tests/released/fifth.rs`: apps that run with the tests of `headcount-bevy`
//! - `npm/`: programs for the npm package, and durable rooms that it stored. The package's `npm test` runs them.

mod game_loop;
mod guild;
mod manual;
#[cfg(feature = "resp")]
mod redis_port;
mod settings;
mod stored_actors;
mod stored_consensus;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use headcount::{Config, Node, NodeBuilder};
use tempfile::TempDir;

#[cfg(feature = "resp")]
use crate::fourth::client;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Settings whose timeouts a loaded machine does not reach.
fn config() -> Config {
    let mut config = Config::default();
    config.detection_time = Duration::from_secs(20);
    config.join_timeout = TIMEOUT;
    config.limits.home_wait = TIMEOUT;
    config.limits.subscribe_wait = TIMEOUT;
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

/// Starts nodes with one seed list, and waits until all are ready.
async fn start_together(names: &[&str], configure: impl Fn(NodeBuilder) -> NodeBuilder) -> Vec<Node> {
    let seeds: Vec<String> = names.iter().map(|_| crate::process::free_address()).collect();
    let starts = names.iter().zip(&seeds).map(|(name, address)| configure(builder(name)).listen(address).seeds(&seeds).start());
    let nodes = try_join_all(starts).await.unwrap();
    tokio::time::timeout(TIMEOUT, try_join_all(nodes.iter().map(|node| node.ready()))).await.unwrap().unwrap();
    nodes
}

async fn kill_together(nodes: Vec<Node>) {
    nodes.iter().for_each(|node| node.clone().kill());
    join_all(nodes.iter().map(|node| node.stopped())).await;
}

fn stored(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/fifth/stored").join(name)
}

/// A copy of a stored `data_dir`.
fn copy_of(name: &str) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for node in fs::read_dir(stored(name)).unwrap().map(Result::unwrap) {
        let directory = copy.path().join(node.file_name());
        fs::create_dir(&directory).unwrap();
        for file in fs::read_dir(node.path()).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), directory.join(file.file_name())).unwrap();
        }
    }
    copy
}

/// Runs a command of the CLI that joins a node's cluster, and returns its exit code.
fn run_tool(args: &[&str], node: &Node) -> Option<i32> {
    let mut tool = crate::process::program();
    tool.args(args).args(["--seeds", &node.me().addr.to_string(), "--join-timeout", "60s"]);
    let output = tool.env("HEADCOUNT_DETECTION_TIME", "20s").output().unwrap();
    println!("{args:?}: {output:?}");
    output.status.code()
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

//! Users of the release `d810fc1e` (0.1.5), frozen: what it added to the fifth.
//!
//! - `explorations`: simulated servers and clients under random faults, and saved plans
//! - `settings`: the new settings, names and flags
//! - `stored/`: what this release wrote. `explorations`, `stored_partition`, `stored_tickets` and `stored_contest` show
//!   how, and what it must hold; `guild` is their actor.
//! - `csharp/`: a program for the C# client. `./test --long engines` runs it.
//! - `npm/`: the exports of the npm package, programs for it, and a match and a ticket that it stored. The package's
//!   `npm test` runs them.

mod explorations;
mod guild;
mod settings;
mod stored_contest;
mod stored_partition;
#[cfg(feature = "resp")]
mod stored_tickets;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use headcount::{Config, Node, NodeBuilder, Presence as _};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Settings whose timeouts a loaded machine does not reach.
fn builder(name: &str) -> NodeBuilder {
    let mut config = Config::default();
    config.detection_time = Duration::from_secs(20);
    config.join_timeout = TIMEOUT;
    config.limits.home_wait = TIMEOUT;
    config.limits.subscribe_wait = TIMEOUT;
    config.resp.liveness_timeout = Duration::from_secs(3600);
    Node::builder(name).config(config)
}

async fn start(builder: NodeBuilder) -> Node {
    let node = builder.listen("127.0.0.1:0").start().await.unwrap();
    node.ready().await.unwrap();
    node
}

/// Starts nodes with one seed list, and waits until all are ready.
async fn start_together(names: &[&str], data_dir: &Path) -> Vec<Node> {
    let seeds: Vec<String> = names.iter().map(|_| crate::process::free_address()).collect();
    let starts = names.iter().zip(&seeds).map(|(name, address)| builder(name).data_dir(data_dir).listen(address).seeds(&seeds).start());
    let nodes = try_join_all(starts).await.unwrap();
    tokio::time::timeout(TIMEOUT, try_join_all(nodes.iter().map(|node| node.ready()))).await.unwrap().unwrap();
    nodes
}

async fn save_and_kill(nodes: &[Node]) {
    nodes[0].save(nodes.len(), TIMEOUT).await.unwrap();
    nodes.iter().for_each(|node| node.clone().kill());
    join_all(nodes.iter().map(|node| node.stopped())).await;
}

/// Gives an expiring key a deadline in a century, because the stored files must outlast its own.
async fn prolong(node: &Node, key: &str) {
    assert_eq!(node.presence().expire(key, 100 * 365 * 24 * 3600).await, Ok(true), "{key}");
}

fn stored(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/sixth/stored").join(name)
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

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

//! Users of the release `fbc877f1` (0.1.6), frozen: what it added to the sixth.
//!
//! - `programs`: presence queries, `AnyNode`, `PresenceService` and the applications of rooms
//! - `explorations`: simulated players' networks, services and gray failures, and saved plans
//! - `settings`: the new settings and flags
//! - `redis_port`: presence queries, `AWARD`, status channels and `CLIENT LIST`
//! - `stored/`: what this release wrote. `explorations` and the `stored_` modules show how, and
//!   what it must hold; `guild` is their actor.
//! - `csharp/`: a program for the C# client. `./test --long engines` runs it.
//! - `npm/`: the exports of the npm package, programs for it, and the rooms and Socket.IO records
//!   that it stored. The package's `npm test` runs them.

mod explorations;
mod guild;
mod programs;
#[cfg(feature = "resp")]
mod redis_port;
mod settings;
mod stored_discarded;
mod stored_early;
#[cfg(feature = "resp")]
mod stored_matchmaking;
mod stored_versions;
mod stored_waits;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use headcount::node::NodeBuilder;
use headcount::{Bytes, Config, Node, Presence as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

const TIMEOUT: Duration = Duration::from_mins(2);

/// Settings whose timeouts a loaded machine does not reach.
fn config() -> Config {
    let mut config = Config::default();
    config.detection_time = Duration::from_secs(20);
    config.join_timeout = TIMEOUT;
    config.limits.home_wait = TIMEOUT;
    config.limits.subscribe_wait = TIMEOUT;
    config.resp.liveness_timeout = Duration::from_hours(1);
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
async fn start_together(names: &[&str], data_dir: &Path) -> Vec<Node> {
    let seeds: Vec<String> = names
        .iter()
        .map(|_| crate::process::free_address())
        .collect();
    let starts = names.iter().zip(&seeds).map(|(name, address)| {
        builder(name)
            .data_dir(data_dir)
            .listen(address)
            .seeds(&seeds)
            .start()
    });
    let nodes = try_join_all(starts).await.unwrap();
    in_time(try_join_all(nodes.iter().map(Node::ready)))
        .await
        .unwrap();
    nodes
}

async fn save_and_kill(nodes: &[Node]) {
    nodes[0].save(nodes.len(), TIMEOUT).await.unwrap();
    for node in nodes {
        node.clone().kill();
    }
    join_all(nodes.iter().map(Node::stopped)).await;
}

/// Gives an expiring key a deadline in a century, because the stored files must outlast its own.
async fn prolong(node: &Node, key: &str) {
    assert_eq!(
        node.presence().expire(key, 100 * 365 * 24 * 3600).await,
        Ok(true),
        "{key}"
    );
}

fn stored(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released/seventh/stored")
        .join(name)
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

fn write_json(name: &str, value: &impl Serialize) {
    fs::write(
        stored(name),
        serde_json::to_string_pretty(value).unwrap() + "\n",
    )
    .unwrap();
}

fn read_json<T: DeserializeOwned>(name: &str) -> T {
    serde_json::from_slice(&fs::read(stored(name)).unwrap()).unwrap()
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.unwrap()
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

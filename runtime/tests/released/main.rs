//! The documented programs of release 0.1.9, frozen. They change only by an upgrade step that the changelog prints.
//!
//! Frozen are values, error codes, settings, flags, exit codes, and the columns of `MEMBERS` and `STATS`. Explanatory texts
//! may change, and new columns come behind the old ones. These run elsewhere:
//!
//! - `npm/`: with the npm package's `npm test`
//! - `csharp/`: with `./test --long engines`
//! - `script.txt`: with the tests of the simulator's CLI
//! - `runtime/bevy/tests/released.rs`: with `./test --long bevy`

#![cfg(unix)]
// What is frozen changes neither for a new lint nor because a later release deprecates what it uses.
#![allow(warnings)]

mod cli;
mod console;
#[cfg(feature = "http")]
mod http;
mod manual;
#[cfg(feature = "resp")]
mod redis_port;
mod rosters;
mod settings;

use std::time::Duration;

use cluster_harness::ports;
use cluster_harness::wait::until;
use headcount::{Config, Node, NodeBuilder};
use runtime_harness::process;
#[cfg(feature = "redis")]
use runtime_harness::redis_server as server;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Player {
    level: u32,
}

/// Settings whose timeouts a loaded machine does not reach.
fn config() -> Config {
    let mut config = Config::default();
    config.detection_time = Duration::from_secs(20);
    config.join_timeout = TIMEOUT;
    config.limits.home_wait = TIMEOUT;
    config.limits.subscribe_wait = TIMEOUT;
    config.resp.script_timeout = Duration::from_secs(10);
    config.resp.liveness_timeout = Duration::from_hours(1);
    config
}

fn builder(name: &str) -> NodeBuilder {
    Node::builder(name).config(config())
}

async fn start(builder: NodeBuilder) -> Node {
    let node = builder.listen("127.0.0.1:0").start().await.unwrap();
    in_time(node.ready()).await.unwrap();
    node
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.unwrap()
}

/// Polls until there is a value.
async fn poll<T>(what: &str, mut read: impl AsyncFnMut() -> Option<T>) -> T {
    let mut value = None;
    until(what, async || {
        value = read().await;
        value.is_some()
    })
    .await;
    value.unwrap()
}

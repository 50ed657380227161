//! Users of the release `66d5626e` (0.1.7), frozen: what it added to the seventh.
//!
//! - `manual`: the programs of the README and the start pages
//! - `programs`: rosters, channels and counts, alone and on Redis
//! - `inference`: calls that a more generic signature or a new bound would break
//! - `simulations`: bandwidths, host names as seeds, and rosters on several nodes
//! - `settings`: the new values of `advertise`, and the variables of Kubernetes
//! - `redis_port`: gaps, reserved channels, and rosters and channels as Redis clients see them
//! - `http`: the routes and metrics of players
//! - `stored/`: what this release wrote. The `stored_` modules show how, and what it must hold.
//! - `npm/`: the exports of the npm package, programs for it, and the room and the Socket.IO
//!   session that it stored. The package's `npm test` runs them.

#[cfg(feature = "http")]
mod http;
mod inference;
mod manual;
mod programs;
#[cfg(feature = "resp")]
mod redis_port;
mod settings;
mod simulations;
mod stored_matchmaking;
mod stored_seats;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use headcount::node::NodeBuilder;
use headcount::{ClusterPresence, Config, Node, Presence as _};
use headcount_simulations::Simulation;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Player {
    level: u32,
}

/// Settings whose timeouts a loaded machine does not reach.
fn config() -> Config {
    let mut config = Config::default();
    config.detection_time = 20 * SECOND;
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
    in_time(node.ready()).await.unwrap();
    node
}

fn simulation(seed: u64, nodes: usize) -> Simulation {
    Simulation::new(seed).nodes(nodes).tick(SECOND / 50)
}

/// A string, or the only field of a hash.
#[derive(Serialize, Deserialize)]
struct Entry {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
    value: String,
}

impl Entry {
    async fn wait_for_string(presence: &ClusterPresence, key: &str) -> Self {
        let value = until(key, async || presence.get(key).await.unwrap()).await;
        Self {
            key: key.into(),
            field: None,
            value: text(&value),
        }
    }

    async fn wait_for_field(presence: &ClusterPresence, key: &str) -> Self {
        let first = async || presence.hgetall(key).await.unwrap().into_iter().next();
        let (field, value) = until(key, first).await;
        Self {
            key: key.into(),
            field: Some(text(&field)),
            value: text(&value),
        }
    }

    /// All the stored fields were ephemeral, and all the strings shared.
    async fn restore(&self, presence: &ClusterPresence) {
        let Self { key, field, value } = self;
        match field {
            Some(field) => _ = presence.owned().hset(key, field, value).await.unwrap(),
            None => presence.set(key, value).await.unwrap(),
        }
    }
}

fn stored(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released/eighth/stored")
        .join(name)
}

fn write_json(name: &str, value: &impl Serialize) {
    let json = serde_json::to_string_pretty(value).unwrap();
    fs::write(stored(name), json + "\n").unwrap();
}

fn read_json<T: DeserializeOwned>(name: &str) -> T {
    serde_json::from_slice(&fs::read(stored(name)).unwrap()).unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.unwrap()
}

/// Polls until there is a value.
async fn until<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = poll().await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        sleep(SECOND / 100).await;
    }
}

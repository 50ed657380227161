//! Users of the release `acbdcd80` (0.1.8), frozen: what it added to the eighth.
//!
//! - `programs`: lingering sessions, offline events, typed data and kicks, alone and on Redis; the
//!   presence actor's address; a setting and a metric
//! - `simulations`: whole programs, signals, faults at calls, and their saved plans
//! - `script.txt`: each kind of line of a simulation script, for the simulator's CLI
//! - `stored/`: what this release wrote. `stored_sessions` and `simulations` show how, and what it
//!   must hold.
//! - `npm/`: the exports of the npm package, and programs for it. The package's `npm test` runs them.

mod programs;
mod simulations;
mod stored_sessions;

use std::path::{Path, PathBuf};
use std::time::Duration;

use headcount::node::NodeBuilder;
use headcount::{Config, Node, Roster};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_mins(2);
const MAX_LINGER: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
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

#[cfg(feature = "redis")]
async fn start_on_redis(name: &str, port: u16, lease: Duration) -> headcount::AnyNode {
    let mut config = Config::default();
    config.limits = self::config().limits;
    config.name = Some(name.to_owned());
    config.redis.url = Some(format!("redis://127.0.0.1:{port}"));
    config.redis.connect_timeout = TIMEOUT;
    config.redis.command_timeout = TIMEOUT;
    config.redis.lease = lease;
    let node = headcount::AnyNode::start(config).await.unwrap();
    in_time(node.ready()).await.unwrap();
    node
}

/// The level in each session of a player.
async fn levels(roster: &Roster<Player>, player: &str) -> Vec<u32> {
    let sessions = roster.get(player).await.unwrap().into_iter();
    sessions.map(|it| it.meta.unwrap().level).collect()
}

fn stored(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released/ninth/stored")
        .join(name)
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.unwrap()
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        sleep(SECOND / 100).await;
    }
}

//! Nodes on loopback that form a cluster.
//!
//! Their timers are long, so that a busy machine does not look like a fault. A test shortens only
//! the timer that it tests.

use std::time::Duration;

use cluster_harness::wait::until;
use futures::future::{BoxFuture, FutureExt as _};
use headcount::config::Limits;
use headcount::membership::{MemberState, NodeId};
use headcount::requests::{Replies, RequestError, Requests};
use headcount::{Config, Node, NodeBuilder};

/// A timeout that only a failing test reaches.
pub const TIMEOUT: Duration = Duration::from_mins(1);

/// The longest `detection_time` that the default gossip interval allows.
pub const DETECTION_TIME: Duration = Duration::from_secs(20);

/// The settings of a node with a free port and long timers.
pub fn config(name: &str) -> Config {
    config_with(name, Limits::default())
}

/// Like [`config`], with other limits. Long timers replace those in `limits`.
pub fn config_with(name: &str, limits: Limits) -> Config {
    let mut config = Config::default();
    config.name = Some(name.to_owned());
    "127.0.0.1:0".clone_into(&mut config.listen);
    config.detection_time = DETECTION_TIME;
    config.join_timeout = TIMEOUT;
    config.limits = limits;
    config.limits.home_wait = TIMEOUT;
    config.limits.subscribe_wait = TIMEOUT;
    config
}

/// A builder with the settings of [`config`].
pub fn builder(name: &str) -> NodeBuilder {
    config(name).into()
}

/// Starts a node with these seeds, and waits until it is ready.
pub fn join<'a>(
    builder: impl Into<NodeBuilder>,
    seeds: impl IntoIterator<Item = &'a Node>,
) -> BoxFuture<'static, Node> {
    let seeds = seeds.into_iter().map(|seed| seed.me().addr.to_string());
    start(builder.into().seeds(seeds))
}

/// Starts a node, and waits until it is ready.
pub fn start(builder: NodeBuilder) -> BoxFuture<'static, Node> {
    async move {
        let node = builder.start().await.unwrap();
        node.ready().await.unwrap();
        node
    }
    .boxed()
}

/// Nodes `n0`, `n1` and so on, each linked to all others, with the settings of [`config_with`].
pub async fn nodes<const N: usize>(limits: Limits) -> [Node; N] {
    let mut nodes: Vec<Node> = Vec::new();
    for index in 0..N {
        let node = join(config_with(&format!("n{index}"), limits.clone()), &nodes).await;
        nodes.push(node);
    }
    let others = |node: &Node| {
        node.members()
            .current()
            .iter()
            .filter(|(_, state)| *state == MemberState::Up)
            .count()
            - 1
    };
    until("the nodes meet", async || {
        nodes
            .iter()
            .all(|node| node.linked().len() == N - 1 && others(node) == N - 1)
    })
    .await;
    nodes.try_into().unwrap()
}

/// The requests of a node, with a long timeout.
pub fn requests(node: &Node) -> Requests {
    node.requests().timeout(TIMEOUT)
}

/// The ID of the node with this name.
pub fn name(node: &str) -> NodeId {
    NodeId::new(node).unwrap()
}

/// All results of a request, by node.
pub async fn collect_replies<R>(mut replies: Replies<R>) -> Vec<(String, Result<R, RequestError>)> {
    let mut results = Vec::new();
    while let Some((node, result)) = replies.recv().await {
        results.push((node.to_string(), result));
    }
    results.sort_by(|a, b| a.0.cmp(&b.0));
    results
}

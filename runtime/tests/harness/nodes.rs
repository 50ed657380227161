//! Nodes on loopback that form a cluster.

use std::time::Duration;

use cluster_harness::wait::until;
use futures::future::{BoxFuture, FutureExt as _};
use headcount::{Config, Limits, MemberState, Node, NodeId, Replies, RequestError};

/// A timeout that only a failing test reaches.
pub const TIMEOUT: Duration = Duration::from_mins(1);

/// Nodes `n0`, `n1` and so on, each linked to all others.
pub async fn nodes<const N: usize>(limits: Limits) -> [Node; N] {
    let mut nodes: Vec<Node> = Vec::new();
    for index in 0..N {
        let node = join(format!("n{index}"), &nodes, limits.clone()).await;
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

/// Starts a node and waits until it is ready.
fn join(name: String, seeds: &[Node], limits: Limits) -> BoxFuture<'static, Node> {
    let mut config = Config::default();
    "127.0.0.1:0".clone_into(&mut config.listen);
    config.seeds = seeds.iter().map(|it| it.me().addr.to_string()).collect();
    config.limits = limits;
    async move {
        let node = Node::builder(name).config(config).start().await.unwrap();
        node.ready().await.unwrap();
        node
    }
    .boxed()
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

//! Nodes on loopback that form a cluster.

use std::time::Duration;

use headcount::{Config, Limits, MemberState, Node, NodeId, Replies, RequestError};

use crate::wait::until;

/// A timeout that only a failing test reaches.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// Nodes `n0`, `n1` and so on, each linked to all others.
pub(crate) async fn nodes<const N: usize>(limits: Limits) -> [Node; N] {
    let mut nodes: Vec<Node> = Vec::new();
    for index in 0..N {
        let mut config = Config::default();
        "127.0.0.1:0".clone_into(&mut config.listen);
        config.seeds = nodes
            .iter()
            .map(|node| node.me().addr.to_string())
            .collect();
        config.limits = limits.clone();
        let node = Node::builder(format!("n{index}"))
            .config(config)
            .start()
            .await
            .unwrap();
        node.ready().await.unwrap();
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

pub(crate) fn name(node: &str) -> NodeId {
    NodeId::new(node).unwrap()
}

/// All results of a request, by node.
pub(crate) async fn collect_replies<R>(
    mut replies: Replies<R>,
) -> Vec<(String, Result<R, RequestError>)> {
    let mut results = Vec::new();
    while let Some((node, result)) = replies.recv().await {
        results.push((node.to_string(), result));
    }
    results.sort_by(|a, b| a.0.cmp(&b.0));
    results
}

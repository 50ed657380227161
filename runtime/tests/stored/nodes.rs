//! The nodes that open the fixtures. A loaded machine does not reach their timeouts.

use std::time::Duration;

use cluster_harness::wait::HUNG_AFTER;
pub(crate) use cluster_harness::wait::until;
use futures::future::try_join_all;
use headcount::Node;
use headcount::node::NodeBuilder;
use headcount_simulations::Simulation;
use runtime_harness::nodes::config;
pub(crate) use runtime_harness::nodes::{TIMEOUT, start};
use runtime_harness::process::free_address;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn builder(name: &str) -> NodeBuilder {
    let mut config = config(name);
    config.resp.script_timeout = 10 * SECOND;
    config.resp.liveness_timeout = Duration::from_hours(1);
    config.into()
}

/// Starts nodes with one seed list, and waits until all are ready.
pub(crate) async fn start_together(
    names: &[&str],
    configure: impl Fn(NodeBuilder) -> NodeBuilder,
) -> Vec<Node> {
    let seeds: Vec<String> = names.iter().map(|_| free_address()).collect();
    let starts = names.iter().zip(&seeds).map(|(name, address)| {
        configure(builder(name))
            .save_on_leave(false)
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

#[cfg(feature = "redis")]
pub(crate) async fn start_on_redis(
    name: &str,
    server: &runtime_harness::redis_server::Server,
    lease: Duration,
) -> headcount::AnyNode {
    let mut on_redis = headcount::Config::default();
    on_redis.name = Some(name.to_owned());
    on_redis.limits = config(name).limits;
    on_redis.redis.url = Some(format!("redis://127.0.0.1:{}", server.port));
    on_redis.redis.connect_timeout = TIMEOUT;
    on_redis.redis.command_timeout = TIMEOUT;
    on_redis.redis.lease = lease;
    let node = headcount::AnyNode::start(on_redis).await.unwrap();
    in_time(node.ready()).await.unwrap();
    node
}

pub(crate) fn simulation(seed: u64, nodes: usize) -> Simulation {
    Simulation::new(seed).nodes(nodes).tick(SECOND / 50)
}

pub(crate) async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(HUNG_AFTER, future).await.unwrap()
}

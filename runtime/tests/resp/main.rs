//! Real nodes on loopback, as Redis clients see them. `differential` compares the replies with
//! those of a Redis, and `clients/play` drives the clients of other languages.

#![allow(clippy::unwrap_used, clippy::disallowed_methods)] // all of this is a test, and waits in real time

mod cluster;
mod commands;
mod connections;
mod console;
mod game;
mod manual;
mod primary;
mod primary_commands;
mod redis_crate;

use std::time::Duration;

use cluster_harness::wait::{self, blocking_until as until};
use futures::executor::block_on;
use headcount::{Config, Node, NodeBuilder, NodeError};
use runtime_harness::wire::{self, Client, DEADLINE};

const MAX_SCRIPT_TIMEOUT: Duration = Duration::from_secs(10);

/// Held by the tests that open thousands of sockets, which together exceed the file limit.
static MANY_SOCKETS: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

/// Starts a node in local mode on which no timer ends during a test, unless `change` says otherwise.
fn try_start(name: &str, change: impl FnOnce(&mut Config)) -> Result<Node, NodeError> {
    let mut config = runtime_harness::nodes::config(name);
    config.client_grace = Duration::from_mins(10);
    config.resp.liveness_timeout = Duration::from_hours(1);
    config.resp.script_timeout = MAX_SCRIPT_TIMEOUT;
    config.resp.listen = Some("127.0.0.1:0".to_owned());
    config.resp.mode = headcount::config::RespMode::Local;
    change(&mut config);
    block_on(NodeBuilder::from(config).start())
}

fn start_with(name: &str, change: impl FnOnce(&mut Config)) -> Node {
    let node = try_start(name, change).unwrap();
    block_on(node.ready()).unwrap();
    node
}

fn single_node() -> Node {
    start_with("a", |_| {})
}

fn three_nodes() -> [Node; 3] {
    let a = single_node();
    let [b, c] = ["b", "c"]
        .map(|name| start_with(name, |config| config.seeds = vec![a.me().addr.to_string()]));
    let nodes = [a, b, c];
    until("all are linked", || {
        nodes.iter().all(|node| node.linked().len() == 2)
    });
    nodes
}

fn connect(node: &Node) -> Client {
    Client::connect(node.resp_address().unwrap())
}

/// Waits until a node knows the Redis ports of this many others.
fn until_in_view(node: &Node, peers: usize) {
    let shared = node.presence().shared().clone();
    until("the peers are in the view", || {
        shared.read(|state, _| state.redis_addresses().count()) == peers
    });
}

/// Waits until the nodes know each other's subscriptions, because `SUBSCRIBE` waits only half a
/// second for a stalled peer. A node that knows a later subscription knows the earlier ones too.
fn until_subscriptions_are_known<'a>(nodes: impl IntoIterator<Item = &'a Node>) {
    let pairs = nodes.into_iter().map(|node| (connect(node), connect(node)));
    let (mut subscribers, mut observers): (Vec<_>, Vec<_>) = pairs.unzip();
    for (command, count) in [("SUBSCRIBE later", subscribers.len()), ("UNSUBSCRIBE", 0)] {
        for subscriber in &mut subscribers {
            subscriber.call(command);
        }
        for observer in &mut observers {
            until("the subscriptions are known", || {
                observer.call("PUBSUB NUMSUB later") == format!(r#"*["later" :{count}]"#)
            });
        }
    }
}

fn until_blocked(node: &Node, clients: usize) {
    until("the pops block", || {
        connect(node)
            .call("INFO clients")
            .contains(&format!("blocked_clients:{clients}\\r"))
    });
}

/// Runs lines such as `GET a -> $-1`, and checks each reply. An expectation that ends with `..` is
/// a prefix.
#[track_caller]
fn assert_replies(client: &mut Client<impl std::io::Read + std::io::Write>, script: &str) {
    for (command, expected) in script
        .trim()
        .lines()
        .map(|line| line.trim().split_once(" -> ").unwrap())
    {
        let reply = client.call(command);
        let is_match = expected
            .strip_suffix("..")
            .map_or(reply == expected, |start| reply.starts_with(start));
        assert!(
            is_match,
            "{command}\n   returned {reply}\n   expected {expected}"
        );
    }
}

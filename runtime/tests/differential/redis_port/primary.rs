//! Three nodes in primary mode must reply like one Redis, although each command goes to another
//! node than the one before.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};

use cluster_harness::wait::blocking_until;
use futures::executor::block_on;
use headcount::config::RespMode;
use headcount::{Node, NodeBuilder};
use proptest::prelude::*;
use runtime_harness::nodes;
use runtime_harness::wire::{Client, Frame};

use super::{normalise, templates};
use crate::reference::Redis;
use crate::runner;

#[macro_harness::needs_redis]
#[test]
fn three_nodes_in_primary_mode_reply_like_one_redis() {
    assert_same_replies(100, templates::primary_sequences());
}

/// Sends each sequence to three nodes in turn and to a Redis, in RESP2 or RESP3, and compares the
/// replies.
pub(super) fn assert_same_replies(cases: u32, sequences: impl Strategy<Value = Vec<String>>) {
    let redis = Redis::start();
    let nodes = three_nodes();
    let ours = nodes.each_ref().map(|node| node.resp_address().unwrap());
    let theirs = [SocketAddr::from((Ipv4Addr::LOCALHOST, redis.port()))];
    let pairs = [2, 3].map(|protocol| [connect(&ours, protocol), connect(&theirs, protocol)]);
    let outcome = runner(cases).run(&(0..2_usize, sequences), |(protocol, lines)| {
        let [ours, theirs] = pairs[protocol]
            .each_ref()
            .map(|clients| execute(&mut clients.borrow_mut(), &lines));
        match (0..lines.len()).find(|n| ours[*n] != theirs[*n]) {
            Some(n) => Err(TestCaseError::fail(format!(
                "{}\nhere:     {}\nin Redis: {}",
                lines[n], ours[n], theirs[n]
            ))),
            None => Ok(()),
        }
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}

#[allow(clippy::disallowed_methods)] // real nodes link in real time
fn three_nodes() -> [Node; 3] {
    let start = |name: &str, seed: Option<&Node>| {
        let mut config = nodes::config(name);
        config.seeds = Vec::from_iter(seed.map(|seed| seed.me().addr.to_string()));
        config.resp.listen = Some("127.0.0.1:0".to_owned());
        config.resp.mode = RespMode::Primary;
        let node = block_on(NodeBuilder::from(config).start()).unwrap();
        block_on(node.ready()).unwrap();
        node
    };
    let first = start("one", None);
    let nodes = [
        start("two", Some(&first)),
        start("three", Some(&first)),
        first,
    ];
    blocking_until("all are linked", || {
        nodes.iter().all(|node| node.linked().len() >= 2)
    });
    nodes
}

fn connect(addresses: &[SocketAddr], protocol: u8) -> RefCell<Vec<Client>> {
    let connect = |address: &SocketAddr| {
        let mut client = Client::connect(*address);
        client.call(&format!("HELLO {protocol}"));
        client
    };
    RefCell::new(addresses.iter().map(connect).collect())
}

/// Flushes the server, and returns the normalised replies. Each command goes to the next client,
/// except that a transaction stays with one.
pub(super) fn execute(clients: &mut [Client], lines: &[String]) -> Vec<Frame> {
    assert_eq!(clients[0].call("FLUSHALL"), "+OK");
    // The names of the commands in the open transaction.
    let mut queued: Option<Vec<&str>> = None;
    let mut replies = Vec::new();
    for line in lines {
        if queued.is_none() {
            clients.rotate_left(1);
        }
        let name = line.split(' ').next().unwrap();
        let reply = clients[0].send_command(line).read_frame().unwrap();
        replies.push(match (name, reply) {
            ("EXEC", Frame::Aggregate(kind, items)) => {
                let names = queued.take().unwrap();
                assert_eq!(items.len(), names.len(), "{names:?}");
                let items = names.iter().zip(items);
                let items = items.map(|(name, item)| normalise(name.as_bytes(), item));
                Frame::Aggregate(kind, items.collect())
            }
            (_, reply) => {
                match (name, &mut queued) {
                    ("MULTI", None) => queued = Some(Vec::new()),
                    ("EXEC" | "DISCARD", _) => queued = None,
                    ("MULTI", Some(_)) | (_, None) => {}
                    (_, Some(names)) => names.push(name),
                }
                normalise(name.as_bytes(), reply)
            }
        });
    }
    replies
}

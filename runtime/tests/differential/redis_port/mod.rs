//! Sends the same bytes to a node's Redis port and to a real Redis, and compares every reply.

mod acl;
mod keyspace;
mod primary;
#[cfg(feature = "lua")]
mod scripts;
mod streams;
mod templates;

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};

use cluster_harness::wait::blocking_until;
use futures::executor::block_on;
use headcount::Node;
use proptest::test_runner::TestCaseError;
use runtime_harness::nodes;
use runtime_harness::wire::{Client, Frame, encode_command};

use crate::differences::is_documented;
use crate::reference::Redis;
use crate::reply::NormalisedReply;
use crate::runner;
use crate::sequence::{Step, sequences};

/// A follower, and then its leader.
fn two_nodes() -> [Node; 2] {
    let start = |name: &str, seed: Option<&Node>| {
        let builder = nodes::builder(name).seeds(seed.map(|seed| seed.me().addr.to_string()));
        let node = block_on(
            builder
                .resp("127.0.0.1:0")
                .resp_mode(headcount::config::RespMode::Local)
                .start(),
        )
        .unwrap();
        block_on(node.ready()).unwrap();
        node
    };
    let first = start("one", None);
    let nodes = [start("two", Some(&first)), first];
    blocking_until("both are linked", || {
        nodes.iter().all(|node| node.linked().len() == 1)
    });
    nodes
}

/// Flushes the server, sends the commands and returns the normalised replies.
fn execute(client: &RefCell<Client>, commands: &[Vec<&[u8]>]) -> Vec<Frame> {
    let mut client = client.borrow_mut();
    assert_eq!(client.call("FLUSHALL"), "+OK");
    client.send(
        commands
            .iter()
            .flat_map(|args| encode_command(args))
            .collect::<Vec<_>>(),
    );
    commands
        .iter()
        .map(|args| normalise(args[0], client.read_frame().unwrap()))
        .collect()
}

/// Normalises what may differ in a reply: member order, elapsed seconds and explanatory error text.
fn normalise(command: &[u8], reply: Frame) -> Frame {
    let sorted = |kind, items: Vec<Frame>, group_size| {
        let mut groups: Vec<Vec<Frame>> = items.chunks(group_size).map(<[Frame]>::to_vec).collect();
        groups.sort();
        Frame::Aggregate(kind, groups.concat())
    };
    match (std::str::from_utf8(command).unwrap(), reply) {
        (_, Frame::Line(error)) if error.starts_with('-') => {
            Frame::Line(NormalisedReply::from_error(&error[1..]).to_string())
        }
        (_, Frame::Line(double)) if double.starts_with(',') => {
            Frame::Line(format!(",{}", canonical_score(&double[1..])))
        }
        (name, Frame::Bulk(text)) if has_scores(name) => {
            Frame::Bulk(canonical_score(&String::from_utf8_lossy(&text)).into())
        }
        (name, Frame::Aggregate(kind, items)) if has_scores(name) && name != "ZRANDMEMBER" => {
            let items = items.into_iter().map(|item| normalise(command, item));
            Frame::Aggregate(kind, items.collect())
        }
        ("TTL", Frame::Line(left)) if left.len() > 3 => Frame::Line(format!(
            "about {}",
            left[1..].parse::<i64>().unwrap().saturating_add(50).ilog2()
        )),
        ("HGETALL", Frame::Aggregate(kind, items)) => sorted(kind, items, 2),
        ("EXEC", Frame::Aggregate(kind, items)) => Frame::Aggregate(
            kind,
            items.into_iter().map(|it| normalise(b"", it)).collect(),
        ),
        (scan @ ("SCAN" | "SSCAN" | "HSCAN"), Frame::Aggregate(kind, mut items)) => {
            let found = items.pop().unwrap().items();
            items.push(sorted('*', found, if scan == "HSCAN" { 2 } else { 1 }));
            Frame::Aggregate(kind, items)
        }
        (
            "KEYS" | "HKEYS" | "HVALS" | "HRANDFIELD" | "SMEMBERS" | "SRANDMEMBER" | "SINTER"
            | "SUNION" | "SDIFF" | "SPOP" | "ZRANDMEMBER",
            Frame::Aggregate(kind, items),
        ) => sorted(kind, items, 1),
        (_, reply) => reply,
    }
}

fn has_scores(command: &str) -> bool {
    command.starts_with('Z') || command.starts_with("BZ")
}

/// Before version 7.2, Redis prints scores with 17 digits. It also keeps the sign of a zero.
fn canonical_score(text: &str) -> String {
    text.parse::<f64>()
        .map_or(text.to_owned(), |score| format!("{:e}", score + 0.0))
}

fn clients(node: &Node, redis: &Redis, protocol: &str) -> [RefCell<Client>; 2] {
    [
        node.resp_address().unwrap(),
        SocketAddr::from((Ipv4Addr::LOCALHOST, redis.port())),
    ]
    .map(|address| {
        let mut client = Client::connect(address);
        client.call(&format!("HELLO {protocol}"));
        RefCell::new(client)
    })
}

#[macro_harness::needs_redis]
#[test]
fn a_node_replies_like_redis_in_resp2_and_resp3() {
    let (redis, nodes) = (Redis::start(), two_nodes());
    let pairs = ["2", "3"].map(|protocol| clients(&nodes[0], &redis, protocol));
    let outcome = runner(300).run(
        &(0..2_usize, templates::sequences()),
        |(protocol, lines)| {
            let commands: Vec<Vec<&[u8]>> = lines
                .iter()
                .map(|line| line.split(' ').map(str::as_bytes).collect())
                .collect();
            let [ours, theirs] = pairs[protocol]
                .each_ref()
                .map(|client| execute(client, &commands));
            match (0..lines.len()).find(|n| ours[*n] != theirs[*n]) {
                Some(n) => Err(TestCaseError::fail(format!(
                    "{}\nhere:     {}\nin Redis: {}",
                    lines[n], ours[n], theirs[n]
                ))),
                None => Ok(()),
            }
        },
    );
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}

/// Time is not advanced here, so short TTLs are lengthened and blocking pops are omitted.
#[macro_harness::needs_redis]
#[test]
#[ignore = "slow"]
fn the_local_presence_sequences_get_the_same_replies_at_the_redis_port() {
    let (redis, nodes) = (Redis::start(), two_nodes());
    let pair = clients(&nodes[0], &redis, "2");
    let outcome = runner(100).run(&sequences(), |sequence| {
        let steps: Vec<&Step> = sequence
            .steps()
            .filter(|step| !matches!(&*step.name(), "" | "BLPOP" | "BRPOP"))
            .collect();
        let commands: Vec<Vec<&[u8]>> = steps.iter().map(|step| with_long_ttl(step)).collect();
        let [ours, theirs] = pair.each_ref().map(|client| execute(client, &commands));
        let Some(n) = (0..steps.len()).find(|n| ours[*n] != theirs[*n]) else {
            return Ok(());
        };
        let number = theirs[n]
            .to_string()
            .strip_prefix(':')
            .and_then(|number| number.parse().ok());
        if is_documented(
            &steps[..=n],
            &NormalisedReply::Error(ours[n].to_string()),
            &number.map_or(NormalisedReply::Nil, NormalisedReply::Integer),
        ) {
            return Ok(());
        }
        Err(TestCaseError::fail(format!(
            "{}\nhere:     {}\nin Redis: {}",
            steps[n], ours[n], theirs[n]
        )))
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}

fn with_long_ttl(step: &Step) -> Vec<&[u8]> {
    let Step::Command(args) = step else {
        unreachable!("it was left out")
    };
    let is_ttl = |at: usize| {
        at == 2 && matches!(&*step.name(), "SETEX" | "EXPIRE") || at > 0 && args[at - 1] == "EX"
    };
    let is_short = |at: usize| is_ttl(at) && matches!(&*args[at], b"1" | b"2" | b"3" | b"100");
    (0..args.len())
        .map(|at| if is_short(at) { b"1000" } else { &*args[at] })
        .collect()
}

//! The final requests: a fixed set that every node receives in the quiescent phase, which a healthy cluster must serve
//! promptly.
//!
//! They are not part of the plan, so every history ends with them. They start after clients have cancelled their
//! pending requests, and early enough for the cluster to settle again before the end. Each request that may block has
//! its own client. Atomic commands are the exception, because a plan may allow only one pending on each node.

use crate::plan::{Ask, Via};

/// The first client number. A plan's clients have lower numbers.
const FIRST_CLIENT: u32 = 1_000_000;
/// The number of clients on each node.
const CLIENTS: u32 = 8;

/// The keys and the topic that all nodes share.
const SET: &str = "calm:set";
const COUNT: &str = "calm:count";
const TOPIC: &str = "calm:topic";

/// Returns a node's requests, each with its delay in milliseconds and its client.
pub(super) fn questions(node: usize) -> Vec<(u64, u32, Ask)> {
    let lock = format!("calm:lock:{node}");
    let line = format!("calm:line:{node}");
    let command = |via, words: String| Ask::Command { via, words };
    let shared = |words: String| command(Via::Shared, words);
    let questions = vec![
        (0, 0, Ask::Subscribe { topic: TOPIC.to_owned() }),
        // A subscription that was confirmed too early misses this message.
        (1, 1, shared(format!("PUBLISH {TOPIC} early.{node}"))),
        (0, 2, command(Via::Peer, format!("SADD {SET} peer.{node}"))),
        (0, 3, command(Via::Majority, format!("SADD {SET} majority.{node}"))),
        (0, 4, command(Via::All, format!("SADD {SET} all.{node}"))),
        (0, 5, command(Via::Homed, format!("INCRBY {COUNT} 1"))),
        (2_500, 1, shared(format!("PUBLISH {TOPIC} late.{node}"))),
        // The key expires and is removed well before the end.
        (2_500, 5, shared(format!("SET {lock} n{node} NX EX 5"))),
        (2_500, 2, shared(format!("RPUSH {line} {node}"))),
        (5_000, 6, shared(format!("BLPOP {line} 5"))),
        (5_000, 2, shared(format!("GET {COUNT}"))),
        (5_000, 3, shared(format!("SMEMBERS {SET}"))),
    ];
    let client = |slot| FIRST_CLIENT + node as u32 * CLIENTS + slot;
    questions.into_iter().map(|(after, slot, ask)| (after, client(slot), ask)).collect()
}

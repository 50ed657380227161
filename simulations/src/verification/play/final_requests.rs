//! The final requests: a fixed set that every node receives in the quiescent phase, after the
//! faults have ended. A healthy cluster must serve them promptly.
//!
//! The plan runner adds them itself, so every history ends with them, whatever the plan contains.
//! They start after clients have cancelled their pending requests, and early enough for the cluster
//! to settle again before the end. Each request that may block has its own client. Atomic commands
//! are the exception, because a plan may allow only one pending atomic command on each node.

use crate::shared::plan::{ClientRequest, HandleKind};

/// The first client number. A plan's clients have lower numbers.
const FIRST_CLIENT: u32 = 1_000_000;
/// The number of clients on each node.
const CLIENTS_PER_NODE: u32 = 8;

/// The keys and the topic that all nodes share.
const SET_KEY: &str = "calm:set";
const COUNTER_KEY: &str = "calm:count";
const TOPIC: &str = "calm:topic";

/// Returns a node's requests, each with its delay in milliseconds and its client.
pub(super) fn for_node(node: usize) -> Vec<(u64, u32, ClientRequest)> {
    let lock = format!("calm:lock:{node}");
    let queue = format!("calm:line:{node}");
    let command = |via, args: String| ClientRequest::Command { via, words: args };
    let shared = |args: String| command(HandleKind::Shared, args);
    let requests = vec![
        (
            0,
            0,
            ClientRequest::Subscribe {
                topic: TOPIC.to_owned(),
            },
        ),
        // A subscription that was confirmed too early misses this message.
        (1, 1, shared(format!("PUBLISH {TOPIC} early.{node}"))),
        (
            0,
            2,
            command(HandleKind::Peer, format!("SADD {SET_KEY} peer.{node}")),
        ),
        (
            0,
            3,
            command(
                HandleKind::Majority,
                format!("SADD {SET_KEY} majority.{node}"),
            ),
        ),
        (
            0,
            4,
            command(HandleKind::All, format!("SADD {SET_KEY} all.{node}")),
        ),
        (
            0,
            5,
            command(HandleKind::Atomic, format!("INCRBY {COUNTER_KEY} 1")),
        ),
        (2_500, 1, shared(format!("PUBLISH {TOPIC} late.{node}"))),
        // The key expires and is removed well before the end.
        (2_500, 5, shared(format!("SET {lock} n{node} NX EX 5"))),
        (2_500, 2, shared(format!("RPUSH {queue} {node}"))),
        (5_000, 6, shared(format!("BLPOP {queue} 5"))),
        (5_000, 2, shared(format!("GET {COUNTER_KEY}"))),
        (5_000, 3, shared(format!("SMEMBERS {SET_KEY}"))),
    ];
    let client = |slot| FIRST_CLIENT + node as u32 * CLIENTS_PER_NODE + slot;
    requests
        .into_iter()
        .map(|(delay_ms, slot, request)| (delay_ms, client(slot), request))
        .collect()
}

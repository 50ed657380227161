//! Workload generation. Clients use few keys, so that their commands conflict.
//!
//! Each key is named after the commands that it receives, because a checker must know which rules
//! apply. Keys that never expire or change type must match some serial order of their commands on a
//! Redis server, while `any:` keys receive every command and only have to converge. Values, members
//! and elements are unique (client and sequence number), so each can be traced to its writer. A
//! client stays on one node. Blocking commands use separate clients, so they delay no other
//! request. Messages contain `client_id.number`, where the number increases for each client.

use super::{ATOMIC_PREFIX, PlanBuilder, SeededRng};
use crate::shared::plan::{ClientRequest, HandleKind};

/// A category of client requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// Commands on shared strings, counters, sets, hashes and lists, which have a serial witness.
    Entries,
    /// Ephemeral entries owned by nodes and sessions, and ending sessions.
    Owned,
    /// Commands of all types on the same keys, which causes type conflicts and expiry.
    Clashes,
    /// Setting, reading and removing TTLs.
    Expiries,
    /// Pushes and pops, including blocking pops.
    Queues,
    /// Atomic commands: `SET NX`, `GETSET` and increments on the leader.
    Atomic,
    /// Subscriptions and messages.
    Topics,
    /// Subscribers that stop reading for a while.
    Dawdling,
    /// Writes that wait for acknowledgements from other nodes.
    Acknowledged,
    /// Compare-and-set, renewing and releasing locks, and reads of atomic counters.
    Exchanges,
    /// Watches on keys and topics, and presence tracking.
    Watching,
}

impl Activity {
    /// All activities.
    pub const ALL: [Self; 11] = [
        Self::Entries,
        Self::Owned,
        Self::Clashes,
        Self::Expiries,
        Self::Queues,
        Self::Atomic,
        Self::Topics,
        Self::Dawdling,
        Self::Acknowledged,
        Self::Exchanges,
        Self::Watching,
    ];
}

/// The mix and rate of client requests.
#[derive(Debug, Clone)]
pub struct Workload {
    /// The number of clients on each node.
    pub clients: usize,
    /// The mean interval between requests across all clients, in milliseconds.
    pub gap_ms: u64,
    /// The activities, with their weights.
    pub mix: Vec<(Activity, u64)>,
    /// The number of keys of each kind.
    pub keys: u64,
}

impl Workload {
    /// An equal mix of all activities, with a mean interval of `gap_ms`.
    pub fn of_everything(gap_ms: u64) -> Self {
        Self {
            clients: 3,
            gap_ms,
            mix: Activity::ALL.map(|activity| (activity, 1)).to_vec(),
            keys: 3,
        }
    }

    /// A weighted mix of the given activities, with a mean interval of `gap_ms`.
    pub fn of(gap_ms: u64, mix: &[(Activity, u64)]) -> Self {
        Self {
            clients: 3,
            gap_ms,
            mix: mix.to_vec(),
            keys: 3,
        }
    }

    /// Generates a random workload. A short fault phase gets a higher request rate.
    pub fn random(rng: &mut SeededRng, storm_ms: u64) -> Self {
        let mut mix: Vec<(Activity, u64)> = Vec::new();
        for activity in Activity::ALL {
            if rng.percent(60) {
                mix.push((activity, rng.spread(1, 16)));
            }
        }
        if mix.is_empty() {
            mix.push((Activity::Entries, 1));
        }
        let gap_ms = rng.spread(150, (storm_ms / 250).clamp(200, 1_500));
        Self {
            clients: rng.between(1, 4) as usize,
            gap_ms,
            mix,
            keys: rng.between(1, 4),
        }
    }

    /// Adds client requests to a plan, until the end of the fault phase.
    pub fn draw(&self, builder: &mut PlanBuilder) {
        let counters = vec![0; builder.nodes * CLIENTS_PER_NODE];
        // Patterns use a separate generator, so they do not affect the rest of a seed's plan.
        let (rng, pattern_rng) = (builder.rng.fork(1), builder.rng.fork(3));
        let mut generator = RequestGenerator {
            rng,
            pattern_rng,
            workload: self,
            counters,
            watches: 0,
        };
        let mut at = 1_000;
        while at < builder.storm_ms {
            // A workload without weights has no requests.
            let Some(activity) = generator.rng.weighted(&self.mix) else {
                return;
            };
            generator.add_request(builder, at, activity);
            at += generator.rng.between(1, 2 * self.gap_ms);
        }
    }
}

/// The client numbers reserved for each node. The last ones are for blocking commands, and the one
/// before those is for pattern subscriptions.
const CLIENTS_PER_NODE: usize = 16;
const PATTERN_SLOT: usize = 11;
const FIRST_BLOCKING_SLOT: usize = 12;

/// The number of the client in a node's slot.
fn client_id(node: usize, slot: usize) -> u32 {
    (node * CLIENTS_PER_NODE + slot) as u32
}

struct RequestGenerator<'a> {
    rng: SeededRng,
    pattern_rng: SeededRng,
    workload: &'a Workload,
    /// How many unique values each client has used.
    counters: Vec<u64>,
    /// How many watches have been started.
    watches: usize,
}

/// The limit on watches across all clients, because each one records every change.
const MAX_WATCHES: usize = 30;

impl RequestGenerator<'_> {
    fn add_request(&mut self, builder: &mut PlanBuilder, at: u64, activity: Activity) {
        let node = self.rng.index(builder.nodes);
        let client = client_id(
            node,
            self.rng.index(self.workload.clients.min(PATTERN_SLOT)),
        );
        match activity {
            Activity::Entries => {
                let args = self.shared_command(client);
                builder.command(at, client, node, HandleKind::Shared, args);
            }
            Activity::Owned => self.add_owned_write(builder, at, client, node),
            Activity::Clashes => {
                let via = self.rng.one(&[
                    HandleKind::Shared,
                    HandleKind::Shared,
                    HandleKind::Shared,
                    HandleKind::Node,
                    HandleKind::Session,
                ]);
                let args = self.conflicting_command(client);
                builder.command(at, client, node, via, args);
            }
            Activity::Expiries => {
                let args = self.expiry_command(client);
                builder.command(at, client, node, HandleKind::Shared, args);
            }
            Activity::Queues => self.add_queue_command(builder, at, client, node),
            Activity::Atomic => {
                let (via, args) = self.atomic_command(client);
                builder.command(at, client, node, via, args);
            }
            Activity::Topics => {
                self.add_pubsub_request(builder, at, client, node);
                self.add_pattern_request(builder, at, node);
            }
            Activity::Dawdling => {
                let topic = self.key("topic");
                builder.ask(at, client, node, ClientRequest::Subscribe { topic });
                builder.ask(at + 1, client, node, ClientRequest::Dawdle);
                builder.ask(
                    at + self.rng.between(500, 20_000),
                    client,
                    node,
                    ClientRequest::Listen,
                );
            }
            Activity::Exchanges => {
                let request = self.cas_request(client);
                builder.ask(at, client, node, request);
            }
            Activity::Watching => {
                let request = self.watch_request(client);
                builder.ask(at, client, node, request);
            }
            Activity::Acknowledged => {
                let via = self
                    .rng
                    .one(&[HandleKind::Majority, HandleKind::All, HandleKind::Peer]);
                let args = self.shared_command(client);
                builder.command(at, client, node, via, args);
            }
        }
    }

    /// Generates a command that has a serial witness.
    fn shared_command(&mut self, client: u32) -> String {
        let (member, unique) = (self.member(), self.unique_value(client));
        let amount = self.rng.between(1, 40) as i64 - 20;
        match self.rng.below(30) {
            0 | 1 => format!("SET {} {unique}", self.key("val")),
            2 => format!("DEL {}", self.key("val")),
            3 => format!("GET {}", self.key("val")),
            4 | 5 => format!("INCRBY {} {amount}", self.key("steady")),
            6 | 7 => format!("INCRBY {} {amount}", self.key("count")),
            8 => format!("SET {} {amount}", self.key("count")),
            9 => format!("DEL {}", self.key("count")),
            10 => format!("GET {}", self.key("count")),
            11..=13 => format!("SADD {} {member}", self.key("set")),
            14 => format!("SADD {} {member} {unique}", self.key("set")),
            15 => format!("SREM {} {member}", self.key("set")),
            16 => format!("DEL {}", self.key("set")),
            17 => format!("SMEMBERS {}", self.key("set")),
            18..=20 => format!("HSET {} {member} {unique}", self.key("hash")),
            21 => format!("HINCRBY {} n{member} {amount}", self.key("hash")),
            22 => format!("HDEL {} {member}", self.key("hash")),
            23 => format!("HDEL {} n{member}", self.key("hash")),
            24 => format!("DEL {}", self.key("hash")),
            25 => format!("HGETALL {}", self.key("hash")),
            26 => format!("RPUSH {} {unique}", self.key("list")),
            27 => format!(
                "LPUSH {} {unique} {}",
                self.key("list"),
                self.unique_value(client)
            ),
            28 => format!("DEL {}", self.key("list")),
            _ => format!("LRANGE {} 0 -1", self.key("list")),
        }
    }

    fn add_owned_write(&mut self, builder: &mut PlanBuilder, at: u64, client: u32, node: usize) {
        let via = self.rng.one(&[HandleKind::Node, HandleKind::Session]);
        let (key, unique) = (
            self.rng.below(self.workload.keys),
            self.unique_value(client),
        );
        match self.rng.below(10) {
            0 => builder.ask(at, client, node, ClientRequest::EndSession),
            1..=5 => builder.command(
                at,
                client,
                node,
                via,
                format!("SADD own:set:{key} {unique}"),
            ),
            6..=8 => builder.command(
                at,
                client,
                node,
                via,
                format!("HSET own:hash:{key} f{client} {unique}"),
            ),
            _ => builder.command(
                at,
                client,
                node,
                via,
                format!("HDEL own:hash:{key} f{client}"),
            ),
        }
    }

    fn conflicting_command(&mut self, client: u32) -> String {
        let (key, member, unique) = (self.key("any"), self.member(), self.unique_value(client));
        match self.rng.below(14) {
            0 => format!("SET {key} {unique}"),
            1 => format!("INCRBY {key} {}", self.rng.below(10)),
            2 | 3 => format!("SADD {key} {member}"),
            4 => format!("SREM {key} {member}"),
            5 | 6 => format!("HSET {key} {member} {unique}"),
            7 => format!("HDEL {key} {member}"),
            8 => format!("RPUSH {key} {unique}"),
            9 => format!("EXPIRE {key} {}", self.rng.between(1, 30)),
            10 => format!("PERSIST {key}"),
            11 => format!("HINCRBYEX {key} {member} 1 {}", self.rng.between(1, 20)),
            12 => format!("SINTER {key} {}", self.key("set")),
            _ => format!("DEL {key}"),
        }
    }

    fn expiry_command(&mut self, client: u32) -> String {
        let (once, any, unique) = (self.key("once"), self.key("any"), self.unique_value(client));
        let seconds = self.rng.between(1, 30);
        match self.rng.below(8) {
            0 | 1 => format!("SETEX {once} {} {unique}", self.rng.between(1, 10)),
            2 | 3 => format!("GET {once}"),
            4 => format!("TTL {once}"),
            5 => format!("SETEX {any} {seconds} {unique}"),
            6 => format!("EXPIRE {any} {seconds}"),
            _ => format!("PERSIST {any}"),
        }
    }

    fn add_queue_command(&mut self, builder: &mut PlanBuilder, at: u64, client: u32, node: usize) {
        let (queue, unique) = (self.key("queue"), self.unique_value(client));
        match self.rng.below(10) {
            0..=3 => builder.command(
                at,
                client,
                node,
                HandleKind::Shared,
                format!("RPUSH {queue} {unique}"),
            ),
            4 => builder.command(
                at,
                client,
                node,
                HandleKind::Shared,
                format!("LPUSH {queue} {unique}"),
            ),
            5 | 6 => builder.command(
                at,
                client,
                node,
                HandleKind::Shared,
                format!("LPOP {queue}"),
            ),
            7 => builder.command(
                at,
                client,
                node,
                HandleKind::Shared,
                format!("RPOP {queue}"),
            ),
            _ => self.add_blocking_pop(builder, at, node, &queue),
        }
    }

    /// Adds a blocking pop from a separate client. It either has a timeout or waits until it is
    /// cancelled.
    fn add_blocking_pop(&mut self, builder: &mut PlanBuilder, at: u64, node: usize, queue: &str) {
        let waiting = client_id(
            node,
            FIRST_BLOCKING_SLOT + self.rng.index(CLIENTS_PER_NODE - FIRST_BLOCKING_SLOT),
        );
        let second = self.key("queue");
        let name = self.rng.one(&["BLPOP", "BRPOP"]);
        if self.rng.percent(30) {
            builder.command(
                at,
                waiting,
                node,
                HandleKind::Shared,
                format!("{name} {queue} {second} 0"),
            );
            builder.ask(
                at + self.rng.between(100, 15_000),
                waiting,
                node,
                ClientRequest::GiveUp,
            );
        } else {
            let seconds = self.rng.between(1, 8);
            builder.command(
                at,
                waiting,
                node,
                HandleKind::Shared,
                format!("{name} {queue} {second} {seconds}"),
            );
        }
    }

    fn atomic_command(&mut self, client: u32) -> (HandleKind, String) {
        let unique = self.unique_value(client);
        match self.rng.below(8) {
            0 | 1 => (
                HandleKind::Shared,
                format!("SET {} {unique} NX", self.key("lock")),
            ),
            2 => (HandleKind::Shared, format!("DEL {}", self.key("lock"))),
            3 => (HandleKind::Shared, format!("GET {}", self.key("lock"))),
            4 | 5 => (
                HandleKind::Shared,
                format!("GETSET {} {unique}", self.key("swap")),
            ),
            _ => (
                HandleKind::Atomic,
                format!("INCRBY {} 1", self.key(ATOMIC_PREFIX)),
            ),
        }
    }

    fn cas_request(&mut self, client: u32) -> ClientRequest {
        let (key, unique) = (
            self.rng.below(self.workload.keys),
            self.unique_value(client),
        );
        // All contenders for a lock use the same TTL, so renewing it never shortens it.
        let ttl = 3 + 2 * key as i64;
        let (lease, holder) = (format!("lease:{key}"), format!("holder{client}"));
        let command = |via, args| ClientRequest::Command { via, words: args };
        let compare_and_set = |key, expected, new, seconds| ClientRequest::CompareAndSet {
            key,
            expected,
            new,
            seconds,
        };
        match self.rng.below(12) {
            0..=2 => command(
                HandleKind::Shared,
                format!("SET {lease} {holder} NX EX {ttl}"),
            ),
            3 | 4 => compare_and_set(lease, Some(holder.clone()), Some(holder), Some(ttl)),
            5 => compare_and_set(lease, Some(holder), None, None),
            6 => command(HandleKind::Shared, format!("GET {lease}")),
            7 => command(HandleKind::Shared, format!("GET {ATOMIC_PREFIX}:{key}")),
            8 => command(
                HandleKind::Atomic,
                format!("INCRBY {ATOMIC_PREFIX}:{key} 1"),
            ),
            9 | 10 => compare_and_set(format!("swap:{key}"), None, Some(unique), None),
            _ => command(HandleKind::Shared, format!("GET swap:{key}")),
        }
    }

    fn watch_request(&mut self, client: u32) -> ClientRequest {
        let (room, unique) = (self.key("room"), self.unique_value(client));
        let kind = self.rng.one(&[
            "val", "count", "set", "hash", "any", "own:set", "own:hash", "queue", "lease", "once",
        ]);
        let key = self.key(kind);
        let can_watch = self.watches < MAX_WATCHES;
        match self.rng.below(8) {
            0 | 1 if can_watch => {
                self.watches += 1;
                ClientRequest::Watch { key }
            }
            2 if can_watch => {
                self.watches += 1;
                ClientRequest::Follow { topic: room }
            }
            0..=2 | 7 => ClientRequest::Untrack,
            _ => ClientRequest::Track {
                topic: room,
                meta: unique,
            },
        }
    }

    fn add_pubsub_request(&mut self, builder: &mut PlanBuilder, at: u64, client: u32, node: usize) {
        let topic = self.key("topic");
        match self.rng.below(10) {
            0 | 1 => builder.ask(at, client, node, ClientRequest::Subscribe { topic }),
            2 => builder.ask(at, client, node, ClientRequest::Unsubscribe { topic }),
            3 => {
                // Publish a burst, to exercise outboxes and queues.
                for burst in 0..self.rng.between(5, 40) {
                    let unique = self.unique_value(client);
                    builder.command(
                        at + burst,
                        client,
                        node,
                        HandleKind::Shared,
                        format!("PUBLISH {topic} {unique}"),
                    );
                }
            }
            _ => {
                let unique = self.unique_value(client);
                builder.command(
                    at,
                    client,
                    node,
                    HandleKind::Shared,
                    format!("PUBLISH {topic} {unique}"),
                );
            }
        }
    }

    /// Pattern subscriptions are rarer than topic subscriptions, because each receives the messages
    /// of several topics.
    fn add_pattern_request(&mut self, builder: &mut PlanBuilder, at: u64, node: usize) {
        let pattern = self
            .pattern_rng
            .one(&["topic:*", "*:0", "topic:?", "topic:[12]"])
            .to_owned();
        let request = match self.pattern_rng.below(20) {
            0 | 1 => ClientRequest::SubscribePattern { pattern },
            2 => ClientRequest::UnsubscribePattern { pattern },
            _ => return,
        };
        builder.ask(at, client_id(node, PATTERN_SLOT), node, request);
    }

    fn key(&mut self, kind: &str) -> String {
        format!("{kind}:{}", self.rng.below(self.workload.keys))
    }

    fn member(&mut self) -> String {
        format!("m{}", self.rng.below(5))
    }

    fn unique_value(&mut self, client: u32) -> String {
        let number = &mut self.counters[client as usize];
        *number += 1;
        format!("{client}.{}", *number - 1)
    }
}

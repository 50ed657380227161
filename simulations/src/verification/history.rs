//! The history of a run: its requests, replies, received messages and node samples. It is
//! the checkers' only input.
//!
//! A history is plain data, so a test can give a checker a faulty one. Times are milliseconds of
//! virtual time since the start. Clients and nodes are identified by their numbers in the plan, and
//! processes by their unique [`Origin`].

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::Bytes;
use headcount::membership::MemberState;
use headcount::node::Stats;
use headcount::{Error, Event, Reply};
use headcount_cluster::Origin;

use crate::shared::plan::{ClientRequest, FaultKind, Plan};
use crate::shared::stage::{Received, Traffic};

/// A version vector: the highest sequence number that a node has applied from each origin.
pub type Vector = BTreeMap<Origin, u64>;

/// The prefix of the keys that store the presences of each topic.
pub const PRESENCE_PREFIX: &str = "headcount:presence:";

/// How long before the end of a run all keys are first sampled, in milliseconds.
pub const FINAL_SAMPLE_LEAD_MS: u64 = 2_000;

/// A plan and the record of its execution.
#[derive(Debug, Clone)]
pub struct History {
    /// The plan.
    pub plan: Plan,
    /// The clients' requests, in the order in which they were made.
    pub requests: Vec<RequestRecord>,
    /// The events that subscribers received, in the order of delivery for each subscriber.
    pub events: Vec<ReceivedEvent>,
    /// The final copies held by the watchers of keys and topics.
    pub copies: Vec<WatchedCopy>,
    /// The processes that ran.
    pub processes: Vec<Process>,
    /// The version vector of each process when it became ready.
    pub ready_records: Vec<ReadyRecord>,
    /// Samples of all nodes, taken at regular intervals and after each fault.
    pub samples: Vec<Sample>,
    /// When the remaining faults were healed.
    pub calm_at: u64,
    /// How often each kind of fault took effect.
    pub occurred: BTreeMap<FaultKind, u64>,
    /// The total traffic between nodes.
    pub traffic: Traffic,
    /// The hash of the world's trace.
    pub trace_hash: u64,
}

/// A client's request and its outcome.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestRecord {
    /// The client.
    pub client: u32,
    /// The node.
    pub node: usize,
    /// The process that received the request, or `None` if no process was running on the node.
    pub process: Option<Origin>,
    /// The request.
    pub ask: ClientRequest,
    /// When the request was made.
    pub at: u64,
    /// When the node began to execute it, which is later than `at` if the node was paused. `None`
    /// if it never did.
    pub begun: Option<u64>,
    /// The node's version vector immediately before execution, including forgotten origins.
    pub saw: Vector,
    /// Whether the node was loading a snapshot. If so, readers may see entries that `saw` does not
    /// cover yet.
    pub loading: bool,
    /// Whether the node reported that it was ready.
    pub ready: bool,
    /// The node's accounted memory for keys and entries at that time.
    pub memory_bytes: usize,
    /// How many nodes, including this one, must have the write before the reply.
    pub holders: usize,
    /// The first and last sequence numbers of the operations that the node wrote immediately for
    /// the request, if any.
    pub wrote: Option<(u64, u64)>,
    /// How many running nodes, including this one, had those operations at the time of the reply.
    /// Set only for acknowledged writes.
    pub had_by: Option<usize>,
    /// The time of the reply and its result. `None` if the request was cancelled or the process
    /// died first.
    pub answer: Option<(u64, Result<Reply, Error>)>,
    /// When the client cancelled the request, if it did.
    pub given_up: Option<u64>,
}

impl RequestRecord {
    /// Creates the record of a request that no process has received.
    pub fn of_nobody(client: u32, node: usize, ask: &ClientRequest, at: u64) -> Self {
        Self {
            client,
            node,
            process: None,
            ask: ask.clone(),
            at,
            begun: None,
            saw: Vector::new(),
            loading: false,
            ready: false,
            memory_bytes: 0,
            holders: 1,
            wrote: None,
            had_by: None,
            answer: None,
            given_up: None,
        }
    }

    /// Whether the node had applied the writes of `other` when it executed this request.
    pub fn has_seen(&self, other: &Self) -> bool {
        let (Some(author), Some((_, last))) = (other.process, other.wrote) else {
            return false;
        };
        self.saw.get(&author).is_some_and(|known| *known >= last)
    }

    /// When the request took effect, assuming that it takes no time. A paused process executes it
    /// later than it was made.
    pub fn done_at(&self) -> u64 {
        self.begun.unwrap_or(self.at)
    }
}

/// An event that a subscriber received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedEvent {
    /// The client.
    pub client: u32,
    /// The node.
    pub node: usize,
    /// The process.
    pub process: Origin,
    /// The topic of the subscription, or its pattern.
    pub topic: String,
    /// Whether `topic` is a pattern.
    pub is_pattern: bool,
    /// The index of the subscription among this client's subscriptions to the topic, from 0.
    pub subscription: u32,
    /// When the event was received.
    pub at: u64,
    /// The node's version vector at that time, including forgotten origins.
    pub saw: Vector,
    /// The reader's turn. All events received in one turn were already queued when the turn began.
    pub turn: u64,
    /// The event.
    pub event: Event,
}

/// A watcher's copy of a key, built from change notifications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchedCopy {
    /// The client.
    pub client: u32,
    /// The node.
    pub node: usize,
    /// The origin of the process when the watch began.
    pub process: Origin,
    /// The key. For a topic, this is the key that stores its presences.
    pub key: String,
    /// The key's contents according to the notifications. List elements are sorted by their bytes.
    pub known: KeyContents,
    /// How often the watcher received a gap and rebuilt its copy.
    pub gaps: u64,
    /// The time and description of the first notification that was inconsistent with the copy.
    pub misfit: Option<(u64, String)>,
}

/// A process that ran.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// The node on which it ran.
    pub node: usize,
    /// Its origin. A process that changes its incarnation has one record for each incarnation.
    pub origin: Origin,
    /// When it started.
    pub from: u64,
    /// When and how it ended, or `None` if it ran until the end.
    pub until: Option<(u64, ProcessEnd)>,
}

/// The moment at which a process became ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadyRecord {
    /// Its origin.
    pub origin: Origin,
    /// When it became ready.
    pub at: u64,
    /// Its version vector at that time, including forgotten origins.
    pub knew: Vector,
}

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessEnd {
    /// It crashed or lost power.
    Died,
    /// It left gracefully.
    Left,
    /// It continued under a new incarnation.
    Reincarnated,
}

/// The state of all nodes at one moment.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    /// When the sample was taken.
    pub at: u64,
    /// The state of each node, or `None` if no process is running on it.
    pub nodes: Vec<Option<NodeSample>>,
    /// The total traffic between nodes so far.
    pub traffic: Traffic,
    /// What each machine has received so far.
    pub received: Vec<Received>,
    /// How many snapshot transfers faults have interrupted so far. The plan does not determine when
    /// that happens.
    pub broken_snapshots: u64,
}

/// The sampled state of one node.
#[derive(Debug, Clone, PartialEq)]
// The flags are independent: a ready node can also be paused, load a snapshot and retain dead
// origins.
#[allow(clippy::struct_excessive_bools)]
pub struct NodeSample {
    /// Its origin.
    pub origin: Origin,
    /// Whether it is ready.
    pub ready: bool,
    /// Whether it is paused.
    pub paused: bool,
    /// Whether it is loading a snapshot.
    pub loading: bool,
    /// The states that it assigns to the other members that are not Gone, by origin.
    pub members: BTreeMap<Origin, MemberState>,
    /// How often it has marked a member Down. A member can be Up again before the next sample.
    pub suspicions: u64,
    /// The peers that it is linked to.
    pub linked: Vec<Origin>,
    /// A hash of its entries, which is equal on nodes that hold the same entries.
    pub digest: u64,
    /// A counter that increases whenever its entries may have changed.
    pub changes: u64,
    /// Its version vector.
    pub vector: Vector,
    /// The last sequence numbers of the dead origins that it has forgotten.
    pub forgotten: Vector,
    /// Whether it retains dead origins for a peer that timed out.
    pub held: bool,
    /// Whether it retains tombstones, and their authors' origins, for a node that it has never met.
    pub expects_strangers: bool,
    /// Its statistics.
    pub stats: Stats,
    /// How many outgoing messages it has dropped for each peer. Peers with none are omitted.
    pub dropped_for: BTreeMap<Origin, u64>,
    /// How many messages it has dropped from each publisher. Publishers with none are omitted.
    pub dropped_of: BTreeMap<Origin, u64>,
    /// The visible contents of the keys to which the plan's clients add ephemeral entries. The last
    /// sample, and the one taken [`FINAL_SAMPLE_LEAD_MS`] earlier, cover every key that the clients
    /// use.
    pub keys: Keys,
    /// The topics that have a subscriber on any node, as far as this node knows.
    pub topics: Vec<Bytes>,
}

/// The visible contents of keys. Consecutive samples share one map until it changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keys(Arc<BTreeMap<String, KeyContents>>);

impl Keys {
    /// Whether both share the same map, in which case they are equal.
    pub fn is_shared_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl FromIterator<(String, KeyContents)> for Keys {
    fn from_iter<I: IntoIterator<Item = (String, KeyContents)>>(keys: I) -> Self {
        Self(Arc::new(keys.into_iter().collect()))
    }
}

impl Deref for Keys {
    type Target = BTreeMap<String, KeyContents>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Keys {
    /// Copies the map first if it is shared.
    fn deref_mut(&mut self) -> &mut Self::Target {
        Arc::make_mut(&mut self.0)
    }
}

/// The visible contents of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyContents {
    /// The key does not exist.
    Missing,
    /// A string.
    Value(Bytes),
    /// A set's members, sorted.
    Set(Vec<Bytes>),
    /// A hash's fields, sorted.
    Hash(Vec<(Bytes, Bytes)>),
    /// A list's elements, in order.
    List(Vec<Bytes>),
}

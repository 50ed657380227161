//! The interface that both worlds offer for running a plan: time, fault injection and access to
//! nodes.
//!
//! A stage only executes calls and makes no decisions of its own. Nodes are identified by number. A
//! stage is driven by one thread and is deterministic: the same calls in the same order produce the
//! same history and the same [`trace_hash`](Stage::trace_hash).

use std::collections::BTreeMap;
use std::rc::Rc;

use futures::future::LocalBoxFuture;
use headcount::ClusterPresence;
use headcount::membership::{Member, MemberState};
use headcount_cluster::Origin;

use crate::shared::plan::{Fault, FaultKind};

/// A world in which a plan can run.
pub trait Stage {
    /// Milliseconds of virtual time since the start.
    fn now_ms(&self) -> u64;

    /// Returns a function that reads the same time, for jobs that timestamp their results.
    fn clock(&self) -> Rc<dyn Fn() -> u64>;

    /// Advances virtual time to `at_ms`, executing everything that is due.
    fn advance_to(&mut self, at_ms: u64);

    /// Injects a fault.
    fn inject(&mut self, fault: &Fault);

    /// Heals all faults except deaths: restores the network, resumes paused processes and corrects
    /// clocks. Stopped processes are not restarted.
    fn heal(&mut self);

    /// Returns a node's current state, or `None` if its process is not running.
    fn probe(&self, node: usize) -> Option<NodeProbe>;

    /// Returns a node's current origin, or `None` if its process is not running.
    fn origin(&self, node: usize) -> Option<Origin>;

    /// Spawns a job in a node's process. The job does not run while the process is paused, and is
    /// dropped if the process dies. Returns false if the process is not running.
    fn run(&mut self, node: usize, job: LocalBoxFuture<'static, ()>) -> bool;

    /// How often each kind of fault has taken effect so far, for example by crashing a running
    /// node, losing a datagram or stalling a stream.
    fn occurred(&self) -> BTreeMap<FaultKind, u64>;

    /// The total traffic between nodes so far.
    fn traffic(&self) -> Traffic;

    /// What one machine has received so far.
    fn received(&self, node: usize) -> Received;

    /// A hash of everything that was delivered, in order, with its time.
    fn trace_hash(&self) -> u64;
}

/// Counters of the traffic between nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Datagrams delivered.
    pub datagrams: u64,
    /// Bytes of datagrams.
    pub datagram_bytes: u64,
    /// Link frames delivered, excluding heartbeats.
    pub frames: u64,
    /// Bytes of frames.
    pub frame_bytes: u64,
}

/// The bytes that the network has delivered to one machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Received {
    /// In datagrams.
    pub datagrams: u64,
    /// On connections.
    pub streams: u64,
    /// The part of `streams` that belongs to snapshots. Encrypted ones are not recognized.
    pub snapshots: u64,
}

/// A node's state at one moment, with a handle to it.
#[derive(Debug, Clone)]
pub struct NodeProbe {
    /// The node's identity, with its current incarnation.
    pub me: Member,
    /// The states that it assigns to the other members that are not Gone.
    pub members: Vec<(Member, MemberState)>,
    /// The peers that it has a link to, sorted.
    pub linked: Vec<Member>,
    /// Whether it has loaded all the data that the cluster had when it joined.
    pub ready: bool,
    /// Whether its process is paused.
    pub paused: bool,
    /// A handle that writes shared entries. Reads through it take no virtual time.
    pub presence: ClusterPresence,
}

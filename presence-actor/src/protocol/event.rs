//! Events that the core emits to its shell.

use std::collections::VecDeque;

use bytes::Bytes;
use headcount_cluster::{GoneReason, NodeId, Origin};

use super::consensus::Shortfall;
use super::monitoring::notices::MemoryPressure;
use super::replication::lag::Lag;
use super::replication::readiness::ReadyBy;
use super::replication::startup_wait::StartupWait;
use crate::telemetry::health::SlowCause;

/// The events that the shell has yet to poll.
pub(crate) type Events = VecDeque<StateEvent>;

/// A notification or instruction from the core to its shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateEvent {
    /// This node has loaded all data that the cluster had when it joined.
    Ready(ReadyBy),
    /// A peer reports that this origin is Gone, or it has not been a member for the grace period.
    /// The membership layer must not readmit it.
    DeclareGone(Origin, GoneReason),
    /// This node has no peer to compare its clock with, and trusts it from now on.
    ClockTrusted,
    /// A peer's clock is too far ahead for the local logical clock to follow.
    ClockAhead {
        /// The peer.
        peer: Origin,
        /// By how many milliseconds.
        ahead_ms: u64,
    },
    /// This node's memory pressure has changed.
    Memory {
        /// The new level.
        memory: MemoryPressure,
        /// The accounted size of its keys and entries, in bytes.
        used: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// A required majority was lost, or with `None` regained.
    Majority(Option<Shortfall>),
    /// This node has a new leader, which may be itself.
    Leader {
        /// The leader.
        node: NodeId,
        /// Its term.
        term: u64,
    },
    /// A node, which may be this one, has become slow or has recovered.
    SlowNode {
        /// The node.
        node: NodeId,
        /// `None` if it has recovered.
        cause: Option<SlowCause>,
    },
    /// Whether this leader or primary is starved like its predecessor, and so keeps the role.
    Overloaded(bool),
    /// This node has started a new generation, because the last one had lost its quorum for good.
    Recovered {
        /// The new voters.
        voters: Vec<NodeId>,
    },
    /// This node had a leader, and has met a node of another generation, which it now follows.
    GenerationsMet,
    /// This node's log lacks entries that it has acknowledged. It rejoins the voters with a new id.
    LogIsStale,
    /// A peer's configuration names other voters.
    VotersMismatch {
        /// The peer.
        peer: NodeId,
    },
    /// Another node has also removed an element that `LREM` removed here. Reported at most once a
    /// minute.
    ElementRemovedTwice {
        /// The key of the list.
        key: Bytes,
    },
    /// A peer's ephemeral entries are shown, although this node has not caught up with its writes.
    ShownWhileLagging {
        /// The peer.
        peer: NodeId,
    },
    /// This node has fallen behind a peer, its lag has begun to grow, or with `None` it has caught up.
    Lagging(Option<Lag>),
    /// This node became ready although it could not get within a second of its peers.
    ReadyWhileLagging(Lag),
    /// This node is joining and has not yet contacted all nodes that a ready peer listed.
    StillJoining {
        /// The nodes that it has not contacted.
        waiting_for: Vec<NodeId>,
    },
    /// This node is not ready because it needs other nodes or an operator.
    Waiting(StartupWait),
    /// These persistent nodes have been absent for some seconds. Empty when all have returned.
    PersistentNodesAbsent(Vec<NodeId>),
    /// Expired keys are not removed, because these nodes are absent and there can be no leader.
    ExpirySuspended(Vec<NodeId>),
    /// Expired keys are removed again.
    ExpiryResumed,
    /// This node is joining and has no link to some nodes that are Up.
    Unlinked {
        /// The nodes without a link.
        peers: Vec<NodeId>,
    },
    /// The background comparison has found an entry that a peer lacks or stores differently. This
    /// node merges a snapshot of that peer.
    ReplicasDiffer {
        /// The peer.
        peer: NodeId,
        /// The key of the entry.
        key: Bytes,
    },
    /// The comparison has scanned all entries since the last difference, and found none.
    ReplicasAgree,
    /// A peer's snapshot exceeds `snapshot_bytes`, so this node cannot catch up. Reported once,
    /// until one fits.
    SnapshotTooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// Counter tombstones were dropped for lack of memory, although they may still be needed.
    TombstonesEvicted {
        /// How many.
        count: usize,
    },
    /// A peer has acknowledged operations that this node never wrote: two processes share an
    /// incarnation.
    IdentityReused {
        /// The peer that reported it.
        peer: Origin,
    },
}

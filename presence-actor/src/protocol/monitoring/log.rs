//! Log messages about this node's data.
//!
//! The core decides when to log; this module only formats. Membership events are logged by the
//! cluster crate.

use headcount_cluster::NodeId;
use tracing::{error, info, warn};

use crate::protocol::consensus::Shortfall;
use crate::protocol::monitoring::notices::MemoryPressure;
use crate::protocol::returning_nodes::MAX_CATCH_UP;
use crate::protocol::{Lag, StateEvent};
use crate::telemetry::health::{Condition, SlowCause};
use crate::types::error::TryAgain;

/// Longer keys are truncated in the log.
const MAX_LOGGED_KEY_BYTES: usize = 200;

pub(crate) fn clock_ahead(node: &str, peer: &str, ahead_ms: u64) {
    warn!(%node, %peer, ahead_ms, "the clock of {peer} is {ahead_ms} ms ahead of this node's; until it is \
        corrected, the writes of {peer} win over concurrent ones: check its time synchronisation");
}

pub(crate) fn event(node: &str, event: &StateEvent) {
    match event {
        StateEvent::Memory {
            memory,
            used,
            limit,
        } => log_memory(node, *memory, *used, *limit),
        StateEvent::Majority(Some(shortfall)) => log_shortfall(node, shortfall),
        StateEvent::Majority(None) => info!(%node, "enough voters are up again"),
        StateEvent::Leader { node: leader, term } => {
            info!(%node, %leader, term, "the leader is now {leader}");
        }
        StateEvent::SlowNode { node: slow, cause } => log_slow_node(node, slow, *cause),
        StateEvent::Overloaded(true) => warn!(
            %node,
            "this node is overloaded: {}. {}",
            Condition::Overloaded.description(),
            Condition::Overloaded.remedy()
        ),
        StateEvent::Overloaded(false) => info!(%node, "this node is no longer overloaded"),
        StateEvent::Recovered { voters } => warn!(
            %node,
            "more than half of the voters have lost their state or were removed, so this node has started a new Raft \
             log with the voters {}. Results that only the lost voters had may be returned again",
            join_names(voters)
        ),
        StateEvent::GenerationsMet => error!(
            %node,
            "two parts of the cluster each had a leader, and have now met. Their data is merged, but results of atomic \
             commands may have been returned twice. To prevent this, leave `home_requires` at its default, and use FORGET and \
             PROCEED only for nodes that have stopped"
        ),
        StateEvent::LogIsStale => warn!(
            %node,
            "this node's Raft log lacks entries that it has acknowledged, so its directory was replaced by an older copy. \
             It discards the log, and votes again when it has caught up"
        ),
        StateEvent::VotersMismatch { peer } => warn!(
            %node, %peer,
            "{peer} has different `voters` than this node: the cluster keeps its present voters until all nodes have the \
             same list"
        ),
        StateEvent::ElementRemovedTwice { key } => log_removed_twice(node, key),
        StateEvent::ShownWhileLagging { peer } => warn!(
            %node, %peer,
            "{peer} has been up for {} s, but this node has not caught up with its writes. Its players are listed now, \
             including any who have left meanwhile; check the link to it and its bandwidth",
            MAX_CATCH_UP.as_secs()
        ),
        StateEvent::Lagging(lag) => log_lag(node, lag.as_ref()),
        StateEvent::ReadyWhileLagging(lag) => warn!(
            %node,
            "this node is ready, although it has not caught up in ten attempts: it is {lag}. Its reads are stale, and \
             its atomic commands wait. Give it more bandwidth, or write less"
        ),
        StateEvent::StillJoining { waiting_for } => info!(
            %node,
            "joining: waiting for {}, which the cluster reports as up; if they do not respond, this node will be ready \
             in about five seconds",
            join_names(waiting_for)
        ),
        StateEvent::Waiting(wait) => {
            warn!(%node, "this node is not ready, and {wait}. {}", wait.remedy());
        }
        StateEvent::PersistentNodesAbsent(nodes) => log_absent_persistent_nodes(node, nodes),
        StateEvent::ExpirySuspended(absent) => warn!(
            %node,
            "expired keys are hidden but not removed, because there is no leader and absent nodes may have renewed them: {}. \
             Their memory is not freed, and no `expired` events are sent. Start these nodes, or use FORGET to remove \
             one that will not return",
            join_names(absent)
        ),
        StateEvent::ExpiryResumed => info!(%node, "expired keys are removed again"),
        StateEvent::Unlinked { peers } => warn!(
            %node,
            "joining: this node has no link yet with {}, though gossip (UDP) reports them as up, and will not be ready \
             until it has one: allow TCP in both directions, and check the logs of those nodes",
            join_names(peers)
        ),
        StateEvent::ReplicasDiffer { peer, key } => warn!(
            %node, %peer,
            "this node and {peer} have applied the same writes but store different data, for example in the key \"{}\"; \
             merging a snapshot of {peer} to repair it. This can follow an absence of more than a day. If it repeats, \
             report it as a bug",
            logged_key(key)
        ),
        StateEvent::SnapshotTooLarge { limit } => error!(
            %node,
            "this node cannot catch up, because a peer's snapshot is larger than snapshot_bytes ({limit} bytes): restart \
             it with a higher limits.snapshot_bytes, or delete data"
        ),
        StateEvent::ReplicasAgree => {
            info!(%node, "the replica comparison no longer finds differences");
        }
        StateEvent::TombstonesEvicted { count } => warn!(
            %node,
            count,
            "the tombstones of deleted counters exceed half of max_memory_bytes, so {count} were evicted: a deleted \
             counter that an absent node has incremented in the meantime may reappear with its old value. Bring absent \
             nodes back, or raise max_memory_bytes"
        ),
        StateEvent::IdentityReused { peer } => error!(
            %node,
            %peer,
            "a peer has writes attributed to this node that this node did not make: two processes are running with the \
             same incarnation, perhaps because a disk or a machine was cloned; restart one of them"
        ),
        // The actor hands these to its owner, which logs them.
        StateEvent::Ready(_)
        | StateEvent::DeclareGone(..)
        | StateEvent::ClockTrusted
        | StateEvent::ClockAhead { .. } => {}
    }
}

fn log_shortfall(node: &str, shortfall: &Shortfall) {
    let (absent, behind) = (join_names(&shortfall.absent), join_names(&shortfall.behind));
    match shortfall.reason {
        TryAgain::NoVoters { .. } if shortfall.is_new => warn!(
            %node,
            "no majority: all voters must meet once before a new or upgraded cluster elects its first leader. Until then, \
             atomic commands fail with TRYAGAIN, and in primary mode all data commands. Start these voters, or correct \
             `voters`: {absent}"
        ),
        TryAgain::NoVoters { voters, .. } => warn!(
            %node, voters,
            "no majority: at most half of the {voters} voters are up and have caught up. \
             Atomic commands, and in primary mode all data commands, fail with TRYAGAIN. Not up: {absent}. Up, but \
             without their state or a working disk: {behind}. To replace a permanently lost voter, start a process under \
             its name"
        ),
        TryAgain::NoMajority { known, .. } => warn!(
            %node, known,
            "no majority: at most half of the {known} nodes that vote are up as seen from this node. \
             Atomic commands, and in primary mode all data commands, fail with TRYAGAIN until enough of \
             these nodes are back: {absent}. Use FORGET to remove a node whose process has stopped permanently, but never \
             one that may still be running behind a partition"
        ),
        TryAgain::NotCaughtUp { .. } => {
            let is_named = !shortfall.absent.is_empty();
            let absent = if is_named {
                &absent
            } else {
                "the remaining nodes of cluster_size"
            };
            warn!(%node, "atomic commands fail with TRYAGAIN because an absent node may hold results that newly started \
                nodes would return again. Not voting yet: {behind}. Start or reconnect \
                {absent}. If they are permanently lost, FORGET each one that MEMBERS lists, and then use PROCEED if \
                commands still fail");
        }
        TryAgain::NoAnswer
        | TryAgain::PopNotConfirmed { .. }
        | TryAgain::Overloaded
        | TryAgain::SeatNotDecided
        | TryAgain::SessionNotLocated
        | TryAgain::StaleExpiry
        | TryAgain::NotReady { .. } => {}
    }
}

fn log_absent_persistent_nodes(node: &str, absent: &[NodeId]) {
    if absent.is_empty() {
        info!(%node, "no node with a `data_dir` is missing any more");
    } else {
        warn!(%node, "this node is serving without the data files of {}, which may contain newer writes and deadlines. Start these \
            nodes. If one will not return, FORGET it, or if it is listed in `voters`, start a new process under its name", join_names(absent));
    }
}

fn log_removed_twice(node: &str, key: &[u8]) {
    warn!(%node, "another node popped or removed an element of the list \"{}\" that LREM also removed on this node, so \
        both callers were told that they had it. LREM is atomic only with resp.mode = \"primary\"", logged_key(key));
}

fn log_lag(node: &str, lag: Option<&Lag>) {
    match lag {
        Some(lag) if lag.is_growing => warn!(
            %node,
            "writes exceed the capacity of this node's link or processor, so it cannot catch up: it is {lag}. Give it \
             more bandwidth, or write less"
        ),
        Some(lag) => {
            warn!(%node, "this node's reads are stale until it has caught up: it is {lag}");
        }
        None => info!(%node, "this node has caught up with its peers"),
    }
}

fn log_slow_node(node: &str, slow: &NodeId, cause: Option<SlowCause>) {
    if let Some(cause) = cause {
        warn!(%node, %slow, cause = cause.name(), "{slow} responds much more slowly than the other nodes, because {}. \
            They execute its atomic commands until it recovers. {}", cause.description(), cause.remedy());
    } else {
        info!(%node, %slow, "{slow} is no longer slower than the other nodes");
    }
}

fn log_memory(node: &str, memory: MemoryPressure, used: usize, limit: usize) {
    match memory {
        MemoryPressure::Normal => {
            info!(%node, used, limit, "data uses {used} bytes; memory is available again");
        }
        MemoryPressure::High => info!(
            %node,
            used,
            limit,
            "data uses {used} bytes and is approaching the limit of {limit} (max_memory_bytes); writes still work, but \
             those that may add data will fail with OOM once the limit is exceeded"
        ),
        MemoryPressure::Full => warn!(
            %node,
            used,
            limit,
            "data uses {used} bytes, over the limit of {limit} (max_memory_bytes): on this node, writes that may add \
             data fail with OOM, while deletes and reads still work; delete keys, or restart with a higher limit"
        ),
    }
}

fn logged_key(key: &[u8]) -> impl std::fmt::Display {
    key[..key.len().min(MAX_LOGGED_KEY_BYTES)].escape_ascii()
}

fn join_names(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    let names: Vec<&str> = nodes.iter().map(NodeId::whole).collect();
    names.join(", ")
}

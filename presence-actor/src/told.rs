//! Log messages about this node's data.
//!
//! The core decides when to log; this module only formats. Membership events are logged by the cluster crate.

use headcount_cluster::NodeId;
use tracing::{error, info, warn};

use crate::core::StateEvent;
use crate::core::notices::Memory;

/// Longer keys are truncated in the log.
const LOGGED_KEY_BYTES: usize = 200;

pub(crate) fn clock_ahead(node: &str, peer: &str, ahead_ms: u64) {
    warn!(%node, %peer, ahead_ms, "the clock of {peer} is {ahead_ms} ms ahead of this node's; until it is \
        corrected, the writes of {peer} win over concurrent ones: check its time synchronisation");
}

pub(crate) fn event(node: &str, event: &StateEvent) {
    match event {
        StateEvent::Memory { memory, used, limit } => memory_line(node, *memory, *used, *limit),
        StateEvent::Majority { lacks: true, of_voters: false, absent, behind, .. } if !behind.is_empty() => {
            restarted_line(node, absent, behind);
        }
        StateEvent::Majority { lacks: true, of, of_voters: false, absent, .. } => warn!(
            %node,
            known = of,
            "not more than half of the {of} nodes are up here, and home_requires is majority: pops, SET NX, GETSET and homed \
             counters answer TRYAGAIN until enough of these nodes are back: {}. FORGET writes off a node whose process is dead for good; never one that may \
             live on, cut off from here",
            names(absent)
        ),
        StateEvent::Majority { lacks: true, of, of_voters: true, absent, behind } => warn!(
            %node,
            voters = of,
            "not more than half of the {of} voters are up and have caught up, and home_requires is majority: pops, SET NX, GETSET and \
             homed counters answer TRYAGAIN. Not up: {}. Up, and waiting for what only others know: {}. A voter that is lost for good is replaced by a process \
             under its name",
            names(absent),
            names(behind)
        ),
        StateEvent::Majority { lacks: false, of, of_voters, .. } => {
            let whole = if *of_voters { "voters" } else { "nodes" };
            info!(%node, "more than half of the {of} {whole} are up again; keys' homes serve again");
        }
        StateEvent::OtherVoters { peer } => warn!(
            %node, %peer,
            "{peer} has other `voters` than this node: until all nodes have the same, both a majority of the voters and one of all nodes are needed"
        ),
        StateEvent::MessageTooLong { peer, bytes, limit } => warn!(
            %node, %peer, bytes, limit,
            "{peer} is of an older release and takes no messages over {limit} bytes: its subscribers miss one of {bytes} bytes, and others of that size. \
             Upgrade {peer}"
        ),
        StateEvent::ServesWithout { silent } => warn!(
            %node,
            "this node serves as a home of keys without the consent of nodes that count as up but did not answer in time: {}",
            names(silent)
        ),
        StateEvent::StillJoining { waits_for } => info!(
            %node,
            "joining: waiting for {}, which the cluster reports as up; if they do not answer, this node is ready in about \
             five seconds",
            names(waits_for)
        ),
        StateEvent::WaitsForFleet(shortfall) if shortfall.is_refused => warn!(
            %node,
            "this node is not ready, and {shortfall}. Give this node the keys and settings of the nodes that are ready. \
             Do not restart those: they have the data"
        ),
        StateEvent::WaitsForFleet(shortfall) => warn!(
            %node,
            "this node is not ready, and {shortfall}. Start the nodes that do not run, or correct this node's seeds and ports. If the others \
             are lost for good, `headcount ask ADDRESS PROCEED` lets this node go on without their data"
        ),
        StateEvent::KeepersAbsent(nodes) => keepers_line(node, nodes),
        StateEvent::Unlinked { peers } => warn!(
            %node,
            "joining: this node has no link yet with {}, though gossip (UDP) reports them as up, and is not ready before it has one: open \
             the ports for TCP in both directions, and look at the logs of those nodes",
            names(peers)
        ),
        StateEvent::ReplicasDiffer { peer, key } => warn!(
            %node, %peer,
            "this node and {peer} have applied the same writes but store different data, for example in the key \"{}\"; \
             merging a snapshot of {peer} to repair it. This can follow an absence of more than a day. If it repeats, \
             report it as a bug",
            key[..key.len().min(LOGGED_KEY_BYTES)].escape_ascii()
        ),
        StateEvent::SnapshotTooLarge { limit } => error!(
            %node,
            "this node cannot catch up, because a peer's snapshot is larger than snapshot_bytes ({limit} bytes): restart \
             it with a higher limits.snapshot_bytes, or delete data"
        ),
        StateEvent::ReplicasAgree => info!(%node, "the comparison of replicas finds no more differences"),
        StateEvent::TombstonesEvicted { count } => warn!(
            %node,
            count,
            "the records of deleted counters need more than half of max_memory_bytes, so {count} were dropped: a \
             deleted counter that an absent node has incremented meanwhile may return with its old value. Bring absent \
             nodes back, or raise max_memory_bytes"
        ),
        StateEvent::IdentityReused { peer } => error!(
            %node,
            %peer,
            "a peer knows writes of this node that this node has not made: two processes run under one \
             incarnation, perhaps after a disk or a machine was copied; stop one of them and start it again"
        ),
        // The actor hands these to its owner, which logs them.
        StateEvent::Ready(_)
        | StateEvent::DeclareGone(..)
        | StateEvent::ClockAssumed
        | StateEvent::ClockAhead { .. } => {}
    }
}

fn restarted_line(node: &str, absent: &[NodeId], behind: &[NodeId]) {
    let absent = if absent.is_empty() { "the rest of fleet_size".to_owned() } else { names(absent) };
    warn!(%node, "atomic commands answer TRYAGAIN because an absent node may know replies that newly started nodes \
        would repeat (home_requires is majority). Not voting yet: {}. Start or reconnect {absent}. If those are lost \
        for good, FORGET each that MEMBERS lists, and then use PROCEED if commands still fail", names(behind));
}

fn keepers_line(node: &str, absent: &[NodeId]) {
    if absent.is_empty() {
        info!(%node, "no node with a `data_dir` is missing any more");
    } else {
        warn!(%node, "this node serves without the files of {}, which may have later writes. Start these nodes; FORGET \
            writes off one that will not come back", names(absent));
    }
}

fn memory_line(node: &str, memory: Memory, used: usize, limit: usize) {
    match memory {
        Memory::Roomy => info!(%node, used, limit, "keys and rows take {used} bytes; there is room again"),
        Memory::Short => info!(
            %node,
            used,
            limit,
            "keys and rows take {used} of at most {limit} bytes (max_memory_bytes); beyond the limit, writes that may add data fail \
             with OOM"
        ),
        Memory::Full => warn!(
            %node,
            used,
            limit,
            "keys and rows take {used} bytes, over the limit of {limit} (max_memory_bytes): on this node, writes that may add data fail \
             with OOM, while removals and reads go on; remove keys, or restart with a higher limit"
        ),
    }
}

fn names(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    let names: Vec<&str> = nodes.iter().map(NodeId::whole).collect();
    names.join(", ")
}

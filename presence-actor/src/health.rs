//! Node health: the one answer to "can this node serve?".
//!
//! Readiness probes, Sentinel's replies, metrics, the dashboard and `headcount doctor` all report
//! this value, so they cannot disagree.

/// The conditions that currently affect a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Health {
    /// Worst first.
    pub conditions: Vec<Condition>,
    /// Whether every command of this node's Redis clients needs the primary.
    pub is_primary_mode: bool,
    /// Whether the missing nodes may be started only after this one is ready.
    pub may_block_startup: bool,
}

/// A problem of a node or its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // `description` says it
pub enum Condition {
    Leaving,
    Joining,
    NoMajority,
    NoPrimary,
    LogStalled,
    MemoryFull,
    DiskFailing,
    MixedModes,
    NodesMissing,
}

impl Health {
    /// Why clients must use another node, if they must. Full memory is no reason, because all nodes
    /// hold the same data, and clients must be able to delete some.
    pub fn outage(&self) -> Option<Condition> {
        self.conditions.iter().copied().find(|it| match it {
            Condition::Leaving | Condition::Joining | Condition::NoPrimary => true,
            Condition::NoMajority | Condition::LogStalled => self.is_primary_mode,
            Condition::MemoryFull
            | Condition::DiskFailing
            | Condition::MixedModes
            | Condition::NodesMissing => false,
        })
    }

    /// Whether a readiness probe succeeds.
    pub fn is_ready(&self) -> bool {
        self.outage()
            .is_none_or(|it| it == Condition::NoMajority && self.may_block_startup)
    }
}

impl Condition {
    /// Worst first.
    pub const ALL: [Self; 9] = [
        Self::Leaving,
        Self::Joining,
        Self::NoMajority,
        Self::NoPrimary,
        Self::LogStalled,
        Self::MemoryFull,
        Self::DiskFailing,
        Self::MixedModes,
        Self::NodesMissing,
    ];

    /// Its name in metrics and JSON. A released name never changes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leaving => "leaving",
            Self::Joining => "joining",
            Self::NoMajority => "no_majority",
            Self::NoPrimary => "no_primary",
            Self::LogStalled => "log_stalled",
            Self::MemoryFull => "memory_full",
            Self::DiskFailing => "disk_failing",
            Self::MixedModes => "mixed_modes",
            Self::NodesMissing => "nodes_missing",
        }
    }

    /// What is wrong.
    pub fn description(self) -> &'static str {
        match self {
            Self::Leaving => "the node is leaving the cluster",
            Self::Joining => "the node has not loaded the cluster's data yet",
            Self::NoMajority => {
                "there is no majority, so atomic commands fail, and in primary mode all commands"
            }
            Self::NoPrimary => "no primary can be reached, so the commands of Redis clients fail",
            Self::LogStalled => "a committed Raft entry cannot be applied, so later ones wait",
            Self::MemoryFull => "the data exceeds limits.max_memory_bytes, so writes fail with OOM",
            Self::DiskFailing => {
                "the data file is more than 5 s behind, because the disk is full, failing or slow"
            }
            Self::MixedModes => {
                "some Redis ports are in local mode and bypass the primary, so two clients can take the same job or lock"
            }
            Self::NodesMissing => "nodes are missing",
        }
    }

    /// What an operator should do.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Leaving => "Wait until it has stopped.",
            Self::Joining => {
                "Start the other nodes, and check `seeds`, `keys` and the firewall. If they are lost for good, run PROCEED."
            }
            Self::NoMajority => {
                "Start or reconnect the missing voters, check their disks, and finish any upgrade. If a node is lost for good, see \"The majority is lost\" in docs/guides/operations.md."
            }
            Self::NoPrimary => {
                "Allow TCP between all nodes, in both directions. MEMBERS shows the broken links."
            }
            Self::LogStalled => {
                "This is a bug, so keep the log and the data directory for a report. Replace the node, and restore a backup if the next leader fails too."
            }
            Self::MemoryFull => {
                "Delete keys (`redis-cli --memkeys` finds the largest), or restart the nodes one at a time with a higher limit."
            }
            Self::DiskFailing => {
                "Free space or replace the disk; the log has the error. Do not stop all nodes meanwhile."
            }
            Self::MixedModes => {
                "Restart every node that has a Redis port with resp.mode = \"primary\"."
            }
            Self::NodesMissing => {
                "Start or reconnect them. Replace a lost voter with a new node of the same name. Remove another lost node with FORGET, and lower `cluster_size`."
            }
        }
    }
}

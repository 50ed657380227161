//! Node health: the one answer to "can this node serve?".
//!
//! Readiness probes, Sentinel's replies, metrics, the dashboard and `headcount doctor` all report
//! this value, so they cannot disagree.

use std::fmt;

use serde::{Deserialize, Serialize};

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

/// A problem of a node or its cluster. Worse ones come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)] // `description` says it
pub enum Condition {
    Leaving,
    Joining,
    NoMajority,
    NoPrimary,
    LogStalled,
    NotVoting,
    MemoryFull,
    DiskFull,
    DiskFailing,
    OtherCluster,
    MixedModes,
    LinkSaturated,
    Lagging,
    NodesMissing,
    ExpirySuspended,
    NodeSlow,
    Overloaded,
    RefusingClients,
    CertificateInvalid,
    DiskSlow,
    CredentialsNotLoaded,
    CertificateExpiring,
}

/// A condition that a shell has found, because the core cannot see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Symptom {
    /// What is wrong.
    pub condition: Condition,
    /// The measurement or the error.
    pub detail: String,
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.condition.description(), self.detail)
    }
}

/// Why a node responds slowly. Frames have these, so only append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)] // `description` says it
pub enum SlowCause {
    Processor,
    Disk,
    Network,
}

/// How much room the files of a node with a Raft log have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DiskSpace {
    /// Enough.
    #[default]
    Ample,
    /// The log exceeds its share of the volume.
    Scarce,
    /// What is left is reserved for deletions and compaction.
    Full,
}

impl Health {
    /// Why clients must use another node, if they must. Full memory is no reason, because all nodes
    /// hold the same data, and clients must be able to delete some.
    pub fn outage(&self) -> Option<Condition> {
        self.conditions.iter().copied().find(|it| match it {
            Condition::Leaving | Condition::Joining | Condition::NoPrimary => true,
            Condition::NoMajority | Condition::LogStalled => self.is_primary_mode,
            Condition::NotVoting
            | Condition::MemoryFull
            | Condition::DiskFull
            | Condition::DiskFailing
            | Condition::OtherCluster
            | Condition::MixedModes
            | Condition::LinkSaturated
            | Condition::Lagging
            | Condition::NodesMissing
            | Condition::ExpirySuspended
            | Condition::NodeSlow
            | Condition::Overloaded
            | Condition::RefusingClients
            | Condition::CertificateInvalid
            | Condition::DiskSlow
            | Condition::CredentialsNotLoaded
            | Condition::CertificateExpiring => false,
        })
    }

    /// What a readiness probe reports. A voter that cannot vote still serves, but a rolling update
    /// must not stop another voter meanwhile.
    pub fn readiness_problem(&self) -> Option<Condition> {
        let not_voting = Some(Condition::NotVoting).filter(|it| self.conditions.contains(it));
        self.outage().or(not_voting)
    }

    /// Whether a readiness probe succeeds.
    pub fn is_ready(&self) -> bool {
        self.readiness_problem()
            .is_none_or(|it| it == Condition::NoMajority && self.may_block_startup)
    }
}

impl Condition {
    /// Worst first.
    pub const ALL: [Self; 22] = [
        Self::Leaving,
        Self::Joining,
        Self::NoMajority,
        Self::NoPrimary,
        Self::LogStalled,
        Self::NotVoting,
        Self::MemoryFull,
        Self::DiskFull,
        Self::DiskFailing,
        Self::OtherCluster,
        Self::MixedModes,
        Self::LinkSaturated,
        Self::Lagging,
        Self::NodesMissing,
        Self::ExpirySuspended,
        Self::NodeSlow,
        Self::Overloaded,
        Self::RefusingClients,
        Self::CertificateInvalid,
        Self::DiskSlow,
        Self::CredentialsNotLoaded,
        Self::CertificateExpiring,
    ];

    /// This condition, with its evidence.
    pub fn because(self, detail: impl Into<String>) -> Symptom {
        Symptom {
            condition: self,
            detail: detail.into(),
        }
    }

    /// Its name in metrics and JSON. A released name never changes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leaving => "leaving",
            Self::Joining => "joining",
            Self::NoMajority => "no_majority",
            Self::NoPrimary => "no_primary",
            Self::LogStalled => "log_stalled",
            Self::NotVoting => "not_voting",
            Self::MemoryFull => "memory_full",
            Self::DiskFull => "disk_full",
            Self::DiskFailing => "disk_failing",
            Self::OtherCluster => "other_cluster",
            Self::MixedModes => "mixed_modes",
            Self::LinkSaturated => "link_saturated",
            Self::Lagging => "lagging",
            Self::NodesMissing => "nodes_missing",
            Self::ExpirySuspended => "expiry_suspended",
            Self::NodeSlow => "node_slow",
            Self::Overloaded => "overloaded",
            Self::RefusingClients => "refusing_clients",
            Self::CertificateInvalid => "certificate_invalid",
            Self::DiskSlow => "disk_slow",
            Self::CredentialsNotLoaded => "credentials_not_loaded",
            Self::CertificateExpiring => "certificate_expiring",
        }
    }

    /// What is wrong.
    pub fn description(self) -> &'static str {
        match self {
            Self::Leaving => "the node is leaving the cluster",
            Self::Joining => "the node has not loaded the cluster's data yet",
            Self::NoMajority => {
                "there is no majority, so atomic commands fail, and in primary mode all data commands"
            }
            Self::NoPrimary => "no primary can be reached, so the commands of Redis clients fail",
            Self::LogStalled => "a committed Raft entry cannot be applied, so later ones wait",
            Self::NotVoting => "this voter cannot vote, so stopping another may lose the majority",
            Self::MemoryFull => "the data exceeds limits.max_memory_bytes, so writes fail with OOM",
            Self::DiskFull => {
                "the volume of `data_dir` is nearly full, so writes fail with OOM unless most voters have room"
            }
            Self::DiskFailing => {
                "the data file is more than 5 s behind, because the disk is full, failing or slow"
            }
            Self::OtherCluster => {
                "seeds connect this cluster to another with the same name and keys, and the two stay apart"
            }
            Self::MixedModes => {
                "some Redis ports are in local mode and bypass the primary, so two clients can take the same job or lock"
            }
            Self::LinkSaturated => {
                "writes exceed the capacity of the node's link or processor, so it cannot catch up"
            }
            Self::Lagging => "the node lags behind its peers, so its reads are stale",
            Self::NodesMissing => "nodes are missing",
            Self::ExpirySuspended => {
                "expired keys are hidden but keep their memory, because most nodes are absent and may have renewed them"
            }
            Self::NodeSlow => "a node responds much more slowly than the others",
            Self::Overloaded => {
                "this leader or primary lacks processor time, as its predecessor did, so it keeps the role and its commands are slow"
            }
            Self::RefusingClients => "the node turns new clients away",
            Self::CertificateInvalid => "clients reject the TLS certificate of the Redis port",
            Self::DiskSlow => {
                "the disk is slow, which delays saves, and on a voter can delay atomic commands"
            }
            Self::CredentialsNotLoaded => {
                "the Redis port does not use its current ACL or TLS files"
            }
            Self::CertificateExpiring => "the TLS certificate of the Redis port expires soon",
        }
    }

    /// What an operator should do.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Leaving => "Wait until it has stopped.",
            Self::Joining => {
                "Wait until it has. If it makes no progress, check its log, and that TCP works between all nodes."
            }
            Self::NoMajority => {
                "Start or reconnect the missing voters, check their disks, and finish any upgrade. If a node is lost for good, see \"The majority is lost\" in docs/guides/operate/operations.md."
            }
            Self::NoPrimary => {
                "Allow TCP between all nodes, in both directions. MEMBERS shows the broken links."
            }
            Self::LogStalled => {
                "This is a bug, so keep the log and the data directory for a report. Replace the node, and restore a backup if the next leader fails too."
            }
            Self::NotVoting => {
                "If its log says `cannot be written`, free space or replace the disk. Otherwise wait until it has caught up. Stop no other voter meanwhile."
            }
            Self::MemoryFull => {
                "Delete keys (`redis-cli --memkeys` finds the largest), or restart the nodes one at a time with a higher limit."
            }
            Self::DiskFull => {
                "Delete keys, or enlarge the volume to four times the size of the data."
            }
            Self::DiskFailing => {
                "Free space or replace the disk; the log has the error. Do not stop all nodes meanwhile."
            }
            Self::OtherCluster => {
                "Remove the address from those `seeds`, and give each cluster its own key. If the two are one cluster, run `headcount ask ADDRESS MERGE ID` on this node, which merges their data for good."
            }
            Self::MixedModes => {
                "Restart every node that has a Redis port with resp.mode = \"primary\"."
            }
            Self::LinkSaturated => {
                "Give the node more bandwidth or processor time, or write less: every node receives every write."
            }
            Self::Lagging => {
                "After an outage or a burst of writes, wait until `replication_lag_seconds` has fallen. Otherwise check the node's bandwidth, its processor and its log."
            }
            Self::NodesMissing => {
                "Start or reconnect them. Replace a lost voter with a new node of the same name. Remove another lost node with FORGET, and lower `cluster_size` if it is set."
            }
            Self::ExpirySuspended => {
                "Start or reconnect the absent nodes, or remove those that are lost with FORGET."
            }
            Self::NodeSlow => {
                "The others execute its atomic commands meanwhile, but its own clients may wait."
            }
            Self::Overloaded => {
                "Look for long scripts and commands with SLOWLOG GET. If there are none, check its processor limit and its machine's load, or restart it to move the role."
            }
            Self::RefusingClients => {
                "If a limit is reached, close unused connections, spread the clients over more nodes, or raise `resp.max_connections` and the open file limit. If clients reject the certificate, check its names and its issuer."
            }
            Self::CertificateInvalid => {
                "Renew `resp.tls_certificate`, or correct this machine's clock."
            }
            Self::DiskSlow => SlowCause::Disk.remedy(),
            Self::CredentialsNotLoaded => {
                "Correct the file if it is invalid, because the node would not start with it. For the ACL file, then send SIGHUP."
            }
            Self::CertificateExpiring => "Renew `resp.tls_certificate`.",
        }
    }
}

impl SlowCause {
    /// In the order of their declaration.
    pub const ALL: [Self; 3] = [Self::Processor, Self::Disk, Self::Network];

    /// Its name in metrics. A released name never changes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Processor => "processor",
            Self::Disk => "disk",
            Self::Network => "network",
        }
    }

    /// What is wrong.
    pub fn description(self) -> &'static str {
        match self {
            Self::Processor => "its process is starved or keeps pausing",
            Self::Disk => "its disk stalls or is slow",
            Self::Network => "its network is saturated, or loses or delays packets",
        }
    }

    /// What an operator should do.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Processor => {
                "Check its processor limit, the load and the swapping of its machine, and SLOWLOG GET for long scripts."
            }
            Self::Disk => "Move its `data_dir` to a faster or dedicated disk.",
            Self::Network => "Check the network of its machine, or move it to another.",
        }
    }
}

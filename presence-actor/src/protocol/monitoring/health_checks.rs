//! Health checks: which [conditions](Condition) affect this node.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_cluster::NodeId;

use crate::protocol::State;
use crate::telemetry::health::{Condition, DiskSpace, Health};
use crate::telemetry::uptime::Uptime;

/// A disk that hangs reports no error, so it counts as failing when the file is further behind.
const MAX_DISK_LAG_SECONDS: u64 = 5;

/// Longer than an ordinary failover, during which commands only wait.
const OUTAGE_AFTER: Duration = Duration::from_secs(5);

/// What the checks remember between gossip rounds.
#[derive(Debug, Default)]
pub(crate) struct HealthHistory {
    no_primary_since: Option<Uptime>,
}

impl State {
    /// The node's health. `is_ready` and `is_leaving` come from the shell, which also waits for the
    /// disk and for actors.
    pub fn health(&self, is_ready: bool, is_leaving: bool) -> Health {
        let has_lasted = |since: Uptime| self.uptime.uptime().since(since) >= OUTAGE_AFTER;
        let holds = |condition: &Condition| match condition {
            Condition::Leaving => is_leaving,
            Condition::Joining => !is_ready,
            Condition::NoMajority => self.lacks_majority(),
            Condition::NoPrimary => self.health.no_primary_since.is_some_and(has_lasted),
            Condition::LogStalled => self.log_stalled_since().is_some_and(has_lasted),
            Condition::NotVoting => is_ready && !is_leaving && self.is_left_out_of_votes(),
            Condition::MemoryFull => self.memory_bytes() > self.limits.max_memory_bytes,
            Condition::DiskFull => self.disk_space() == DiskSpace::Full,
            Condition::DiskFailing => self.is_disk_failing(),
            Condition::MixedModes => !self.nodes_bypassing_primary().is_empty(),
            Condition::NodesMissing => {
                let up = self.peers.up_count();
                up < self.limits.cluster_size || !self.missing_nodes().is_empty()
            }
            Condition::LinkSaturated => self.reported_lag().is_some_and(|it| it.is_growing),
            Condition::Lagging => self.reported_lag().is_some(),
            Condition::ExpirySuspended => self.is_expiry_suspended(),
            Condition::NodeSlow => !self.slow_nodes().is_empty(),
            Condition::Overloaded => self.slow_nodes.is_overloaded(),
            // The shell adds these.
            Condition::OtherCluster
            | Condition::RefusingClients
            | Condition::CertificateInvalid
            | Condition::DiskSlow
            | Condition::CredentialsNotLoaded
            | Condition::CertificateExpiring => false,
        };
        Health {
            conditions: Condition::ALL.into_iter().filter(holds).collect(),
            is_primary_mode: self.limits.is_primary_candidate,
            // With a startup quorum, no deployment can be starting its nodes one by one.
            may_block_startup: !self.consensus.has_had_leader || self.limits.cluster_size <= 1,
        }
    }

    /// Whether this voter cannot vote, while the others have a leader without it. Without a leader,
    /// a deployment must remain free to replace the nodes.
    fn is_left_out_of_votes(&self) -> bool {
        self.voters().is_some_and(|voters| {
            voters.leader.is_some_and(|it| !self.is_own_name(&it))
                && voters.behind.iter().any(|it| self.is_own_name(it))
        })
    }

    /// Whether the data file is far behind.
    pub fn is_disk_failing(&self) -> bool {
        self.disk_lag().as_secs() > MAX_DISK_LAG_SECONDS
    }

    /// The absent nodes whose vote or data file is needed. A game server that has crashed is usually
    /// not among them.
    pub fn missing_nodes(&self) -> BTreeSet<NodeId> {
        let mut missing = BTreeSet::from_iter(self.absent_persistent_nodes());
        let absent = self.peers.absent_nodes().into_iter();
        missing.extend(absent.filter(|node| self.is_registered_as_persistent(node)));
        missing.extend(self.absent_voters());
        missing
    }

    pub(in crate::protocol) fn health_round(&mut self) {
        self.volumes_round();
        let has_majority = self.readiness.is_ready() && !self.lacks_majority();
        let since = self.health.no_primary_since.unwrap_or(self.uptime.uptime());
        self.health.no_primary_since = (has_majority && self.lacks_primary()).then_some(since);
    }
}

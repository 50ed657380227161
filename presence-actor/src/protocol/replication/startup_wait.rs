//! Startup waits: why a node that is not ready needs other nodes or an operator.
//!
//! The log, the readiness probe, `MEMBERS`, `doctor` and the errors of early calls all report this
//! one value, and `PROCEED` ends every kind.

use std::fmt;

use headcount_cluster::FoundingObstacle;

use super::startup_quorum::QuorumShortfall;
use crate::protocol::{FileWait, State};

/// What a node is waiting for before it becomes ready. Its `Display` continues "this node".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartupWait {
    /// More of the `cluster_size` nodes.
    Quorum(QuorumShortfall),
    /// A ready peer, because it must not found a cluster.
    Founding(FoundingObstacle),
    /// Data files that may be newer than those of the starting nodes.
    Files(FileWait),
}

impl StartupWait {
    /// What an operator should do, without a final full stop.
    pub fn remedy(&self) -> String {
        match self {
            Self::Quorum(shortfall) => shortfall.remedy().to_owned(),
            Self::Founding(obstacle) => obstacle.remedy(),
            Self::Files(wait) => wait.remedy(),
        }
    }
}

impl fmt::Display for StartupWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quorum(shortfall) => shortfall.fmt(f),
            Self::Founding(obstacle) => obstacle.fmt(f),
            Self::Files(wait) => wait.fmt(f),
        }
    }
}

impl State {
    /// What this node is waiting for. `None` if it is ready, or is merely loading the data.
    pub fn startup_wait(&self) -> Option<StartupWait> {
        if self.readiness.is_ready() || self.readiness.is_quorum_waived() {
            return None;
        }
        let founding = || {
            let obstacle = self.readiness.founding_obstacle.as_ref();
            let obstacle = obstacle.filter(|_| self.established_ready_peers().next().is_none());
            obstacle.cloned().map(StartupWait::Founding)
        };
        founding()
            .or_else(|| self.quorum_shortfall().map(StartupWait::Quorum))
            .or_else(|| self.file_wait().cloned().map(StartupWait::Files))
    }

    /// Lets this node proceed without the rest of its cluster. Returns whether it was waiting.
    pub fn proceed(&mut self) -> bool {
        let had_waited = self.startup_wait().is_some() || self.awaits_first_leader();
        if had_waited {
            self.readiness.startup_quorum.is_waived = true;
            self.readiness.alone.get_or_insert_default();
            self.update_readiness();
            self.invalidate_view();
        }
        had_waited
    }

    pub(crate) fn handle_founding_obstacle(&mut self, obstacle: Option<FoundingObstacle>) {
        self.readiness.founding_obstacle = obstacle;
        self.update_readiness();
    }
}

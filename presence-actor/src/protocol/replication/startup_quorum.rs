//! Startup quorum: how many nodes must be in contact before a node becomes ready, if `cluster_size`
//! is set.
//!
//! More than half of `cluster_size` nodes are required, so a minority cannot start its own cluster,
//! and a rolling update stops at the first node that cannot reach the others. A connection refused
//! in either direction because of cluster keys or settings shows that an older cluster is running.
//! A majority then does not justify starting a second one, and the node waits for all nodes or for
//! a ready peer.

use std::fmt;
use std::time::Duration;

use crate::protocol::State;
use crate::telemetry::uptime::Uptime;

/// How long a refused connection counts as evidence that the other node is running. Nodes retry
/// several times within this period.
const REFUSAL_TTL: Duration = Duration::from_secs(30);

/// The state that determines the size of the startup quorum.
#[derive(Debug, Default)]
pub(super) struct StartupQuorum {
    /// When a node with different cluster keys or settings was last seen.
    refused_at: Option<Uptime>,
    /// Whether an operator has waived the startup quorum.
    pub(super) is_waived: bool,
}

/// Why a node is waiting for more nodes of its cluster before it becomes ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumShortfall {
    connected: usize,
    needed: usize,
    size: usize,
    is_refused: bool,
}

impl QuorumShortfall {
    pub(super) fn remedy(self) -> &'static str {
        if self.is_refused {
            "Give this node the keys and settings of the nodes that are ready. Do not restart those: they have the data"
        } else {
            "Start the nodes that are not running, or correct this node's seeds, keys and ports. If the cluster has \
             shrunk, lower `cluster_size`. If the others are permanently lost, `headcount ask ADDRESS PROCEED` lets \
             this node continue without their data"
        }
    }
}

impl fmt::Display for QuorumShortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            connected,
            needed,
            size,
            is_refused,
        } = self;
        let reason = if *is_refused {
            ", because a node with different keys or settings is running"
        } else {
            ""
        };
        write!(
            f,
            "is waiting for more nodes: {connected} of {size} nodes (cluster_size) have connected, \
             and it needs {needed}{reason}"
        )
    }
}

impl State {
    /// How far this node is from its startup quorum, or `None` if it is not waiting for one.
    pub(super) fn quorum_shortfall(&self) -> Option<QuorumShortfall> {
        let size = self.limits.cluster_size;
        if size == 0
            || self.is_tool()
            || self.readiness.is_ready()
            || self.readiness.startup_quorum.is_waived
        {
            return None;
        }
        let peers = || self.peers.connected_nodes();
        let is_recent = |at| self.uptime.uptime().since(at) < REFUSAL_TTL;
        let is_refused = self
            .readiness
            .startup_quorum
            .refused_at
            .is_some_and(is_recent)
            && !peers().any(|peer| peer.ready);
        let (connected, needed) = (
            1 + peers().count(),
            if is_refused { size } else { size / 2 + 1 },
        );
        (connected < needed).then_some(QuorumShortfall {
            connected,
            needed,
            size,
            is_refused,
        })
    }

    pub(crate) fn handle_refused(&mut self) {
        self.readiness.startup_quorum.refused_at = Some(self.uptime.uptime());
    }
}

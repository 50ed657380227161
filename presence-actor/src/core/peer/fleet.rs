//! Startup quorum: how many nodes must be in contact before a node becomes ready, if `fleet_size` is set.
//!
//! More than half are required, so a minority cannot start its own cluster, and a rolling update stops at the first
//! node that cannot reach the others. A connection refused in either direction because of cluster keys or settings
//! shows that an older cluster is running. A majority then does not justify starting a second one, and the node waits
//! for all nodes or for a ready peer.

use std::fmt;
use std::time::Duration;

use crate::core::State;
use crate::life::Age;

/// How long a refused connection counts as evidence that the other node is running. Nodes retry several times within
/// this period.
const REFUSAL_COUNTS: Duration = Duration::from_secs(30);

/// The state that determines the size of the startup quorum.
#[derive(Debug, Default)]
pub(super) struct Fleet {
    /// When a node with different cluster keys or settings was last seen.
    refused_at: Option<Age>,
    /// Whether an operator has waived the startup quorum.
    pub(super) is_waived: bool,
}

/// Why a node is waiting for more nodes of its cluster before it becomes ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortfall {
    met: usize,
    needed: usize,
    size: usize,
    pub(crate) is_refused: bool,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { met, needed, size, is_refused } = self;
        let reason = if *is_refused { ", because a node with different keys or settings is running" } else { "" };
        write!(
            f,
            "is waiting for more nodes: {met} of {size} nodes (fleet_size) have connected, and it needs \
             {needed}{reason}"
        )
    }
}

impl State {
    /// How far this node is from its startup quorum, or `None` if it is not waiting for one.
    pub fn shortfall(&self) -> Option<Shortfall> {
        let size = self.limits.fleet_size;
        if size == 0 || self.readiness.is_ready() || self.readiness.fleet.is_waived {
            return None;
        }
        let peers = || self.peers.values().filter(|peer| peer.up && peer.is_greeted());
        let is_recent = |at| self.life.age().since(at) < REFUSAL_COUNTS;
        let is_refused = self.readiness.fleet.refused_at.is_some_and(is_recent) && !peers().any(|peer| peer.ready);
        let (met, needed) = (1 + peers().count(), if is_refused { size } else { size / 2 + 1 });
        (met < needed).then_some(Shortfall { met, needed, size, is_refused })
    }

    /// Lets this node proceed without the rest of its cluster. Returns whether it was waiting.
    pub fn proceed(&mut self) -> bool {
        let waits_to_vote = self.readiness.is_ready() && self.lacks_vote() && self.lacks_founders();
        let had_waited = self.shortfall().is_some() || waits_to_vote;
        if had_waited {
            self.readiness.fleet.is_waived = true;
            self.readiness.alone.get_or_insert_default();
            self.update_readiness();
            self.try_to_vote();
        }
        had_waited
    }

    pub(crate) fn handle_refused(&mut self) {
        self.readiness.fleet.refused_at = Some(self.life.age());
    }
}

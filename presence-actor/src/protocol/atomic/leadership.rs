//! The leader, as atomic commands see it.
//!
//! One node executes the atomic commands of a cluster. This module stores which, or why there
//! can be none. It does not know how that is decided: Raft reports each change to it.

use std::collections::BTreeMap;

use headcount_cluster::Origin;

use super::queue::CallQueue;
use crate::protocol::State;
use crate::types::error::{Error, TryAgain};

#[derive(Debug, Default)]
pub(super) struct Leadership {
    leader: Option<Leader>,
    /// The leaders that this node has known, by the origins of their terms.
    past_leaders: BTreeMap<Origin, Origin>,
    /// Why commands fail at once, instead of waiting for a leader.
    refusal: Option<TryAgain>,
}

/// A leader that this node can reach, or is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) node: Origin,
    /// The origin of its term.
    pub(crate) writes_as: Origin,
}

impl State {
    /// Whether this node belongs to no cluster, and so executes atomic commands without Raft.
    #[inline]
    pub fn is_standalone(&self) -> bool {
        self.node.is_none()
    }

    /// The node that executes this node's atomic commands: the leader, or a standalone node itself.
    pub(crate) fn executor(&self) -> Option<Origin> {
        (self.leader()).or_else(|| self.is_standalone().then(|| self.origin()))
    }

    /// Whether this node is the leader or is standalone.
    pub fn is_executor(&self) -> bool {
        self.is_standalone() || self.is_leader()
    }

    pub(crate) fn current_leader(&self) -> Option<Leader> {
        self.atomic.leadership.leader
    }

    /// The node that leads, if this one can reach it.
    pub(crate) fn leader(&self) -> Option<Origin> {
        self.current_leader().map(|leader| leader.node)
    }

    /// Whether this node is the leader.
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.origin())
    }

    /// The node that writes the operations of an origin: for the current term, its leader.
    pub(crate) fn node_behind(&self, origin: Origin) -> Origin {
        let leader = self.current_leader().filter(|it| it.writes_as == origin);
        leader.map_or(origin, |leader| leader.node)
    }

    /// The node that wrote the operations of an origin, also for a term that has ended.
    pub(crate) fn past_node_behind(&self, origin: Origin) -> Origin {
        let leader = self.atomic.leadership.past_leaders.get(&origin);
        leader.copied().unwrap_or(origin)
    }

    /// The origin of the term in which a peer is the leader, if it is.
    pub(crate) fn leader_term_of(&self, peer: Origin) -> Option<Origin> {
        let leader = self.current_leader().filter(|it| it.node == peer);
        leader.map(|leader| leader.writes_as)
    }

    /// Checks that there can be a leader.
    ///
    /// # Errors
    /// [`Error::TryAgain`], with what is missing.
    #[inline]
    pub fn check_majority(&self) -> Result<(), Error> {
        (self.atomic.leadership.refusal.clone())
            .map_or(Ok(()), |reason| Err(Error::TryAgain(reason)))
    }

    /// Replaces the leader, and discards the work that was queued for the previous one.
    pub(crate) fn replace_leader(&mut self, leader: Option<Leader>) {
        let (leadership, origins) = (&mut self.atomic.leadership, &self.replica.origins);
        leadership.leader = leader;
        (leadership.past_leaders).retain(|term, _| origins.find_author(*term).is_some());
        (leadership.past_leaders).extend(leader.map(|it| (it.writes_as, it.node)));
        self.atomic.queue = CallQueue::default();
        self.atomic.chores.clear();
        self.reset_history();
        self.invalidate_view();
    }

    /// Records why there can be no leader, or that there can be one.
    pub(crate) fn set_refusal(&mut self, reason: Option<TryAgain>) {
        self.atomic.leadership.refusal = reason;
        self.fail_calls_without_majority();
    }
}

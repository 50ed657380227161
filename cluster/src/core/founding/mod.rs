//! Founding: whether a node that has found no ready peer may start a cluster.
//!
//! A new cluster is empty and reports that it is ready, so a deploy would replace the running nodes
//! with it. Reaching nobody does not show that nobody runs: the seeds may be mistyped, or cut off.
//! A node therefore founds a cluster only if it sees most of its seeds' machines, and has no other
//! evidence of a running one. It keeps probing meanwhile, because a running node may yet answer.
//!
//! The layer above chooses the founder, and an operator can override every obstacle there.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::{Core, DialResult, Phase};
use crate::event::ClusterEvent;
use crate::founding_obstacle::FoundingObstacle;
use crate::link::handshake::Refusal;
use crate::primitives::id::NodeId;
use crate::primitives::member::Member;
use crate::primitives::ports;

/// How long a refusal shows that a node is running. It outlasts the pause between two probes.
const REFUSAL_TTL: Duration = Duration::from_secs(10);

/// The evidence of a running cluster that a joining node has seen.
#[derive(Debug, Default)]
pub(super) struct Founding {
    /// The last ready node that it has met.
    last_ready: Option<NodeId>,
    /// The ready nodes that it has met, except those that have crashed.
    ready: Vec<Member>,
    /// The seeds' addresses that have refused this node's settings, and when they last did.
    refusals: BTreeMap<SocketAddr, (Refusal, Duration)>,
    /// What the layer above was last told.
    reported: Option<FoundingObstacle>,
}

impl Founding {
    pub(super) fn record_ready(&mut self, member: &Member) {
        self.last_ready = Some(member.node.clone());
        self.ready.retain(|known| known.node != member.node);
        self.ready.push(member.clone());
    }

    pub(super) fn record_crash(&mut self, member: &Member) {
        self.ready.retain(|known| known != member);
    }

    pub(super) fn has_met_ready_node(&self) -> bool {
        self.last_ready.is_some()
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.reported.is_some()
    }
}

impl Core {
    /// Records whether a seed refuses this node's settings. A port range may be shared with other
    /// clusters, and a node with a data file has the rules for files instead.
    pub(super) fn record_seed_answer(&mut self, seed: usize, to: SocketAddr, answer: &DialResult) {
        let is_range = ports::split(self.seeds.name(seed)).is_some_and(|(_, spare)| spare > 0);
        let (refusals, now) = (&mut self.founding.refusals, self.now);
        refusals.retain(|_, (_, at)| now < *at + REFUSAL_TTL);
        if let DialResult::Refused(
            refusal @ (Refusal::OtherKey
            | Refusal::OtherCluster { .. }
            | Refusal::OtherSetting { .. }),
        ) = answer
        {
            if !is_range && self.identity.own().is_empty() {
                refusals.insert(to, (refusal.clone(), now));
            }
        } else if matches!(answer, DialResult::Accepted { member, .. } if member.addr == to) {
            // Behind a load balancer, the node that has refused would still be there.
            refusals.remove(&to);
        }
    }

    /// Tells the layer above if the obstacle has changed.
    pub(super) fn report_founding_obstacle(&mut self) {
        if self.phase != Phase::Running || self.is_ready() {
            return;
        }
        let obstacle = self.founding_obstacle();
        if obstacle != self.founding.reported {
            self.founding.reported.clone_from(&obstacle);
            self.emit(ClusterEvent::Founding(obstacle));
        }
    }

    fn founding_obstacle(&self) -> Option<FoundingObstacle> {
        if self.me.node.is_tool() {
            return None;
        }
        if let Some((addr, id)) = self.possible_cluster() {
            return Some(FoundingObstacle::OtherCluster { addr, id });
        }
        // The startup quorum of the layer above replaces the other rules.
        if self.config.cluster_size > 0 {
            return None;
        }
        let mut refusals = self.founding.refusals.iter();
        if let Some((addr, (refusal, _))) =
            refusals.find(|(_, (_, at))| self.now < *at + REFUSAL_TTL)
        {
            return Some(FoundingObstacle::Refused(*addr, refusal.clone()));
        }
        if let Some(node) = self.lost_ready_node() {
            return Some(FoundingObstacle::ClusterLost(node.clone()));
        }
        let census = self.seed_census();
        (!census.has_majority()).then_some(FoundingObstacle::SeedsMissing(census))
    }

    /// A ready node that may still be running, or may return with its file. The latter does not
    /// hold up a group of nodes, which may be all that is left. Nor does it on loopback, where a
    /// founder finds the files of stopped nodes.
    fn lost_ready_node(&self) -> Option<&NodeId> {
        let is_member = |ready: &&Member| {
            let known = self.membership.member(&ready.node);
            known.is_some_and(|(member, _)| member == *ready)
        };
        let member = self.founding.ready.iter().find(is_member);
        let is_alone = self.links().all(|link| link.peer().node.is_tool());
        let stopped = self.founding.last_ready.as_ref();
        let stopped = stopped.filter(|_| is_alone && !self.me.addr.ip().is_loopback());
        member.map(|it| &it.node).or(stopped)
    }
}

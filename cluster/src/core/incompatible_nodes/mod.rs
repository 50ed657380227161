//! Incompatible nodes: those whose release cannot run in one cluster with this one.
//!
//! If a new node started a cluster beside them, a rolling deploy would replace theirs with an empty
//! one. So a node stops if it meets an incompatible node of its cluster before it is ready, whichever
//! of the two makes contact. Invariant: a node that is ready, or has met a ready one, never stops for
//! this reason, so a stray node cannot harm a running cluster. Peers that are not ready do not count,
//! because a deploy may start several nodes at once.
//!
//! A node without seeds would be ready at once, and only the others can make contact. It therefore
//! listens before it completes its start, which also lets a compatible cluster find it.
//! A cluster sends gossip to a missing seed in almost every round.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::time::Duration;

use tracing::warn;

use super::{Core, DialResult, Output, Phase, Timer};
use crate::error::{IncompatibleNode, StartError};
use crate::event::ClusterEvent;
use crate::link::handshake::{Refusal, Versions};
use crate::primitives::member::Member;
use crate::primitives::timing::DISCOVERY_ROUNDS;

/// For how many gossip rounds a node listens on loopback, where a developer waits for it. No datagram
/// is lost there, and a cluster of up to three nodes contacts its seed in every round.
const LOOPBACK_LISTENING_ROUNDS: f64 = 1.5;

/// For how many gossip rounds a ready node may still make contact after an incompatible one has. The
/// layer above starts no cluster for [`DISCOVERY_ROUNDS`], which must be longer.
const STOP_DELAY_ROUNDS: u32 = 10;

/// What a node knows about the release that its cluster runs.
#[derive(Debug, Default)]
pub(super) struct Compatibility {
    /// Whether the layer above has the cluster's data.
    is_ready: bool,
    /// The first incompatible node that this one has met.
    incompatible: Option<IncompatibleNode>,
    /// Whether this node runs, but withholds [`Output::Started`].
    is_listening: bool,
}

impl Core {
    /// Records that the layer above has the cluster's data.
    pub fn mark_ready(&mut self) {
        self.compatibility.is_ready = true;
    }

    pub(super) fn is_ready(&self) -> bool {
        self.compatibility.is_ready
    }

    /// The incompatible node that keeps this one from becoming ready.
    pub fn incompatible_node(&self) -> Option<IncompatibleNode> {
        let known = &self.compatibility;
        (known.incompatible).filter(|_| !known.is_ready && !self.founding.has_met_ready_node())
    }

    /// Handles the hello of an incompatible node, which the shell refuses. `dialer` has its cluster
    /// and identity, if they could be read.
    pub(crate) fn handle_incompatible_hello(
        &mut self,
        now: Duration,
        from: SocketAddr,
        Versions { min, max }: Versions,
        dialer: Option<(String, Member)>,
    ) {
        self.now = self.now.max(now);
        let reason = Refusal::IncompatibleVersion { min, max };
        self.stats.refused.count(&reason);
        if self.should_log_refusal(&reason, format!("refused {}: {reason:?}", from.ip())) {
            warn!(node = %self.me.node, addr = %from, "refused a node at {}: {reason}", from.ip());
        }
        if let Some((cluster, member)) = dialer
            && cluster == self.config.cluster
            && !member.node.is_tool()
        {
            self.record_incompatible_node(member.addr);
        }
    }

    /// Handles the gossip of an incompatible node of this cluster, which the shell drops.
    pub(crate) fn handle_incompatible_gossip(&mut self, now: Duration, from: SocketAddr) {
        self.now = self.now.max(now);
        if self.should_log_once(format!("incompatible gossip: {}", from.ip())) {
            warn!(node = %self.me.node, addr = %from, "ignoring the gossip of a node at {from}, which has this \
                cluster's name and runs an incompatible release; see docs/guides/operate/upgrading.md");
        }
        self.record_incompatible_node(from);
    }

    /// Records what a dial has shown about the node at `addr`.
    pub(super) fn record_dialed_node(&mut self, addr: SocketAddr, result: &DialResult) {
        match result {
            DialResult::Accepted {
                member,
                is_ready: true,
                ..
            } if !self.identity.is_unrelated(member) => self.record_ready_node(member),
            DialResult::Refused(Refusal::IncompatibleVersion { .. }) => {
                self.record_incompatible_node(addr);
            }
            DialResult::Accepted { .. }
            | DialResult::Unrelated { .. }
            | DialResult::Refused(_)
            | DialResult::PortClosed(_)
            | DialResult::Unreachable(_) => {}
        }
    }

    /// Records a handshake with a ready node of this cluster.
    pub(super) fn record_ready_node(&mut self, member: &Member) {
        if !member.node.is_tool() && !self.is_ready() {
            self.founding.record_ready(member);
            self.report_founding_obstacle();
            self.end_listening();
        }
    }

    fn record_incompatible_node(&mut self, addr: SocketAddr) {
        if self.compatibility.incompatible.is_some() {
            return;
        }
        self.compatibility.incompatible = Some(IncompatibleNode { addr });
        if self.incompatible_node().is_some() {
            self.emit(ClusterEvent::StrangerIgnored);
            let delay = self.config.gossip_interval * STOP_DELAY_ROUNDS;
            self.set_timer(delay, Timer::StopIfIncompatible);
        }
    }

    /// Reports that this node has started: at once, or when it has listened for long enough.
    pub(super) fn start_after_listening(&mut self) {
        let config = &self.config;
        if !config.listens_before_start || !config.seeds.is_empty() {
            if config.seeds.is_empty() {
                self.report_alone();
            }
            return self.outputs.push_back(Output::Started(Ok(())));
        }
        let period = if self.me.addr.ip().is_loopback() {
            config.gossip_interval.mul_f64(LOOPBACK_LISTENING_ROUNDS)
        } else {
            config.gossip_interval * DISCOVERY_ROUNDS as u32
        };
        self.compatibility.is_listening = true;
        self.set_timer(period.min(self.config.join_timeout), Timer::EndListening);
    }

    pub(super) fn handle_listening_timeout(&mut self) {
        self.report_alone();
        self.end_listening();
    }

    fn end_listening(&mut self) {
        if self.incompatible_node().is_none()
            && std::mem::take(&mut self.compatibility.is_listening)
        {
            self.outputs.push_back(Output::Started(Ok(())));
        }
    }

    pub(super) fn stop_if_incompatible(&mut self) {
        let Some(node) = self.incompatible_node() else {
            return;
        };
        if self.phase == Phase::Starting {
            // A seed that has yet to answer may be ready.
            self.set_timer(self.config.gossip_interval, Timer::StopIfIncompatible);
        } else if std::mem::take(&mut self.compatibility.is_listening) {
            let error = StartError::Incompatible(node);
            self.outputs.push_back(Output::Started(Err(error)));
        } else {
            self.emit(ClusterEvent::Incompatible);
        }
    }
}

//! Incompatible nodes: those that have no link protocol version in common with this one.
//!
//! A node whose seeds are all incompatible does not start. One without seeds learns of such a cluster
//! only when it is dialed, or when it dials a member that gossip has listed. If it went on alone, a
//! rolling deploy would replace the cluster with an empty one, so it stops. Invariant: a node that may
//! have another node's data never stops.

use std::net::SocketAddr;
use std::time::Duration;

use tracing::{error, warn};

use super::{Core, Phase};
use crate::event::ClusterEvent;
use crate::link::handshake::{Hello, Refusal, Versions};
use crate::primitives::id::NodeId;

/// For this long after its start, a node without links takes an incompatible node for the running
/// cluster. Nodes probe their seeds every few seconds, but DNS may lead to this one only later.
const STARTUP_PERIOD: Duration = Duration::from_mins(1);

impl Core {
    /// Handles the hello of an incompatible node, which the shell refuses. `hello` is `None` if its
    /// format is unknown.
    pub(crate) fn handle_incompatible_hello(
        &mut self,
        now: Duration,
        from: SocketAddr,
        Versions { min, max }: Versions,
        hello: Option<&Hello>,
    ) {
        self.now = self.now.max(now);
        let reason = Refusal::IncompatibleVersion { min, max };
        self.stats.refused.count(&reason);
        let dialer = hello.filter(|it| it.cluster == self.config.cluster);
        if dialer.is_some_and(|it| self.stop_if_alone_beside(&it.member.node, &reason)) {
            return;
        }
        // An older dialer cannot know which release to upgrade to, so this node tells the operator.
        if self.should_log_refusal(&reason, format!("refused {}: {reason:?}", from.ip())) {
            warn!(node = %self.me.node, addr = %from, "refused a node at {}: {reason}", from.ip());
        }
    }

    /// Stops this node if it has just started alone beside `peer`, an incompatible node of its cluster.
    /// Returns whether it does.
    pub(super) fn stop_if_alone_beside(&mut self, peer: &NodeId, reason: &Refusal) -> bool {
        let stops = !peer.is_tool() && self.has_just_started_alone();
        if stops {
            error!(node = %self.me.node, %peer, "this node is stopping, because it cannot join {peer}, which has \
                its data if it is running: {reason}");
            self.emit(ClusterEvent::Incompatible);
        }
        stops
    }

    /// Members do not count, because gossip also lists incompatible nodes.
    fn has_just_started_alone(&self) -> bool {
        self.phase == Phase::Running
            && self.last_link == 0
            && self.seeds.accepted_count() == 0
            && self.since_start() <= STARTUP_PERIOD
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::core::fixtures::{accepted_by, peer, probe_for, running_core, seeded_core};
    use crate::core::membership::LiveNode;
    use crate::core::{DialResult, Output};
    use crate::link::handshake::{Intent, PROTOCOL_MAX, PROTOCOL_MIN};
    use crate::primitives::member::{GoneReason, Member};

    fn old_hello(core: &Core) -> Hello {
        Hello {
            cluster: core.config.cluster.clone(),
            shared_settings: core.config.alike.clone(),
            member: peer(9),
            intent: Intent::Join,
            expected: None,
            notice: None,
        }
    }

    fn stops(core: &mut Core, at: Duration, hello: Option<&Hello>) -> bool {
        let (min, max) = (1, PROTOCOL_MIN - 1);
        core.handle_incompatible_hello(at, peer(9).addr, Versions { min, max }, hello);
        assert_eq!(core.stats.refused.incompatible_version, 1);
        has_stopped(core)
    }

    fn has_stopped(core: &mut Core) -> bool {
        std::iter::from_fn(|| core.poll_output())
            .any(|it| matches!(it, Output::Emit(ClusterEvent::Incompatible)))
    }

    fn learn_from_gossip(core: &mut Core, member: Member) {
        let live = LiveNode {
            member,
            left: false,
            broken_links: None,
            working_links: BTreeSet::new(),
            version: None,
            zone: None,
        };
        core.handle_live(Duration::ZERO, &[live]);
        assert_eq!(core.members().count(), 1);
    }

    fn stops_when_refused_by(core: &mut Core, member: Member) -> bool {
        learn_from_gossip(core, member);
        let (min, max) = (1, PROTOCOL_MIN - 1);
        let refused = DialResult::Refused(Refusal::IncompatibleVersion { min, max });
        core.handle_dial_result(Duration::ZERO, core.last_dial, refused);
        has_stopped(core)
    }

    #[test]
    fn a_lone_node_stops_although_gossip_has_listed_the_dialer() {
        let mut core = running_core("z");
        let hello = old_hello(&core);
        learn_from_gossip(&mut core, hello.member.clone());
        assert!(stops(&mut core, Duration::ZERO, Some(&hello)));
    }

    /// This node has the smaller name, so it is the one that dials.
    #[test]
    fn a_lone_node_stops_when_a_member_refuses_its_link() {
        assert!(stops_when_refused_by(&mut running_core("a"), peer(9)));
    }

    #[test]
    fn a_lone_node_stops_only_soon_after_its_start() {
        let too_late = STARTUP_PERIOD + Duration::from_millis(1);
        for (at, is_stopped) in [(STARTUP_PERIOD, true), (too_late, false)] {
            let mut core = running_core("a");
            let hello = old_hello(&core);
            assert_eq!(stops(&mut core, at, Some(&hello)), is_stopped);
        }
    }

    #[test]
    fn another_cluster_or_a_tool_stops_no_node() {
        let mut stranger = old_hello(&running_core("a"));
        let mut tool = stranger.clone();
        stranger.cluster = "other".to_owned();
        tool.member.node = NodeId::new("headcount-tool:backup").unwrap();
        for hello in [Some(&stranger), Some(&tool), None] {
            assert!(!stops(&mut running_core("a"), Duration::ZERO, hello));
        }
        assert!(!stops_when_refused_by(&mut running_core("a"), tool.member));
    }

    #[test]
    fn a_node_that_a_seed_has_accepted_keeps_running() {
        let mut core = seeded_core(&[&peer(0).addr.to_string()]);
        probe_for(&mut core, Duration::ZERO, &[], |_| accepted_by(peer(0)));
        assert_eq!(core.phase, Phase::Running);
        let hello = old_hello(&core);
        assert!(!stops(&mut core, Duration::ZERO, Some(&hello)));
    }

    #[test]
    fn the_last_node_of_a_cluster_keeps_running() {
        let mut core = running_core("a");
        let me = core.me.clone();
        core.handle_accepted(Duration::ZERO, &me, &peer(0), PROTOCOL_MAX)
            .unwrap();
        core.declare_gone(Duration::ZERO, peer(0).origin(), GoneReason::Left);
        assert_eq!(core.members().count(), 0);
        let hello = old_hello(&core);
        assert!(!stops(&mut core, Duration::ZERO, Some(&hello)));
    }
}

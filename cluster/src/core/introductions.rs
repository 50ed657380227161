//! Introductions: which nodes belong to this cluster.
//!
//! A copy of a deployment has the same cluster name, keys and node names, and one of its nodes may
//! get an address that this cluster still contacts. Only incarnations differ. So a node accepts
//! gossip and links only from incarnations that it *knows*: its own, members, those that it
//! remembers as Gone, those that accepted gossip has listed, and those that were introduced. Any
//! other is a *stranger*.
//!
//! A stranger is introduced by a seed probe that passes the check of its [identity](super::identity),
//! or by a message that names an incarnation which this node knows.
//!
//! A restarted seed is a stranger too. It refuses the survivors' gossip, which makes them probe
//! their seeds at once, and it delays starting a cluster of its own until they have. A restarted node
//! that no seed answers could never be introduced, so it accepts the nodes that look for its name at
//! its address, unless its identity is not theirs.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

use tracing::info;

use super::{Core, Output};
use crate::event::ClusterEvent;
use crate::link::handshake::Hello;
use crate::primitives::id::Origin;
use crate::primitives::limits::MAX_INCARNATIONS;
use crate::primitives::member::Member;

/// The known incarnations that are not in the membership table.
#[derive(Debug, Default)]
pub(super) struct Introductions {
    /// The oldest is first, and is evicted first.
    introduced: VecDeque<Origin>,
    /// Those that gossip listed in the last round. They may not be Up yet.
    in_gossip: Vec<Origin>,
    /// The strangers that were sent gossip in this round, so that two of them do not answer each
    /// other in a loop.
    asked: BTreeSet<SocketAddr>,
}

impl Introductions {
    pub(super) fn introduce(&mut self, origin: Origin) {
        if self.introduced.contains(&origin) {
            return;
        }
        if self.introduced.len() == MAX_INCARNATIONS {
            self.introduced.pop_front();
        }
        self.introduced.push_back(origin);
    }

    pub(super) fn revoke(&mut self, origin: Origin) {
        self.introduced.retain(|it| *it != origin);
    }

    pub(super) fn handle_round(&mut self, heartbeats: &[(Origin, u64)]) {
        self.in_gossip.clear();
        self.in_gossip
            .extend(heartbeats.iter().map(|(origin, _)| *origin));
        self.asked.clear();
    }
}

impl Core {
    /// Decides whether to accept gossip that lists only incarnations which this node's gossip has
    /// not seen. If not, the shell drops the message and sends `from` a refusal.
    pub fn accepts_gossip(&mut self, from: SocketAddr, listed: &[Member]) -> bool {
        let is_predecessor = |it: &Member| it.node == self.me.node && it.addr == self.me.addr;
        let is_lost = self.identity.own().is_empty() && self.has_no_way_to_join();
        if listed.iter().any(|it| self.knows(it)) || is_lost && listed.iter().any(is_predecessor) {
            return true;
        }
        if self.since_start() < self.config.join_timeout && !self.identity.is_unrelated_at(from) {
            self.emit(ClusterEvent::StrangerIgnored);
        }
        // A node that has reincarnated lists only its new incarnation. It still knows this node,
        // and proves that by answering its gossip.
        let successor = listed
            .iter()
            .find(|it| self.membership.has_seen_at(&it.node, it.addr));
        match successor {
            Some(successor) if self.introductions.asked.insert(successor.addr) => {
                self.outputs.push_back(Output::GossipWith(successor.addr));
            }
            Some(_) => {}
            None => self.log_stranger(from),
        }
        false
    }

    /// Whether the sender of a hello that is not a seed probe belongs to this cluster.
    pub(super) fn accepts_dialer(&self, hello: &Hello) -> bool {
        let is_foreign = (self.identity.own()).conflicts_with(&hello.affiliation.identity);
        self.is_in_cluster(&hello.member)
            || !is_foreign && (self.knows(&hello.member) || self.has_no_way_to_join())
    }

    fn log_stranger(&mut self, addr: SocketAddr) {
        if self.log.should_log_once(format!("stranger: {addr}")) {
            info!(
                node = %self.me.node, %addr,
                "ignoring an unknown node at {addr}, unless one of the two has the other as a seed. This is normal \
                 after a restart; otherwise a separate cluster has the same `cluster` name and keys"
            );
        }
    }

    fn knows(&self, member: &Member) -> bool {
        let origin = member.origin();
        origin == self.me.origin()
            || self.is_in_cluster(member)
            || self.introductions.introduced.contains(&origin)
    }

    /// Whether this incarnation is or was a member, or gossip lists it.
    pub(super) fn is_in_cluster(&self, member: &Member) -> bool {
        self.membership.state(member).is_some()
            || self.introductions.in_gossip.contains(&member.origin())
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::time::Duration;

    use super::*;
    use crate::config::ClusterConfig;
    use crate::core::DialResult;
    use crate::core::fixtures::accepted_by;
    use crate::link::handshake::{Affiliation, HelloReply, Intent, PROTOCOL_MAX, Refusal};
    use crate::primitives::clock::WallMs;
    use crate::primitives::id::{Incarnation, NodeId};
    use crate::primitives::member::GoneReason;
    use crate::primitives::probe::Probe;

    const NOW: Duration = Duration::ZERO;

    fn member(name: &str, incarnation: u64, port: u16) -> Member {
        Member {
            node: NodeId::new(name).unwrap(),
            incarnation: Incarnation(incarnation),
            addr: ([127, 0, 0, 1], port).into(),
        }
    }

    fn seed() -> Member {
        member("b", 5, 2)
    }

    /// The node `a`, whose seed has answered its probe with `result`.
    fn started(result: DialResult) -> Core {
        let me = member("a", 0, 1);
        let mut config = ClusterConfig::new(me.node, me.addr);
        config.seeds = vec![seed().addr.to_string()];
        let mut core = Core::new(Rc::new(config), NOW, WallMs(1), 1);
        core.start();
        core.handle_dial_result(NOW, core.last_dial, result);
        core.handle_gossip_started();
        core.outputs.clear();
        core
    }

    fn joined() -> Core {
        started(accepted_by(seed()))
    }

    fn refusal(core: &mut Core, from: &Member, intent: Intent, is_probe: bool) -> Option<Refusal> {
        let hello = Hello {
            cluster: core.config.cluster.clone(),
            shared_settings: core.config.alike.clone(),
            member: from.clone(),
            intent,
            expected: (!is_probe).then(|| core.me.node.clone()),
            notice: None,
            is_ready: true,
            affiliation: Affiliation::default(),
        };
        match core.handle_hello(&hello, PROTOCOL_MAX) {
            HelloReply::Accepted { .. } => None,
            HelloReply::Refused(refusal) => Some(refusal),
            HelloReply::Unrelated { .. } => unreachable!("it has no seeds to compare"),
        }
    }

    fn is_accepted(core: &mut Core, other: &Member) -> bool {
        let has_link = refusal(core, other, Intent::Link, false).is_none();
        let listed = std::slice::from_ref(other);
        assert_eq!(core.accepts_gossip(other.addr, listed), has_link);
        has_link
    }

    /// Any other refusal would make the stranger stop or reincarnate.
    #[test]
    fn a_stranger_is_only_told_to_retry_whatever_its_name() {
        let mut core = joined();
        for stranger in [
            member("c", 1, 3),
            member("b", 1, 3),
            member("b", 9, 3),
            member("b", 9, 2),
            member("a", 1, 3),
        ] {
            for intent in [Intent::Link, Intent::Join, Intent::GoneNotice] {
                let refusal = refusal(&mut core, &stranger, intent, false);
                assert_eq!(refusal, Some(Refusal::Unready), "{stranger:?}");
            }
            assert!(!is_accepted(&mut core, &stranger));
        }
    }

    #[test]
    fn a_stranger_is_introduced_by_a_seed_probe_by_gossip_or_by_naming_this_incarnation() {
        let introductions: [fn(&mut Core, &Member); 3] = [
            |core, other| assert_eq!(refusal(core, other, Intent::Join, true), None),
            |core, other| core.handle_heartbeats(NOW, &[(other.origin(), 1)]),
            |core, other| {
                let probe = Probe {
                    from: other.origin(),
                    to: core.me.origin(),
                    is_reply: false,
                };
                core.handle_probe(other.addr, probe);
            },
        ];
        for introduce in introductions {
            let (mut core, other) = (joined(), member("c", 1, 3));
            assert!(!is_accepted(&mut core, &other));
            introduce(&mut core, &other);
            assert!(is_accepted(&mut core, &other));
        }
    }

    /// A cached DNS answer can send a seed probe to a copy of the cluster.
    #[test]
    fn a_seed_probe_under_a_live_name_introduces_nobody() {
        let (mut core, copy) = (joined(), member("b", 9, 3));
        assert!(refusal(&mut core, &copy, Intent::Join, true).is_some());
        assert!(!is_accepted(&mut core, &copy));
    }

    #[test]
    fn gossip_that_lists_a_gone_incarnation_is_accepted() {
        let mut core = joined();
        core.declare_gone(NOW, seed().origin(), GoneReason::GraceOver);
        assert!(core.accepts_gossip(seed().addr, &[member("c", 1, 3), seed()]));
    }

    #[test]
    fn a_possible_reincarnation_is_sent_gossip_once_a_round() {
        let (mut core, successor) = (joined(), [member("b", 6, 2)]);
        core.declare_gone(NOW, seed().origin(), GoneReason::GraceOver);
        for _round in 0..2 {
            core.handle_heartbeats(NOW, &[]);
            core.outputs.clear();
            for _ in 0..3 {
                assert!(!core.accepts_gossip(seed().addr, &successor));
            }
            core.outputs.retain(|it| !matches!(it, Output::Emit(_)));
            let outputs = core.outputs.make_contiguous();
            assert!(matches!(outputs, [Output::GossipWith(to)] if *to == seed().addr));
        }
    }

    #[test]
    fn a_node_that_no_seed_answers_accepts_those_that_look_for_its_predecessor() {
        let mut core = started(DialResult::Unreachable("it is dead".to_owned()));
        let survivor = member("c", 1, 3);
        let lists = |predecessor| [predecessor, survivor.clone()];
        assert!(!core.accepts_gossip(survivor.addr, &lists(member("a", 1, 1))));
        core.handle_time(core.config.join_timeout / 2);
        assert!(core.accepts_gossip(survivor.addr, &lists(member("a", 1, 1))));
        assert!(!core.accepts_gossip(survivor.addr, &lists(member("d", 1, 1))));
        assert!(!core.accepts_gossip(survivor.addr, &lists(member("a", 1, 4))));
        assert_eq!(refusal(&mut core, &survivor, Intent::Link, false), None);
    }

    /// A separate cluster must not keep this node from becoming ready.
    #[test]
    fn an_ignored_stranger_is_reported_only_until_the_join_timeout() {
        let (mut core, stranger) = (joined(), [member("c", 1, 3)]);
        for (now, is_reported) in [(NOW, true), (core.config.join_timeout, false)] {
            core.handle_time(now);
            core.outputs.clear();
            assert!(!core.accepts_gossip(stranger[0].addr, &stranger));
            let is_report = |it: &Output| matches!(it, Output::Emit(ClusterEvent::StrangerIgnored));
            assert_eq!(core.outputs.iter().any(is_report), is_reported);
        }
    }

    #[test]
    fn a_refusal_of_gossip_starts_one_early_round_of_seed_probes() {
        let mut core = joined();
        let before = core.last_dial;
        for _ in 0..3 {
            core.handle_gossip_refused(NOW);
            let restarted = accepted_by(member("b", 6, 2));
            core.handle_dial_result(NOW, before + 1, restarted);
        }
        assert_eq!(core.last_dial, before + 1);
    }
}

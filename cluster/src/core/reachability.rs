//! Reachability: detects broken links and excludes partly reachable nodes from leadership.
//!
//! A firewall may allow a node's UDP traffic but block TCP. The node is then alive, but no other
//! node can exchange data with it. Each node publishes by gossip the live nodes to which it has had
//! no link for a while. From these reports, all nodes compute the same set of excluded nodes:
//! [`choose_excluded`]. A broken link counts as repaired once one connection has delivered data for
//! the detection time. No node is excluded until the reports of all live members have arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::links::ActiveLink;
use super::{Core, Output, Phase};
use crate::config::ClusterConfig;
use crate::event::ClusterEvent;
use crate::primitives::id::{NodeId, Origin};
use crate::primitives::limits::MAX_BROKEN_LINKS;
use crate::primitives::member::{Member, MemberState};

/// This node's report of its broken links, and the exclusions computed from all reports.
#[derive(Debug, Default)]
pub(super) struct Reachability {
    links: BTreeMap<Origin, LinkHealth>,
    /// The broken links as last published by gossip.
    published: BTreeSet<Origin>,
    excluded: StableSet,
    /// Both ends of all broken links.
    partly_linked: StableSet,
}

/// A set of nodes that follows its input once that has been the same for some rounds.
#[derive(Debug, Default)]
struct StableSet {
    nodes: BTreeSet<Origin>,
    input: BTreeSet<Origin>,
    rounds: u32,
}

impl StableSet {
    /// Takes the input of a round. Returns the previous nodes if they have changed.
    fn update(&mut self, input: BTreeSet<Origin>, min_rounds: u32) -> Option<BTreeSet<Origin>> {
        if self.input != input {
            (self.input, self.rounds) = (input, 0);
        }
        self.rounds = self.rounds.saturating_add(1);
        (self.input != self.nodes && self.rounds >= min_rounds)
            .then(|| std::mem::replace(&mut self.nodes, self.input.clone()))
    }
}

/// The gossip rounds for which the set must be stable before it takes effect. By then, every node
/// has received the others' reports.
pub(super) const STABLE_ROUNDS: u32 = 3;

/// The rounds after which a node counts itself as partly linked. It knows that first, and a leader
/// that resigned before the others knew would be elected again.
const OWN_LINK_ROUNDS: u32 = 3 * STABLE_ROUNDS;

impl Reachability {
    /// Whether a member is alive but its link has been broken for a while.
    pub(super) fn is_broken(&self, member: &Member) -> bool {
        self.links
            .get(&member.origin())
            .is_some_and(|health| health.is_broken)
    }

    /// Whether a member is excluded from leadership.
    pub(super) fn is_excluded(&self, member: &Member) -> bool {
        self.excluded.nodes.contains(&member.origin())
    }

    /// This node's report.
    pub(super) fn published(&self) -> &BTreeSet<Origin> {
        &self.published
    }

    /// Judges a link as it ends, because it may be replaced before the next round.
    pub(super) fn record_link_end(
        &mut self,
        member: &Member,
        now: Duration,
        config: &ClusterConfig,
    ) {
        if let Some(health) = self.links.get_mut(&member.origin()) {
            health.update(None, now, config);
        }
    }
}

/// The link health of a live member.
#[derive(Debug)]
struct LinkHealth {
    is_linked: bool,
    /// When `is_linked` last changed.
    since: Duration,
    /// When its most recent link last received data.
    received_at: Option<Duration>,
    /// The number of its last gossip heartbeat, and when that arrived.
    heartbeat: Option<(u64, Duration)>,
    /// When progress last resumed: its heartbeats after a pause of either node, or the first links
    /// with other members after a delay.
    resumed_at: Duration,
    is_broken: bool,
}

impl LinkHealth {
    fn new(now: Duration) -> Self {
        Self {
            is_linked: false,
            since: now,
            received_at: None,
            heartbeat: None,
            resumed_at: Duration::ZERO,
            is_broken: false,
        }
    }

    /// Detects a broken link. `received_at` is when the link last received data, or `None` if there
    /// is no link.
    fn update(&mut self, received_at: Option<Duration>, now: Duration, config: &ClusterConfig) {
        if self.is_linked != received_at.is_some() {
            (self.is_linked, self.since) = (received_at.is_some(), now);
        }
        self.received_at = received_at.or(self.received_at);
        // Allow longer for the first link, which can be slow when many nodes start together.
        let broken_from = self
            .received_at
            .map_or(self.since + config.detection_time() * 2, |received_at| {
                received_at + config.read_timeout
            });
        // Silence on a link while gossip was also silent is no evidence of a TCP problem.
        let broken_from = broken_from.max(self.resumed_at + config.read_timeout);
        self.is_broken |= !self.is_linked
            && now >= broken_from
            && self.was_alive_at(broken_from.saturating_sub(config.read_timeout / 4));
    }

    /// Whether this node has been waiting for its first link with the member for the detection time.
    fn is_first_link_late(&self, now: Duration, config: &ClusterConfig) -> bool {
        self.received_at.is_none() && now >= self.since + config.detection_time()
    }

    /// Records the number of the member's last gossip heartbeat.
    fn record_heartbeat(&mut self, number: u64, now: Duration, config: &ClusterConfig) {
        match self.heartbeat {
            Some((last, _)) if last == number => return,
            Some((_, arrived_at)) if now >= arrived_at + config.read_timeout / 2 => {
                self.resumed_at = now;
            }
            Some(_) | None => {}
        }
        self.heartbeat = Some((number, now));
    }

    /// Whether gossip indicates that the member was alive at time `at`. In a large cluster, a dead
    /// node stays Up for seconds after its links have closed.
    fn was_alive_at(&self, at: Duration) -> bool {
        self.heartbeat
            .is_none_or(|(_, arrived_at)| arrived_at >= at)
    }
}

impl Core {
    /// Whether this node is excluded from leadership, because some live nodes cannot reach it.
    pub fn is_excluded(&self) -> bool {
        self.reachability.is_excluded(&self.me)
    }

    /// Records the numbers of the members' last gossip heartbeats.
    pub(super) fn record_heartbeats(&mut self, heartbeats: &[(Origin, u64)]) {
        for (origin, number) in heartbeats {
            if let Some(health) = self.reachability.links.get_mut(origin) {
                health.record_heartbeat(*number, self.now, &self.config);
            }
        }
    }

    /// Returns since when a member has had no link, or `None` if it had one at the last check.
    pub(super) fn unlinked_since(&self, node: &NodeId) -> Option<Duration> {
        let (member, _) = self.membership.member(node)?;
        let since = self.membership.since(node)?;
        match self.reachability.links.get(&member.origin()) {
            Some(health) if health.is_linked => None,
            Some(health) => Some(since.max(health.since)),
            None => Some(since),
        }
    }

    /// Finds the broken links, publishes them, and computes which nodes are excluded or isolated.
    pub(super) fn update_reachability(&mut self) {
        if self.phase != Phase::Running {
            return;
        }
        let now = self.now;
        self.extend_wait_for_first_links();
        let mut before = std::mem::take(&mut self.reachability.links);
        for (member, _) in self.membership.members().filter(|(member, state)| {
            *state == MemberState::Up || self.membership.is_isolated(member)
        }) {
            let active = self
                .links
                .get(&member.node)
                .filter(|active| active.link.peer() == member);
            let mut health = before
                .remove(&member.origin())
                .unwrap_or_else(|| LinkHealth::new(now));
            health.update(
                active.map(|active| active.link.last_received()),
                now,
                &self.config,
            );
            // Its gossip may be lost too. Without this report, the other nodes would see a path to it.
            // A node that was only paused has no link, or one that delivers.
            let is_silent =
                |it: &ActiveLink| now >= it.link.last_received() + self.config.read_timeout / 2;
            health.is_broken |= self.membership.is_isolated(member)
                && self.is_stalling(member)
                && active.is_some_and(is_silent);
            health.is_broken &= !active.is_some_and(|active| active.is_proven(&self.config));
            self.reachability.links.insert(member.origin(), health);
        }
        let broken = self
            .reachability
            .links
            .iter()
            .filter(|(_, health)| health.is_broken);
        let broken: BTreeSet<Origin> = broken
            .map(|(origin, _)| *origin)
            .take(MAX_BROKEN_LINKS)
            .collect();
        if broken != self.reachability.published {
            self.outputs
                .push_back(Output::PublishBrokenLinks(broken.clone()));
            self.reachability.published = broken;
        }
        self.update_excluded();
        self.update_isolation();
    }

    /// While late first links still succeed, the missing ones are probably late too, as when a hundred
    /// nodes start together. Gossiping a report about each of them would delay them further.
    fn extend_wait_for_first_links(&mut self) {
        let links = &mut self.reachability.links;
        let was_late = |active: &ActiveLink| {
            let health = links.get(&active.link.peer().origin());
            health.is_some_and(|it| it.is_first_link_late(self.now, &self.config))
        };
        if self.links.values().any(was_late) {
            for health in links.values_mut().filter(|it| it.received_at.is_none()) {
                health.resumed_at = self.now;
            }
        }
    }

    /// Forces the reports of links to be published again, for a new gossip instance.
    pub(super) fn republish_links(&mut self) {
        self.reachability.published.clear();
        self.isolation.working_links.clear();
    }

    fn update_excluded(&mut self) {
        let mine = (&self.me, Some(&self.reachability.published));
        let reports: Option<Vec<_>> = std::iter::once(mine)
            .chain(self.membership.broken_links())
            .map(|(member, broken)| Some((member, broken?)))
            .collect();
        let reports = reports.unwrap_or_default();
        let excluded = choose_excluded(&reports, &self.config.voters);
        let partly_linked: BTreeSet<Origin> = broken_links_by_node(&reports).into_keys().collect();
        let origins = excluded.iter().map(|(member, _)| member.origin()).collect();
        if let Some(before) = self.reachability.excluded.update(origins, STABLE_ROUNDS) {
            for (member, links) in &excluded {
                if !before.contains(&member.origin()) {
                    self.log.warn_excluded(member, *links);
                }
            }
            let origins = self.reachability.excluded.nodes.clone();
            self.emit(ClusterEvent::Excluded(origins));
        }
        let min_rounds = if partly_linked.contains(&self.me.origin()) {
            OWN_LINK_ROUNDS
        } else {
            STABLE_ROUNDS
        };
        let ends = &mut self.reachability.partly_linked;
        if ends.update(partly_linked, min_rounds).is_some() {
            let origins = ends.nodes.clone();
            self.emit(ClusterEvent::PartlyLinked(origins));
        }
    }
}

/// A live node, and the nodes to which it reports a broken link.
type Report<'a> = (&'a Member, &'a BTreeSet<Origin>);

/// Computes the excluded nodes, each with its number of broken links, from every live node's
/// report. Voters are treated like other nodes unless that would leave too few for a majority, so
/// that a voter that most nodes cannot reach does not keep its keys.
fn choose_excluded(reports: &[Report<'_>], voters: &BTreeSet<NodeId>) -> Vec<(Member, usize)> {
    let excluded = exclude_greedily(reports, &BTreeSet::new());
    let remaining = reports.iter().filter(|(member, _)| {
        voters.contains(&member.node) && excluded.iter().all(|(other, _)| other != *member)
    });
    if voters.is_empty() || 2 * remaining.count() > voters.len() {
        excluded
    } else {
        exclude_greedily(reports, voters)
    }
}

/// While a broken link remains, excludes the node with the most; in a tie, the one that started
/// last. Excluding every reported node would exclude them all, because a host with blocked TCP
/// reports all the others. A `protected` node is excluded only for its links to other such nodes.
fn exclude_greedily(reports: &[Report<'_>], protected: &BTreeSet<NodeId>) -> Vec<(Member, usize)> {
    let mut links = broken_links_by_node(reports);
    if links.is_empty() {
        return Vec::new();
    }
    let members: BTreeMap<Origin, &Member> = reports
        .iter()
        .map(|(member, _)| (member.origin(), *member))
        .collect();
    let is_protected =
        |origin: &Origin| (members.get(origin)).is_some_and(|it| protected.contains(&it.node));
    let count_protected =
        |broken: &BTreeSet<Origin>| broken.iter().filter(|other| is_protected(other)).count();
    let mut excluded = Vec::new();
    while let Some((worst, broken)) = links
        .iter()
        .filter(|(_, broken)| !broken.is_empty())
        .filter(|(origin, broken)| !is_protected(origin) || count_protected(broken) > 0)
        .max_by_key(|(origin, broken)| {
            (
                is_protected(origin).then(|| count_protected(broken)),
                broken.len(),
                members
                    .get(origin)
                    .map(|member| (member.incarnation, &member.node)),
            )
        })
        .map(|(worst, broken)| (*worst, broken.clone()))
    {
        excluded.extend(
            members
                .get(&worst)
                .map(|member| ((*member).clone(), broken.len())),
        );
        links.remove(&worst);
        for other in broken {
            if let Some(links) = links.get_mut(&other) {
                links.remove(&worst);
            }
        }
    }
    excluded
}

/// The other ends of each node's broken links with live nodes, whichever end has reported them.
fn broken_links_by_node(reports: &[Report<'_>]) -> BTreeMap<Origin, BTreeSet<Origin>> {
    let mut links: BTreeMap<Origin, BTreeSet<Origin>> = BTreeMap::new();
    if reports.iter().all(|(_, broken)| broken.is_empty()) {
        return links;
    }
    let live: BTreeSet<Origin> = reports.iter().map(|(member, _)| member.origin()).collect();
    for (member, broken) in reports {
        for other in broken.intersection(&live) {
            links.entry(member.origin()).or_default().insert(*other);
            links.entry(*other).or_default().insert(member.origin());
        }
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::fixtures::{peer, running_core};
    use crate::core::membership::LiveNode;
    use crate::link::handshake::PROTOCOL_MAX;
    use crate::primitives::clock::WallMs;
    use crate::primitives::id::{Incarnation, NodeId};

    fn live_node(number: u16) -> LiveNode {
        LiveNode {
            member: peer(number),
            left: false,
            broken_links: Some(BTreeSet::new()),
            working_links: BTreeSet::new(),
            version: None,
            zone: None,
        }
    }

    /// Gossip shows some members at once, which link at these seconds, and one that never does.
    /// Returns the second in which the first report is published, and the number of links in it.
    fn first_report(linked_at: &[u64]) -> (u64, usize) {
        let mut core = running_core("z");
        let live: Vec<LiveNode> = (0..=linked_at.len() as u16).map(live_node).collect();
        core.handle_live(Duration::ZERO, &live);
        for second in 0..60 {
            let now = Duration::from_secs(second);
            for (node, _) in live.iter().zip(linked_at).filter(|it| *it.1 == second) {
                core.handle_accepted(now, &core.me.clone(), &node.member, PROTOCOL_MAX);
            }
            core.links().for_each(|link| link.record_received(now));
            core.handle_round(now, WallMs(1 + second * 1_000));
            if !core.reachability.published.is_empty() {
                return (second, core.reachability.published.len());
            }
        }
        panic!("no link was reported");
    }

    #[test]
    fn a_missing_first_link_is_reported_only_once_late_ones_stop_succeeding() {
        assert_eq!(first_report(&[0, 1, 2]), (6, 1));
        assert_eq!(first_report(&[2, 5, 8, 11, 14]), (18, 1));
    }

    /// Returns the excluded nodes, given the reports of nodes `n0`, `n1`, .. that started in this
    /// order.
    fn excluded_indexes(reports: &[&[usize]]) -> Vec<usize> {
        excluded_with_voters(reports, &[])
    }

    fn excluded_with_voters(reports: &[&[usize]], voters: &[usize]) -> Vec<usize> {
        let members: Vec<Member> = (0..reports.len())
            .map(|n| Member {
                node: NodeId::new(format!("n{n}")).unwrap(),
                incarnation: Incarnation(n as u64),
                addr: ([10, 0, 0, 1], 1).into(),
            })
            .collect();
        let broken: Vec<BTreeSet<Origin>> = reports
            .iter()
            .map(|broken| broken.iter().map(|n| members[*n].origin()).collect())
            .collect();
        let reports: Vec<_> = members.iter().zip(&broken).collect();
        let voters = voters.iter().map(|n| members[*n].node.clone()).collect();
        choose_excluded(&reports, &voters)
            .iter()
            .map(|(member, _)| member.incarnation.0 as usize)
            .collect()
    }

    #[test]
    fn the_host_with_blocked_tcp_is_excluded_and_not_the_nodes_it_reports() {
        assert_eq!(excluded_indexes(&[&[], &[], &[]]), []);
        assert_eq!(excluded_indexes(&[&[1, 2, 3], &[0], &[0], &[0]]), [0]);
        assert_eq!(
            excluded_indexes(&[&[1, 2, 3], &[], &[], &[]]),
            [0],
            "only the blocked host reports it"
        );
        assert_eq!(
            excluded_indexes(&[&[], &[0], &[0], &[0]]),
            [0],
            "all other nodes report it"
        );
    }

    #[test]
    fn the_younger_of_two_mutually_unreachable_nodes_is_excluded() {
        assert_eq!(excluded_indexes(&[&[1], &[0], &[]]), [1]);
        assert_eq!(
            excluded_indexes(&[&[], &[2], &[], &[4], &[]]),
            [4, 2],
            "two pairs"
        );
    }

    #[test]
    fn broken_links_to_other_nodes_leave_a_majority_of_the_voters() {
        let voters = [2, 3, 4];
        let two_links: [&[usize]; 5] = [&[3], &[4], &[], &[], &[]];
        assert_eq!(excluded_indexes(&two_links), [4, 3]);
        assert_eq!(excluded_with_voters(&two_links, &voters), [1, 0]);
        assert_eq!(
            excluded_with_voters(&[&[], &[], &[0, 1], &[], &[]], &voters),
            [2],
            "one voter can be spared"
        );
        assert_eq!(
            excluded_with_voters(&[&[], &[], &[0, 1, 3, 4], &[0], &[]], &voters),
            [2, 0],
            "the blocked voter does not take all other nodes with it"
        );
    }

    #[test]
    fn a_link_counts_as_broken_and_as_repaired_only_after_a_delay() {
        let second = Duration::from_secs(1);
        let mut core = running_core("z");
        core.handle_live(Duration::ZERO, &[live_node(0)]);
        core.update_reachability();
        let mut broken_at = |linked: &[bool]| -> Vec<bool> {
            let inputs = linked.iter().zip(1_u32..);
            let mut step = |(is_linked, at): (&bool, u32)| {
                core.now = second * at;
                if !is_linked {
                    core.drop_link(&peer(0).node, "it was cut");
                } else if core.links.is_empty() {
                    core.register_link(&core.me.clone(), &peer(0), PROTOCOL_MAX);
                }
                core.links().for_each(|link| link.record_received(core.now));
                core.update_reachability();
                core.reachability.is_broken(&peer(0))
            };
            inputs.map(&mut step).collect()
        };
        let (on, off) = (true, false);
        assert_eq!(
            broken_at(&[
                off, off, off, off, off, off, on, on, on, on, off, off, off, off, on
            ]),
            [
                off, off, off, off, off, on, on, on, on, off, off, off, off, on, on
            ],
        );
    }

    #[test]
    fn a_link_lost_during_a_pause_gets_time_to_reconnect() {
        let config = ClusterConfig::new(NodeId::new("a").unwrap(), ([127, 0, 0, 1], 1).into());
        let mut link = LinkHealth {
            received_at: Some(Duration::ZERO),
            ..LinkHealth::new(Duration::ZERO)
        };
        for (second, is_broken) in [
            (0, false),
            (6, false),
            (7, false),
            (8, false),
            (9, false),
            (10, true),
        ] {
            link.record_heartbeat(second, Duration::from_secs(second), &config);
            link.update(None, Duration::from_secs(second), &config);
            assert_eq!(link.is_broken, is_broken, "second {second}");
        }
    }

    #[test]
    fn the_link_to_a_node_without_gossip_heartbeats_does_not_count_as_broken() {
        let config = ClusterConfig::new(NodeId::new("a").unwrap(), ([127, 0, 0, 1], 1).into());
        for (last_heartbeat, is_broken) in [(1, false), (5, true)] {
            let (received_at, heartbeat) = (
                Some(Duration::ZERO),
                Some((1, Duration::from_secs(last_heartbeat))),
            );
            let mut link = LinkHealth {
                received_at,
                heartbeat,
                ..LinkHealth::new(Duration::ZERO)
            };
            link.update(None, Duration::from_secs(6), &config);
            assert_eq!(link.is_broken, is_broken);
        }
    }
}

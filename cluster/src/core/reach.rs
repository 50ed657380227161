//! Reachability: detects broken links and excludes partly reachable nodes from being home nodes.
//!
//! A firewall may allow a node's UDP traffic but block TCP. The node is then alive, but no other node can exchange data
//! with it. Each node publishes by gossip the live nodes to which it has had no link for a while. From these reports,
//! all nodes compute the same set of excluded nodes: [`left_out`]. A broken link counts as repaired once it has stayed
//! up for the detection time. Nodes of version 0.1.0 report nothing, and no node is excluded while one of them is Up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Core, Output, Phase};
use crate::config::ClusterConfig;
use crate::event::ClusterEvent;
use crate::id::{NodeId, Origin};
use crate::limits::MAX_BROKEN_LINKS;
use crate::member::{Member, MemberState};

/// This node's report of its broken links, and the exclusions computed from all reports.
#[derive(Debug, Default)]
pub(super) struct Reach {
    watched: BTreeMap<Origin, Watched>,
    /// The broken links as last published by gossip.
    said: BTreeSet<Origin>,
    left_out: BTreeSet<Origin>,
    /// The nodes that would be excluded, and for how many rounds that set has been stable.
    candidates: (BTreeSet<Origin>, u32),
}

/// The gossip rounds for which the set must be stable before it takes effect. By then, every node has received the
/// others' reports.
const SETTLED_ROUNDS: u32 = 3;

impl Reach {
    /// Whether a member is alive but its link has been broken for a while.
    pub(super) fn is_broken(&self, member: &Member) -> bool {
        self.watched.get(&member.origin()).is_some_and(|watched| watched.is_broken)
    }

    /// Whether a member is excluded from being a home node.
    pub(super) fn is_left_out(&self, member: &Member) -> bool {
        self.left_out.contains(&member.origin())
    }
}

/// The link health of a live member.
#[derive(Debug)]
struct Watched {
    is_linked: bool,
    /// When `is_linked` last changed.
    since: Duration,
    /// When its most recent link last received data.
    heard: Option<Duration>,
    /// The number of its last gossip heartbeat, and when that arrived.
    beat: Option<(u64, Duration)>,
    /// When its heartbeats last resumed after a gap: it was paused, or this node was.
    resumed: Duration,
    is_broken: bool,
}

impl Watched {
    fn new(now: Duration) -> Self {
        Self { is_linked: false, since: now, heard: None, beat: None, resumed: Duration::ZERO, is_broken: false }
    }

    /// Updates the state. `heard` is when the link last received data, or `None` if there is no link.
    fn look(&mut self, heard: Option<Duration>, now: Duration, config: &ClusterConfig) {
        if self.is_linked != heard.is_some() {
            (self.is_linked, self.since) = (heard.is_some(), now);
        }
        self.heard = heard.or(self.heard);
        // Allow longer for the first link, which can be slow when many nodes start together.
        let broken_from =
            self.heard.map_or(self.since + config.detection_time() * 2, |heard| heard + config.read_timeout);
        // Silence on a link while gossip was also silent is no evidence of a TCP problem.
        let broken_from = broken_from.max(self.resumed + config.read_timeout);
        self.is_broken = if self.is_linked {
            self.is_broken && now < self.since + config.detection_time()
        } else {
            self.is_broken || now >= broken_from && self.has_lived(broken_from.saturating_sub(config.read_timeout / 4))
        };
    }

    /// Records the number of the member's last gossip heartbeat.
    fn note_beat(&mut self, number: u64, now: Duration, config: &ClusterConfig) {
        match self.beat {
            Some((last, _)) if last == number => return,
            Some((_, came)) if now >= came + config.read_timeout / 2 => self.resumed = now,
            Some(_) | None => {}
        }
        self.beat = Some((number, now));
    }

    /// Whether gossip indicates that the member was alive at time `at`. In a large cluster, a dead node stays Up for
    /// seconds after its links have closed.
    fn has_lived(&self, at: Duration) -> bool {
        self.beat.is_none_or(|(_, came)| came >= at)
    }
}

impl Core {
    /// Whether this node is excluded from being a home node because some live nodes cannot reach it.
    pub fn is_out_of_reach(&self) -> bool {
        self.reach.is_left_out(&self.me)
    }

    /// Records the numbers of the members' last gossip heartbeats.
    pub fn handle_heartbeats(&mut self, now: Duration, heartbeats: &[(Origin, u64)]) {
        for (origin, number) in heartbeats {
            if let Some(watched) = self.reach.watched.get_mut(origin) {
                watched.note_beat(*number, now, &self.config);
            }
        }
    }

    /// Returns since when a member has had no link, or `None` if it had one at the last check.
    pub(super) fn unlinked_since(&self, node: &NodeId) -> Option<Duration> {
        let (member, _) = self.membership.member(node)?;
        let since = self.membership.since(node)?;
        match self.reach.watched.get(&member.origin()) {
            Some(watched) if watched.is_linked => None,
            Some(watched) => Some(since.max(watched.since)),
            None => Some(since),
        }
    }

    /// Finds the broken links, publishes them, and computes which nodes are excluded.
    pub(super) fn look_at_links(&mut self) {
        if self.phase != Phase::Running {
            return;
        }
        let now = self.now;
        let mut before = std::mem::take(&mut self.reach.watched);
        for (member, _) in self.membership.members().filter(|(_, state)| *state == MemberState::Up) {
            let kept = self.links.get(&member.node).filter(|kept| kept.link.peer() == member);
            let mut watched = before.remove(&member.origin()).unwrap_or_else(|| Watched::new(now));
            watched.look(kept.map(|kept| kept.link.last_heard()), now, &self.config);
            self.reach.watched.insert(member.origin(), watched);
        }
        let broken = self.reach.watched.iter().filter(|(_, watched)| watched.is_broken);
        let broken: BTreeSet<Origin> = broken.map(|(origin, _)| *origin).take(MAX_BROKEN_LINKS).collect();
        if broken != self.reach.said {
            self.outputs.push_back(Output::SayBroken(broken.clone()));
            self.reach.said = broken;
        }
        self.leave_out();
    }

    /// Forces the broken links to be published again, for a new gossip instance.
    pub(super) fn say_links_again(&mut self) {
        self.reach.said.clear();
    }

    fn leave_out(&mut self) {
        let mine = (&self.me, Some(&self.reach.said));
        let reports: Option<Vec<_>> = std::iter::once(mine)
            .chain(self.membership.broken_links())
            .map(|(member, broken)| Some((member, broken?)))
            .collect();
        let left_out = reports.map(|reports| left_out(&reports)).unwrap_or_default();
        let origins: BTreeSet<Origin> = left_out.iter().map(|(member, _)| member.origin()).collect();
        let (candidates, rounds) = &mut self.reach.candidates;
        *rounds = if *candidates == origins { rounds.saturating_add(1) } else { 1 };
        candidates.clone_from(&origins);
        if origins != self.reach.left_out && *rounds >= SETTLED_ROUNDS {
            for (member, links) in left_out.iter().filter(|(member, _)| !self.reach.left_out.contains(&member.origin()))
            {
                self.told.left_out(member, *links);
            }
            self.reach.left_out.clone_from(&origins);
            self.tell(ClusterEvent::LeftOut(origins));
        }
    }
}

/// Computes the excluded nodes, each with its number of broken links, from every live node's report. While a broken
/// link remains, the node with the most is excluded; in a tie, the one that started last. Excluding every reported node
/// would exclude them all, because a host with blocked TCP reports all the others.
fn left_out(reports: &[(&Member, &BTreeSet<Origin>)]) -> Vec<(Member, usize)> {
    if reports.iter().all(|(_, broken)| broken.is_empty()) {
        return Vec::new();
    }
    let members: BTreeMap<Origin, &Member> = reports.iter().map(|(member, _)| (member.origin(), *member)).collect();
    let mut links: BTreeMap<Origin, BTreeSet<Origin>> = BTreeMap::new();
    for (member, broken) in reports {
        for other in broken.iter().filter(|other| members.contains_key(other)) {
            links.entry(member.origin()).or_default().insert(*other);
            links.entry(*other).or_default().insert(member.origin());
        }
    }
    let mut left_out = Vec::new();
    while let Some((worst, broken)) = links
        .iter()
        .filter(|(_, broken)| !broken.is_empty())
        .max_by_key(|(origin, broken)| {
            (broken.len(), members.get(origin).map(|member| (member.incarnation, &member.node)))
        })
        .map(|(worst, broken)| (*worst, broken.clone()))
    {
        left_out.extend(members.get(&worst).map(|member| ((*member).clone(), broken.len())));
        links.remove(&worst);
        for other in broken {
            if let Some(links) = links.get_mut(&other) {
                links.remove(&worst);
            }
        }
    }
    left_out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Incarnation, NodeId};

    /// Returns the excluded nodes, given the reports of nodes `n0`, `n1`, .. that started in this order.
    fn out(reports: &[&[usize]]) -> Vec<usize> {
        let members: Vec<Member> = (0..reports.len())
            .map(|n| Member {
                node: NodeId::new(format!("n{n}")).unwrap(),
                incarnation: Incarnation(n as u64),
                addr: ([10, 0, 0, 1], 1).into(),
            })
            .collect();
        let broken: Vec<BTreeSet<Origin>> =
            reports.iter().map(|broken| broken.iter().map(|n| members[*n].origin()).collect()).collect();
        let reports: Vec<_> = members.iter().zip(&broken).collect();
        left_out(&reports).iter().map(|(member, _)| member.incarnation.0 as usize).collect()
    }

    #[test]
    fn the_host_with_blocked_tcp_is_excluded_and_not_the_nodes_it_reports() {
        assert_eq!(out(&[&[], &[], &[]]), []);
        assert_eq!(out(&[&[1, 2, 3], &[0], &[0], &[0]]), [0]);
        assert_eq!(out(&[&[1, 2, 3], &[], &[], &[]]), [0], "only the blocked host reports it");
        assert_eq!(out(&[&[], &[0], &[0], &[0]]), [0], "all other nodes report it");
    }

    #[test]
    fn the_younger_of_two_mutually_unreachable_nodes_is_excluded() {
        assert_eq!(out(&[&[1], &[0], &[]]), [1]);
        assert_eq!(out(&[&[], &[2], &[], &[4], &[]]), [4, 2], "two pairs");
    }

    #[test]
    fn a_link_counts_as_broken_and_as_repaired_only_after_a_delay() {
        let second = Duration::from_secs(1);
        let config = ClusterConfig::new(NodeId::new("a").unwrap(), ([10, 0, 0, 1], 1).into());
        let mut link = Watched::new(Duration::ZERO);
        let mut broken_at = |linked: &[bool]| -> Vec<bool> {
            let looks = linked.iter().zip(1_u32..);
            let mut look = |(is_linked, at): (&bool, u32)| {
                link.look(is_linked.then_some(second * at), second * at, &config);
                link.is_broken
            };
            looks.map(&mut look).collect()
        };
        let (on, off) = (true, false);
        assert_eq!(
            broken_at(&[off, off, off, off, off, off, on, on, on, on, off, off, off, off, on]),
            [off, off, off, off, off, on, on, on, on, off, off, off, off, on, on],
        );
    }

    #[test]
    fn a_link_lost_during_a_pause_gets_time_to_reconnect() {
        let config = ClusterConfig::new(NodeId::new("a").unwrap(), ([127, 0, 0, 1], 1).into());
        let mut link = Watched { heard: Some(Duration::ZERO), ..Watched::new(Duration::ZERO) };
        for (second, is_broken) in [(0, false), (6, false), (7, false), (8, false), (9, false), (10, true)] {
            link.note_beat(second, Duration::from_secs(second), &config);
            link.look(None, Duration::from_secs(second), &config);
            assert_eq!(link.is_broken, is_broken, "second {second}");
        }
    }

    #[test]
    fn the_link_to_a_node_without_gossip_heartbeats_does_not_count_as_broken() {
        let config = ClusterConfig::new(NodeId::new("a").unwrap(), ([127, 0, 0, 1], 1).into());
        for (last_beat, is_broken) in [(1, false), (5, true)] {
            let (heard, beat) = (Some(Duration::ZERO), Some((1, Duration::from_secs(last_beat))));
            let mut link = Watched { heard, beat, ..Watched::new(Duration::ZERO) };
            link.look(None, Duration::from_secs(6), &config);
            assert_eq!(link.is_broken, is_broken);
        }
    }
}

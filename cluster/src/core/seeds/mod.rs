//! Joining a cluster. Seeds are probed at startup, and every few seconds after that.
//!
//! A probe is a handshake without a link. It distinguishes a wrong seed from a dead one before any
//! gossip is exchanged, and checks that this node's name and incarnation are available. Host names
//! are resolved again for each round, and only addresses that answered as nodes of this cluster are
//! passed to gossip. Probing never stops, because a name or a load balancer that has led to this
//! node's group may also lead to another. Two halves of a cluster therefore find each other,
//! and [`identity`](super::identity) decides whether they merge.
//!
//! A seed may expand to several addresses, through DNS or a port range. Processes bind and release
//! the ports of a range over time, so unused ports are normal and are probed indefinitely.
//!
//! - `startup`: whether the node may start, and under which incarnation
//! - `machines`: which machines the seeds name, and which of them are present
//! - `streak`: when the answers of a load balancer are conclusive
//! - `diagnostics`: what is logged and reported about unreachable seeds

mod diagnostics;
mod machines;
mod startup;
mod streak;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use self::machines::Resolution;
use super::dialing::{DialPurpose, DialResult};
use super::seed_addrs::{SeedAddrs, Selection};
use super::{Core, Output, Phase, Timer};
use crate::event::ClusterEvent;
use crate::link::handshake::Refusal;
use crate::primitives::addr::canonical;
use crate::primitives::backoff::Backoff;
use crate::primitives::id::{NodeId, Origin};
use crate::primitives::limits::MAX_ADDRS_PER_SEED;
use crate::primitives::member::{Member, MemberState};
use crate::primitives::ports;
use crate::primitives::probe::Probe;
use crate::primitives::timing::{DISCOVERY_ROUNDS, MAX_PROBE_DELAY, MIN_PROBE_DELAY};

/// The longest delay between probe rounds during startup.
const START_PROBE_MAX: Duration = Duration::from_secs(1);

/// The fewest gossip rounds between two early rounds of probes. Several fit into
/// [`DISCOVERY_ROUNDS`].
const EARLY_PROBE_ROUNDS: u32 = 3;

/// How often a new node probes a load balancer in a gossip round, until it has met a ready node.
const BALANCER_PROBES_PER_ROUND: u32 = 3;

/// The configured seeds and their probe results.
#[derive(Debug)]
pub(super) struct Seeds {
    all: Vec<Seed>,
    /// How many seeds have no outcome yet in this round.
    pending: usize,
    backoff: Backoff,
    /// Whether any seed has ever accepted this node. If so, unreachable seeds are not the reason
    /// why it is alone.
    was_reached: bool,
    /// The last count of connections and datagrams from nodes with different keys, settings or
    /// versions.
    mismatches: u64,
    /// Whether the `Alone` event may still be emitted.
    may_be_alone: bool,
    /// Whether a seed has asked this node to retry in this round.
    must_retry: bool,
    /// No early round of probes starts before this time.
    next_early_probe: Duration,
    /// Since when every round has found all seeds dead.
    all_dead_since: Option<Duration>,
}

#[derive(Debug)]
struct Seed {
    name: String,
    /// The seed as `host:port`, with the first port of a range.
    host_port: String,
    /// How many more ports the range has.
    spare_ports: u16,
    addrs: SeedAddrs,
    resolution: Resolution,
    outcome: Option<ProbeOutcome>,
    /// The outcomes of its addresses in this round. `pending_addrs` counts those still pending.
    addr_outcomes: Vec<(SocketAddr, ProbeOutcome)>,
    pending_addrs: usize,
    /// The address that led to this node in the last round, if one did.
    own_addr: Option<SocketAddr>,
    /// The nodes that last accepted this node there.
    last_members: Vec<Member>,
    /// Since when the seed has been unreachable.
    unreachable_since: Option<Duration>,
    /// Whether every probe so far has found its port closed, or found this node there.
    is_unstarted: bool,
    /// Whether this node is the first seed, and has logged that it is waiting for this one.
    is_awaited: bool,
    is_reported_missing: bool,
}

/// The outcome of probing one seed, across all its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ProbeOutcome {
    Accepted(Vec<Member>),
    Refused(Refusal),
    /// A node of another cluster with the same name and keys.
    Unrelated(Member),
    Unreachable(String),
    OwnAddress,
    /// Another process with this node's name, to which this node does not yield.
    DuplicateName,
}

impl ProbeOutcome {
    /// The other node that has answered at an address.
    fn node(&self) -> Option<&Member> {
        match self {
            Self::Accepted(members) => members.first(),
            Self::Unrelated(member) => Some(member),
            Self::Refused(_) | Self::Unreachable(_) | Self::OwnAddress | Self::DuplicateName => {
                None
            }
        }
    }

    /// Why this node cannot join there.
    fn failure(&self) -> Option<String> {
        match self {
            Self::Accepted(_) => None,
            Self::Refused(refusal) => Some(refusal.to_string()),
            Self::Unrelated(member) => Some(format!(
                "{} is there, which belongs to another cluster with the same name and keys",
                member.node
            )),
            Self::Unreachable(why) => Some(why.clone()),
            Self::OwnAddress => Some("it is this node itself".to_owned()),
            Self::DuplicateName => Some("the process there has this node's name".to_owned()),
        }
    }
}

impl Seeds {
    pub(super) fn new(names: &[String]) -> Self {
        Self {
            all: names.iter().map(|name| Seed::new(name)).collect(),
            pending: 0,
            backoff: Backoff::new(MIN_PROBE_DELAY, START_PROBE_MAX),
            was_reached: false,
            mismatches: 0,
            may_be_alone: false,
            must_retry: false,
            next_early_probe: Duration::ZERO,
            all_dead_since: None,
        }
    }

    pub(super) fn name(&self, seed: usize) -> &str {
        &self.all[seed].name
    }

    pub(super) fn accepted_count(&self) -> usize {
        self.all
            .iter()
            .filter(|seed| matches!(seed.outcome, Some(ProbeOutcome::Accepted(_))))
            .count()
    }

    /// How many seeds are not this node itself.
    fn other_count(&self) -> usize {
        self.others().count()
    }

    /// The seeds that are not this node itself.
    fn others(&self) -> impl Iterator<Item = &Seed> {
        self.all
            .iter()
            .filter(|seed| seed.outcome != Some(ProbeOutcome::OwnAddress))
    }

    fn refusals(&self) -> impl Iterator<Item = (&str, &Refusal)> {
        self.all.iter().filter_map(|seed| match &seed.outcome {
            Some(ProbeOutcome::Refused(refusal)) => Some((seed.name.as_str(), refusal)),
            Some(
                ProbeOutcome::Accepted(_)
                | ProbeOutcome::Unrelated(_)
                | ProbeOutcome::Unreachable(_)
                | ProbeOutcome::OwnAddress
                | ProbeOutcome::DuplicateName,
            )
            | None => None,
        })
    }
}

impl Core {
    /// The addresses at which seeds last accepted this node. A seed with the name of another live
    /// member is omitted, because gossiping with it would stop the older of the two.
    pub(super) fn seed_addrs(&self) -> Vec<SocketAddr> {
        let seeds = self.seeds.all.iter().flat_map(|seed| &seed.last_members);
        seeds
            .filter(|seed| self.live_duplicate(seed).is_none())
            .filter(|seed| !self.identity.is_unrelated_at(seed.addr))
            .map(|seed| seed.addr)
            .collect()
    }

    /// Whether only other nodes can find this one: it has no members, and either it has no seeds,
    /// or they have had time to start and none has answered.
    pub(super) fn has_no_way_to_join(&self) -> bool {
        let seeds = &self.seeds;
        let are_seeds_dead = seeds.other_count() > 0
            && !seeds.was_reached
            && self.since_start() >= self.config.join_timeout / 2;
        self.members().next().is_none() && (seeds.all.is_empty() || are_seeds_dead)
    }

    /// Handles a node's refusal of this node's gossip, because it knows none of the incarnations.
    pub fn handle_gossip_refused(&mut self, now: Duration) {
        self.now = self.now.max(now);
        self.probe_early();
    }

    /// Probes the seeds to which there is no link, without waiting for the next round. One of them
    /// may have restarted, and must be introduced to this node before it starts a cluster of its
    /// own.
    pub(super) fn probe_early(&mut self) {
        if self.phase != Phase::Running
            || self.seeds.all.is_empty()
            || self.seeds.pending > 0
            || self.now < self.seeds.next_early_probe
        {
            return;
        }
        self.seeds.next_early_probe = self.now + self.config.gossip_interval * EARLY_PROBE_ROUNDS;
        self.timers.retain(|(_, timer)| *timer != Timer::Probe);
        self.probe_seeds();
    }

    /// Starts a round of probes. Every name is resolved again, because it may have new addresses.
    pub(super) fn probe_seeds(&mut self) {
        self.seeds.pending = self.seeds.all.len();
        if self.seeds.all.is_empty() {
            self.finish_probe_round();
        }
        for seed in 0..self.seeds.all.len() {
            let host_port = &self.seeds.all[seed].host_port;
            match host_port.parse() {
                Ok(addr) => self.handle_resolved(self.now, seed, Ok(vec![addr])),
                Err(_) => self.outputs.push_back(Output::Resolve {
                    seed,
                    name: host_port.clone(),
                }),
            }
        }
    }

    /// Whether fewer than `cluster_size` nodes are Up.
    fn is_below_expected_size(&self) -> bool {
        1 + self
            .members()
            .filter(|(member, state)| *state == MemberState::Up && !member.node.is_tool())
            .count()
            < self.config.cluster_size
    }

    /// Detects an existing cluster with different keys or settings. Its nodes keep probing their
    /// seeds, so this node learns of it if it is one of them.
    pub(super) fn detect_mismatched_nodes(&mut self) {
        let undecryptable = self
            .config
            .keyring
            .as_ref()
            .map_or(0, |keyring| keyring.refused_datagrams());
        let refused = &self.stats.refused;
        let mismatches =
            undecryptable + refused.no_key + refused.other_setting + refused.incompatible_version;
        if std::mem::replace(&mut self.seeds.mismatches, mismatches) < mismatches
            && self.is_below_expected_size()
        {
            self.emit(ClusterEvent::Refused);
        }
    }

    /// Handles the result of resolving a seed's name.
    pub fn handle_resolved(
        &mut self,
        now: Duration,
        seed: usize,
        addrs: Result<Vec<SocketAddr>, String>,
    ) {
        self.now = self.now.max(now);
        let addrs = match addrs.and_then(|addrs| self.filter_reachable(addrs)) {
            Ok(addrs) => addrs,
            Err(why) => {
                let entry = &mut self.seeds.all[seed];
                (entry.is_unstarted, entry.own_addr) = (false, None);
                entry.resolution.record_error(why.clone());
                self.record_seed_outcome(seed, ProbeOutcome::Unreachable(why));
                return;
            }
        };
        let joining = (!self.is_ready()).then_some(self.me.addr);
        let entry = &mut self.seeds.all[seed];
        let spare = entry.spare_ports;
        let addrs = addrs.into_iter().flat_map(|addr| ports::addrs(addr, spare));
        let addrs: Vec<_> = addrs.collect();
        entry.resolution.record_addrs(&addrs, joining);
        let (own, others): (Vec<_>, Vec<_>) =
            addrs.into_iter().partition(|addr| *addr == self.me.addr);
        let peers = self.links.values().map(|active| active.link.peer());
        let peers: BTreeMap<_, _> = peers.map(|peer| (peer.addr, peer)).collect();
        let limit = MAX_ADDRS_PER_SEED * (1 + usize::from(spare));
        let Selection { to_probe, linked } =
            entry.addrs.select(others, &peers, limit, &mut self.rng);
        entry.addr_outcomes.clear();
        entry.pending_addrs = own.len() + linked.len() + to_probe.len();
        for addr in own {
            self.record_addr_outcome(seed, addr, ProbeOutcome::OwnAddress);
        }
        for (addr, member) in linked {
            self.record_addr_outcome(seed, addr, ProbeOutcome::Accepted(vec![member]));
        }
        for addr in to_probe {
            self.start_dial(addr, DialPurpose::Probe(seed), None, None);
        }
    }

    /// Filters a seed's addresses to those that this node can reach.
    fn filter_reachable(&self, mut addrs: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, String> {
        let listen = self.config.listen;
        for addr in &mut addrs {
            *addr = canonical(*addr);
        }
        if listen.is_ipv4() && !addrs.is_empty() && !addrs.iter().any(SocketAddr::is_ipv4) {
            return Err(format!(
                "it has only IPv6 addresses, and this node listens on IPv4 ({listen})"
            ));
        }
        // An IPv4 socket cannot send datagrams to IPv6 addresses. If the name is this node's own,
        // those addresses also belong to this node.
        addrs.retain(|addr| addr.is_ipv4() || !listen.is_ipv4());
        if addrs.is_empty() {
            Err("the name resolves to no address".to_owned())
        } else {
            Ok(addrs)
        }
    }

    /// Handles the result of probing one of a seed's addresses.
    pub(super) fn handle_probe_result(
        &mut self,
        seed: usize,
        addr: SocketAddr,
        result: DialResult,
    ) {
        self.seeds.all[seed].is_unstarted &= matches!(
            result,
            DialResult::PortClosed(_) | DialResult::Refused(Refusal::Yourself)
        );
        let outcome = match result {
            DialResult::Accepted { member, .. } => {
                let addrs = &mut self.seeds.all[seed].addrs;
                addrs.record_answer(addr, member.clone());
                // The member may crash or leave before this round ends.
                self.admit_seed(member.clone());
                ProbeOutcome::Accepted(vec![member])
            }
            DialResult::Unrelated { member, .. } => ProbeOutcome::Unrelated(member),
            DialResult::Refused(Refusal::Yourself) => ProbeOutcome::OwnAddress,
            DialResult::Refused(refusal) => ProbeOutcome::Refused(refusal),
            DialResult::PortClosed(why) | DialResult::Unreachable(why) => {
                ProbeOutcome::Unreachable(why)
            }
        };
        self.seeds.must_retry |= outcome == ProbeOutcome::Refused(Refusal::Unready);
        let is_own_cluster = |refusal: &Refusal| {
            is_permanent(refusal) && !matches!(refusal, Refusal::OtherCluster { .. })
        };
        if self.is_below_expected_size()
            && matches!(&outcome, ProbeOutcome::Refused(refusal) if is_own_cluster(refusal))
        {
            self.emit(ClusterEvent::Refused);
        }
        self.record_addr_outcome(seed, addr, outcome);
    }

    /// Handles a probe that found a process with this node's name.
    pub(super) fn handle_duplicate_name(&mut self, seed: usize, addr: SocketAddr) {
        self.seeds.all[seed].is_unstarted = false;
        self.record_addr_outcome(seed, addr, ProbeOutcome::DuplicateName);
    }

    fn record_addr_outcome(&mut self, index: usize, addr: SocketAddr, outcome: ProbeOutcome) {
        let seed = &mut self.seeds.all[index];
        seed.resolution.record_outcome(addr, outcome.clone());
        seed.addr_outcomes.push((addr, outcome));
        seed.pending_addrs -= 1;
        if seed.pending_addrs == 0 {
            let mut outcomes = seed.addr_outcomes.iter();
            let own = outcomes.find(|(_, it)| *it == ProbeOutcome::OwnAddress);
            seed.own_addr = own.map(|(addr, _)| *addr);
            let outcome =
                combine_outcomes(std::mem::take(&mut seed.addr_outcomes), seed.is_range());
            self.record_seed_outcome(index, outcome);
        }
    }

    fn record_seed_outcome(&mut self, seed: usize, outcome: ProbeOutcome) {
        self.seeds.was_reached |= matches!(outcome, ProbeOutcome::Accepted(_));
        self.seeds.all[seed].record_outcome(&self.me.node, outcome);
        self.seeds.pending -= 1;
        if self.seeds.pending == 0 {
            let is_worth_repeating = self.settle_identity();
            self.discard_unrelated_seeds();
            let is_joined = self.phase == Phase::Starting && self.seeds.accepted_count() > 0;
            if is_worth_repeating && !is_joined && self.phase != Phase::Leaving {
                return self.probe_seeds();
            }
            let now = self.since_start();
            self.seeds.log_unreachable(&self.me.node, now);
            let since = self.seeds.all_dead_since.unwrap_or(self.now);
            self.seeds.all_dead_since = self.seeds.all.iter().all(Seed::is_dead).then_some(since);
            self.finish_probe_round();
        }
    }

    /// Discards the acceptances of the clusters that this node has not chosen.
    fn discard_unrelated_seeds(&mut self) {
        let is_related = |member: &Member| !self.identity.is_unrelated(member);
        for seed in &mut self.seeds.all {
            seed.last_members.retain(is_related);
            if let Some(ProbeOutcome::Accepted(members)) = &mut seed.outcome
                && let Some(first) = members.first().cloned()
            {
                members.retain(is_related);
                if members.is_empty() {
                    seed.outcome = Some(ProbeOutcome::Unrelated(first));
                }
            }
        }
    }

    fn finish_probe_round(&mut self) {
        match self.phase {
            Phase::Starting => self.start_or_retry(),
            Phase::Running => self.continue_probing(),
            Phase::Leaving => {}
        }
    }

    /// Ends a round of probes, and schedules the next.
    fn continue_probing(&mut self) {
        self.resolve_name_conflicts();
        self.report_founding_obstacle();
        if self.seeds.may_be_alone
            && self.since_start() >= self.alone_timeout()
            && self.seeds.accepted_count() == 0
        {
            self.report_alone();
        }
        let (node, now, timeout) = (&self.me.node, self.since_start(), self.config.join_timeout);
        for seed in &mut self.seeds.all {
            seed.warn_if_unreachable(node, now, timeout);
        }
        self.schedule_probe();
    }

    fn schedule_probe(&mut self) {
        let wait = if self.seeds.accepted_count() > 0 {
            Backoff::new(MAX_PROBE_DELAY, MAX_PROBE_DELAY).next_delay(&mut self.rng)
        } else {
            let wait = self.seeds.backoff.next_delay(&mut self.rng);
            let left = self.alone_timeout().saturating_sub(self.since_start());
            if self.seeds.may_be_alone && !left.is_zero() {
                wait.min(left)
            } else {
                wait
            }
        };
        let limit = self.urgent_probe_delay().unwrap_or(wait);
        self.set_timer(wait.min(limit), Timer::Probe);
    }

    /// The delay of a round that must come before this node or a seed founds a cluster.
    fn urgent_probe_delay(&mut self) -> Option<Duration> {
        let must_retry = std::mem::take(&mut self.seeds.must_retry);
        let retry_delay = must_retry.then_some(self.config.gossip_interval * EARLY_PROBE_ROUNDS);
        self.balancer_probe_delay().or(retry_delay)
    }

    /// The delay of the next round, if a load balancer may have chosen only some of its targets.
    fn balancer_probe_delay(&self) -> Option<Duration> {
        if self.is_ready() || self.founding.has_met_ready_node() {
            return None;
        }
        let is_new = self.since_start() < self.config.join_timeout;
        (is_new && self.has_seed_alias() || self.has_promising_alias())
            .then_some(self.config.gossip_interval / BALANCER_PROBES_PER_ROUND)
    }

    /// Treats a seed's acceptance as a sign of life, unless the seed is already Up or its link shows
    /// whether it is alive. A seed that is Gone here is notified.
    pub(super) fn admit_seed(&mut self, member: Member) {
        if self.phase != Phase::Running || self.identity.is_unrelated(&member) {
            return;
        }
        if self.is_up(&member.node) || self.has_link_with(&member) {
            return;
        }
        let is_member = self.membership.handle_contact(self.now, &member);
        self.process_membership_events();
        self.outputs.push_back(Output::GossipWith(member.addr));
        if !is_member && !self.membership.is_suspended(&member) {
            self.send_gone_notice(member);
        }
    }

    /// Handles the seeds that know another process with this name. A node without peers yields,
    /// however young that process is. If both have peers, they must learn of each other so that the
    /// older one yields.
    fn resolve_name_conflicts(&mut self) {
        // Like a node that is still starting, it retries, because the other may have just crashed.
        if !self.is_ready()
            && self.members().next().is_none()
            && self.since_start() < self.config.join_timeout
        {
            return;
        }
        let refusals = self.seeds.refusals().map(|(_, refusal)| refusal.clone());
        for refusal in refusals.collect::<Vec<_>>() {
            let Refusal::NameInUse { addr, incarnation } = refusal else {
                continue;
            };
            if self.membership.members().next().is_none() {
                self.handle_superseded(Member {
                    node: self.me.node.clone(),
                    incarnation,
                    addr,
                });
            } else {
                // Naming its incarnation introduces this node there.
                let probe = Probe {
                    from: self.me.origin(),
                    to: Origin::of(&self.me.node, incarnation),
                    is_reply: false,
                };
                self.outputs.push_back(Output::SendProbe(addr, probe));
                self.outputs.push_back(Output::GossipWith(addr));
            }
        }
    }

    /// How long a node that has reached no seed waits before it is alone. A node that is its own
    /// only seed waits just long enough for any live nodes to find it.
    fn alone_timeout(&self) -> Duration {
        let found = self.config.gossip_interval * DISCOVERY_ROUNDS as u32;
        if self.seeds.other_count() == 0 {
            self.config.join_timeout.min(found)
        } else {
            self.config.join_timeout
        }
    }
}

impl Seed {
    fn new(name: &str) -> Self {
        let (host_port, spare_ports) = ports::split(name).unwrap_or((name, 0));
        Self {
            name: name.to_owned(),
            host_port: host_port.to_owned(),
            spare_ports,
            addrs: SeedAddrs::default(),
            resolution: Resolution::new(host_port, spare_ports),
            outcome: None,
            addr_outcomes: Vec::new(),
            pending_addrs: 0,
            own_addr: None,
            last_members: Vec::new(),
            unreachable_since: None,
            is_unstarted: true,
            is_awaited: false,
            is_reported_missing: false,
        }
    }

    fn is_range(&self) -> bool {
        self.spare_ports > 0
    }

    fn record_outcome(&mut self, node: &NodeId, outcome: ProbeOutcome) {
        self.log_recovery(node, &outcome);
        if let ProbeOutcome::Accepted(members) = &outcome {
            self.last_members.clone_from(members);
            self.is_unstarted = false;
        }
        self.outcome = Some(outcome);
    }
}

/// Whether a seed will refuse this node for as long as neither changes its settings.
fn is_permanent(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::OtherCluster { .. }
            | Refusal::OtherKey
            | Refusal::OtherSetting { .. }
            | Refusal::IncompatibleVersion { .. }
            | Refusal::ClusterFull
    )
}

/// Combines the outcomes of a seed's addresses. The precedence is accepted, refused, unreachable,
/// this node, because a name may resolve to several nodes of which this one started first. An
/// unreachable loopback address ranks below this node, because it cannot belong to another host.
///
/// If this node has one port of a range, the other ports may be unused or belong to another
/// cluster.
fn combine_outcomes(outcomes: Vec<(SocketAddr, ProbeOutcome)>, is_range: bool) -> ProbeOutcome {
    let mut accepted = Vec::new();
    let mut rest = Vec::new();
    for (addr, outcome) in outcomes {
        match outcome {
            ProbeOutcome::Accepted(members) => accepted.extend(members),
            other => rest.push((addr, other)),
        }
    }
    if !accepted.is_empty() {
        return ProbeOutcome::Accepted(accepted);
    }
    let rank = |(addr, outcome): &(SocketAddr, ProbeOutcome)| match outcome {
        ProbeOutcome::Accepted(_) => 0,
        ProbeOutcome::Refused(Refusal::OtherCluster { .. }) | ProbeOutcome::Unrelated(_)
            if is_range =>
        {
            4
        }
        ProbeOutcome::Unreachable(_) if is_range => 5,
        ProbeOutcome::Refused(_) | ProbeOutcome::Unrelated(_) => 1,
        ProbeOutcome::Unreachable(_) if !addr.ip().is_loopback() => 2,
        ProbeOutcome::OwnAddress => 3,
        ProbeOutcome::Unreachable(_) | ProbeOutcome::DuplicateName => 4,
    };
    let best = rest
        .into_iter()
        .min_by_key(rank)
        .map(|(_, outcome)| outcome);
    best.unwrap_or_else(|| ProbeOutcome::Unreachable("the name resolves to no address".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::config::ClusterConfig;
    use crate::core::fixtures::{accepted_by, no_answer, peer, probe_for, seeded_core};
    use crate::link::handshake::PROTOCOL_MAX;
    use crate::primitives::clock::WallMs;
    use crate::primitives::id::Incarnation;

    #[test]
    fn a_linked_seed_that_crashes_during_a_round_stays_down() {
        let (seed, now) = (peer(0), Duration::ZERO);
        let mut core = seeded_core(&["127.0.0.1:2", "10.0.0.1:7946"]);
        probe_for(&mut core, now, &[], |_| accepted_by(peer(0)));
        core.handle_accepted(now, &core.me.clone(), &seed, PROTOCOL_MAX);
        core.probe_seeds();
        let slow_probe = core.last_dial;
        core.drop_link(&seed.node, "it has crashed");
        core.membership.handle_crash(now, &seed);
        core.handle_dial_result(now, slow_probe, no_answer());
        assert_eq!(core.seeds.pending, 0);
        assert!(!core.is_up(&seed.node));
    }

    #[test]
    fn a_paused_seed_stays_down_while_its_link_has_not_timed_out() {
        let name = |name| NodeId::new(name).unwrap();
        let seed = Member {
            node: name("b"),
            incarnation: Incarnation(1),
            addr: ([127, 0, 0, 1], 2).into(),
        };
        let mut config = ClusterConfig::new(name("a"), ([127, 0, 0, 1], 1).into());
        config.seeds = vec![seed.addr.to_string()];
        config.cluster_size = 2;
        let mut core = Core::new(Rc::new(config), Duration::ZERO, WallMs(0), 1);
        core.start();
        core.handle_dial_result(Duration::ZERO, core.last_dial, accepted_by(seed.clone()));
        core.handle_gossip_started();
        assert!(
            core.handle_accepted(Duration::ZERO, &core.me.clone(), &seed, PROTOCOL_MAX)
                .is_some()
        );
        for ms in (200..=3_400).step_by(200) {
            core.handle_round(Duration::from_millis(ms), WallMs(ms));
        }
        assert!(!core.is_up(&seed.node));
        core.probe_seeds();
        assert!(!core.is_up(&seed.node));
    }
}

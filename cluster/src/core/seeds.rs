//! Joining a cluster. Seeds are probed at startup, and for as long as any of them is not a member.
//!
//! A probe is a handshake without a link. It distinguishes a wrong seed from a dead one before any gossip is exchanged,
//! and checks that this node's name and incarnation are available. Names are resolved again for each probe, and only
//! addresses that answered as nodes of this cluster are passed to gossip. Probing never stops while a seed is missing,
//! so two groups that started separately merge as soon as one reaches a seed of the other. Each problem is logged once,
//! and again when it is resolved. An unresponsive seed causes no warning before `join_timeout`, because nodes that
//! start together do not answer at first.
//!
//! A seed may expand to several addresses, through DNS or a port range. Processes bind and release the ports of a range
//! over time, so unused ports are normal and are probed indefinitely.

use std::net::SocketAddr;
use std::time::Duration;

use tracing::{info, warn};

use super::dialing::{Purpose, Reached};
use super::{Core, Output, Phase, Timer};
use crate::backoff::Backoff;
use crate::error::StartError;
use crate::event::ClusterEvent;
use crate::id::{Incarnation, NodeId};
use crate::limits::MAX_ADDRS_PER_SEED;
use crate::link::handshake::Refusal;
use crate::member::{Member, MemberState};
use crate::pace::{FOUND_ROUNDS, PROBE_MAX, PROBE_MIN};
use crate::ports;

/// The longest delay between probe rounds during startup.
const START_PROBE_MAX: Duration = Duration::from_secs(1);

/// The configured seeds and their probe results.
#[derive(Debug)]
pub(super) struct Seeds {
    all: Vec<Seed>,
    /// The seeds that are probed in this round.
    asked: Vec<usize>,
    /// How many of them have no outcome yet.
    open: usize,
    backoff: Backoff,
    /// Whether any seed has ever accepted this node. If so, unreachable seeds are not the reason why it is alone.
    was_reached: bool,
    /// The last count of connections and datagrams from nodes with different keys, settings or versions.
    strangers: u64,
    /// Whether the `Alone` event may still be emitted.
    may_be_alone: bool,
}

#[derive(Debug)]
struct Seed {
    name: String,
    /// The seed as `host:port`, with the first port of a range.
    host_port: String,
    /// How many more ports the range has.
    spare_ports: u16,
    outcome: Option<Outcome>,
    /// The outcomes of its addresses in this round. `silent` counts those still pending.
    said: Vec<(SocketAddr, Outcome)>,
    silent: usize,
    /// The nodes that last accepted this node there.
    last_members: Vec<Member>,
    /// Since when the seed has been unreachable.
    silent_since: Option<Duration>,
    is_reported_missing: bool,
}

/// The outcome of probing one seed, across all its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    Accepted(Vec<Member>),
    Refused(Refusal),
    Unreachable(String),
    Yourself,
    /// Another process with this node's name, to which this node does not yield.
    Namesake,
}

/// The startup decision after a round of probes.
enum Verdict {
    GoOn,
    Renumber(Incarnation),
    /// The node must not start, unless the outcome changes before `join_timeout`.
    Unless(StartError),
    Fail(StartError),
}

impl Seeds {
    pub(super) fn new(names: &[String]) -> Self {
        Self {
            all: names.iter().map(|name| Seed::new(name)).collect(),
            asked: Vec::new(),
            open: 0,
            backoff: Backoff::new(PROBE_MIN, START_PROBE_MAX),
            was_reached: false,
            strangers: 0,
            may_be_alone: false,
        }
    }

    pub(super) fn name(&self, seed: usize) -> &str {
        &self.all[seed].name
    }

    fn accepted(&self) -> usize {
        self.all.iter().filter(|seed| matches!(seed.outcome, Some(Outcome::Accepted(_)))).count()
    }

    /// How many seeds are not this node itself.
    fn wanted(&self) -> usize {
        self.all.iter().filter(|seed| seed.outcome != Some(Outcome::Yourself)).count()
    }

    fn refusals(&self) -> impl Iterator<Item = (&str, &Refusal)> {
        self.all.iter().filter_map(|seed| match &seed.outcome {
            Some(Outcome::Refused(refusal)) => Some((seed.name.as_str(), refusal)),
            Some(Outcome::Accepted(_) | Outcome::Unreachable(_) | Outcome::Yourself | Outcome::Namesake) | None => None,
        })
    }

    /// Each seed that was not reached, and why.
    fn tried(&self) -> Vec<(String, String)> {
        let why = |seed: &Seed| match seed.outcome.as_ref()? {
            Outcome::Unreachable(why) => Some(why.clone()),
            Outcome::Refused(refusal) => Some(refusal.to_string()),
            Outcome::Yourself if seed.is_range() => None,
            Outcome::Yourself => Some("it is this node itself".to_owned()),
            Outcome::Namesake => Some("the process there has this node's name".to_owned()),
            Outcome::Accepted(_) => None,
        };
        self.all.iter().filter_map(|seed| Some((seed.name.clone(), why(seed)?))).collect()
    }
}

impl Core {
    /// Starts joining: probes the seeds to find out whether this node may start, and under which incarnation.
    /// [`Output::Started`] follows.
    pub fn start(&mut self) {
        self.probe_missing();
    }

    /// The addresses at which seeds last accepted this node. A seed with the name of another live member is omitted,
    /// because gossiping with it would stop the older of the two.
    pub(super) fn seed_addrs(&self) -> Vec<SocketAddr> {
        let seeds = self.seeds.all.iter().flat_map(|seed| &seed.last_members);
        seeds.filter(|seed| self.live_namesake(seed).is_none()).map(|seed| seed.addr).collect()
    }

    /// Probes the seeds that are not members.
    pub(super) fn probe_missing(&mut self) {
        let is_missing = |seed: &Seed| match &seed.outcome {
            Some(Outcome::Accepted(members)) => {
                seed.is_range() || self.lacks_nodes() || !members.iter().all(|member| self.is_up(&member.node))
            }
            Some(Outcome::Refused(_) | Outcome::Unreachable(_) | Outcome::Yourself | Outcome::Namesake) | None => true,
        };
        let missing = self.seeds.all.iter().enumerate().filter(|(_, seed)| is_missing(seed));
        let missing: Vec<usize> = missing.map(|(index, _)| index).collect();
        self.seeds.open = missing.len();
        self.seeds.asked.clone_from(&missing);
        if missing.is_empty() {
            self.round_over();
        }
        for seed in missing {
            let host_port = &self.seeds.all[seed].host_port;
            match host_port.parse() {
                Ok(addr) => self.handle_resolved(self.now, seed, Ok(vec![addr])),
                Err(_) => self.outputs.push_back(Output::Resolve { seed, name: host_port.clone() }),
            }
        }
    }

    /// Whether fewer than `fleet_size` nodes are Up. A seed's name may resolve to more nodes by now.
    fn lacks_nodes(&self) -> bool {
        1 + self.members().filter(|(_, state)| *state == MemberState::Up).count() < self.config.fleet_size
    }

    /// Detects an existing cluster with different keys or settings. Its nodes keep probing their seeds, so this node
    /// learns of it if it is one of them.
    pub(super) fn notice_strangers(&mut self) {
        let unsealed = self.config.keyring.as_ref().map_or(0, |keyring| keyring.refused_datagrams());
        let refused = &self.stats.refused;
        let strangers = unsealed + refused.no_key + refused.other_setting + refused.incompatible_version;
        if std::mem::replace(&mut self.seeds.strangers, strangers) < strangers && self.lacks_nodes() {
            self.tell(ClusterEvent::Refused);
        }
    }

    /// Handles the result of resolving a seed's name.
    pub fn handle_resolved(&mut self, now: Duration, seed: usize, addrs: Result<Vec<SocketAddr>, String>) {
        self.now = self.now.max(now);
        let addrs = match addrs.and_then(|addrs| self.reachable(addrs)) {
            Ok(addrs) => addrs,
            Err(why) => {
                self.seed_answered(seed, Outcome::Unreachable(why));
                return;
            }
        };
        let spare = self.seeds.all[seed].spare_ports;
        let addrs: Vec<SocketAddr> = addrs.into_iter().flat_map(|addr| ports::each(addr, spare)).collect();
        self.seeds.all[seed].said.clear();
        self.seeds.all[seed].silent = addrs.len();
        for addr in addrs {
            let linked = self.links.values().map(|kept| kept.link.peer()).find(|peer| peer.addr == addr).cloned();
            if addr == self.me.addr {
                self.address_said(seed, addr, Outcome::Yourself);
            } else if let Some(peer) = linked.filter(|_| spare > 0 || self.lacks_nodes()) {
                // Skip the linked address: this seed is probed repeatedly only for its other addresses.
                self.address_said(seed, addr, Outcome::Accepted(vec![peer]));
            } else {
                self.call(addr, Purpose::Probe(seed), None, None);
            }
        }
    }

    /// Filters a seed's addresses to those that this node can reach.
    fn reachable(&self, mut addrs: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, String> {
        let listen = self.config.listen;
        if listen.is_ipv4() && !addrs.is_empty() && !addrs.iter().any(SocketAddr::is_ipv4) {
            return Err(format!("it has only IPv6 addresses, and this node listens on IPv4 ({listen})"));
        }
        // An IPv4 socket cannot send datagrams to IPv6 addresses. If the name is this node's own, those addresses also
        // belong to this node.
        addrs.retain(|addr| addr.is_ipv4() || !listen.is_ipv4());
        addrs.truncate(MAX_ADDRS_PER_SEED);
        if addrs.is_empty() { Err("the name resolves to no address".to_owned()) } else { Ok(addrs) }
    }

    /// Handles the result of probing one of a seed's addresses.
    pub(super) fn probed(&mut self, seed: usize, addr: SocketAddr, reached: Reached) {
        let outcome = match reached {
            Reached::Accepted(member, _) => Outcome::Accepted(vec![member]),
            Reached::Refused(Refusal::Yourself) => Outcome::Yourself,
            Reached::Refused(refusal) => Outcome::Refused(refusal),
            Reached::Nobody(why) => Outcome::Unreachable(why),
        };
        let is_of_fleet = |refusal: &Refusal| is_final(refusal) && !matches!(refusal, Refusal::OtherCluster { .. });
        if self.lacks_nodes() && matches!(&outcome, Outcome::Refused(refusal) if is_of_fleet(refusal)) {
            self.tell(ClusterEvent::Refused);
        }
        self.address_said(seed, addr, outcome);
    }

    /// Handles a probe that found a process with this node's name.
    pub(super) fn probed_namesake(&mut self, seed: usize, addr: SocketAddr) {
        self.address_said(seed, addr, Outcome::Namesake);
    }

    fn address_said(&mut self, index: usize, addr: SocketAddr, outcome: Outcome) {
        let seed = &mut self.seeds.all[index];
        seed.said.push((addr, outcome));
        seed.silent -= 1;
        if seed.silent == 0 {
            let outcome = best(std::mem::take(&mut seed.said), seed.is_range());
            self.seed_answered(index, outcome);
        }
    }

    fn seed_answered(&mut self, seed: usize, outcome: Outcome) {
        let now = self.since_start();
        self.seeds.was_reached |= matches!(outcome, Outcome::Accepted(_));
        self.seeds.all[seed].note(&self.me.node, now, outcome);
        self.seeds.open -= 1;
        if self.seeds.open == 0 {
            self.round_over();
        }
    }

    fn round_over(&mut self) {
        match self.phase {
            Phase::Starting => self.start_or_ask_again(),
            Phase::Running => self.keep_asking(),
            Phase::Leaving => {}
        }
    }

    // ---- startup

    /// Starts the node after the first round, unless its name is in use, every seed refuses it, or `require_join` is
    /// set and no seed has accepted it.
    fn start_or_ask_again(&mut self) {
        let is_over = self.since_start() >= self.config.join_timeout;
        let must_wait = self.config.require_join && self.seeds.accepted() == 0;
        let failure = match self.verdict() {
            Verdict::Renumber(above) => {
                self.renumber(above);
                return;
            }
            Verdict::GoOn if !must_wait => {
                self.outputs.push_back(Output::Gossip);
                return;
            }
            Verdict::GoOn if is_over => Some(StartError::NobodyReached { tried: self.seeds.tried() }),
            Verdict::Unless(error) if is_over => Some(error),
            Verdict::Fail(error) => Some(error),
            Verdict::GoOn | Verdict::Unless(_) => None,
        };
        if let Some(error) = failure {
            self.outputs.push_back(Output::Started(Err(error)));
        } else {
            let wait = self.seeds.backoff.next_wait(&mut self.rng);
            self.call_after(wait, Timer::Probe);
        }
    }

    /// Replaces a stale incarnation before any node other than the seeds has seen it.
    fn renumber(&mut self, above: Incarnation) {
        self.wanted_above = None;
        let old = self.me.incarnation;
        self.take_incarnation_above(above);
        info!(node = %self.me.node, "a seed knows incarnation {above} of this node, so this node starts as {} instead of {old}", self.me.incarnation);
        for seed in &mut self.seeds.all {
            // A refusal under an old incarnation says nothing about the new one.
            seed.outcome = None;
        }
        self.probe_missing();
    }

    fn verdict(&self) -> Verdict {
        for (seed, refusal) in self.seeds.refusals() {
            if let Refusal::NameInUse { addr, incarnation } = refusal {
                return Verdict::Unless(StartError::NameInUse {
                    node: self.me.node.to_string(),
                    seed: seed.to_owned(),
                    addr: *addr,
                    incarnation: *incarnation,
                });
            }
        }
        let known = self.seeds.refusals().filter_map(|(_, refusal)| match refusal {
            Refusal::StaleIncarnation { known } => Some(*known),
            Refusal::Gone => Some(self.me.incarnation),
            Refusal::OtherCluster { .. }
            | Refusal::OtherKey
            | Refusal::OtherSetting { .. }
            | Refusal::IncompatibleVersion { .. }
            | Refusal::NameInUse { .. }
            | Refusal::ClusterFull
            | Refusal::NotYou { .. }
            | Refusal::Yourself
            | Refusal::Unready => None,
        });
        if let Some(above) = known.max() {
            return Verdict::Renumber(above);
        }
        let finally = self.seeds.refusals().filter(|(_, refusal)| is_final(refusal)).count();
        if finally == 0 || self.seeds.accepted() > 0 {
            return Verdict::GoOn;
        }
        let refusals = self.seeds.refusals().map(|(seed, refusal)| (seed.to_owned(), refusal.clone())).collect();
        let error = StartError::Refused { refusals };
        // One address may now belong to another cluster, while the others belong to nodes that are still starting.
        if finally == self.seeds.wanted() { Verdict::Fail(error) } else { Verdict::Unless(error) }
    }

    /// Completes the join: adds the seeds that accepted this node as members, and reports the result of the first
    /// round.
    pub(super) fn run(&mut self) {
        self.phase = Phase::Running;
        self.seeds.backoff = Backoff::new(PROBE_MIN, PROBE_MAX);
        for seed in 0..self.seeds.all.len() {
            self.approach(seed);
        }
        let answered = self.seeds.accepted();
        self.tell(ClusterEvent::SeedsTried { answered });
        self.seeds.may_be_alone = answered == 0;
        if self.seeds.all.is_empty() {
            self.tell_alone();
        } else {
            self.ask_again_later();
        }
        if self.wanted_above.is_some() {
            self.reincarnate_later();
        }
        self.outputs.push_back(Output::Started(Ok(())));
    }

    // ---- after startup

    /// Keeps probing the seeds that are not members, indefinitely.
    fn keep_asking(&mut self) {
        // Use only this round's results. A seed that answered earlier may have gone Down since.
        for seed in std::mem::take(&mut self.seeds.asked) {
            self.approach(seed);
        }
        if self.seeds.may_be_alone && self.since_start() >= self.alone_after() && self.seeds.accepted() == 0 {
            self.tell_alone();
        }
        let (node, now, bound) = (&self.me.node, self.since_start(), self.config.join_timeout);
        for seed in &mut self.seeds.all {
            seed.tell_missing(node, now, bound);
        }
        self.ask_again_later();
    }

    fn ask_again_later(&mut self) {
        let wait = if self.seeds.accepted() > 0 {
            Backoff::new(PROBE_MAX, PROBE_MAX).next_wait(&mut self.rng)
        } else {
            let wait = self.seeds.backoff.next_wait(&mut self.rng);
            let left = self.alone_after().saturating_sub(self.since_start());
            if self.seeds.may_be_alone && !left.is_zero() { wait.min(left) } else { wait }
        };
        self.call_after(wait, Timer::Probe);
    }

    /// Treats a seed's acceptance as a sign of life, unless the seed is already Up. A seed that is Gone here is
    /// notified.
    fn approach(&mut self, seed: usize) {
        match self.seeds.all[seed].outcome.clone() {
            Some(Outcome::Accepted(members)) => {
                for member in members {
                    // A linked seed may have been counted without a probe, so only its link shows whether it is alive.
                    if self.is_up(&member.node) || self.has_link_with(&member) {
                        continue;
                    }
                    let is_member = self.membership.handle_contact(self.now, &member);
                    self.follow_membership();
                    self.outputs.push_back(Output::Greet(member.addr));
                    if !is_member {
                        self.tell_gone(member);
                    }
                }
            }
            // The seed knows another process with this name. A node without peers yields, however young that process
            // is. If both have peers, they must learn of each other so that the older one yields.
            Some(Outcome::Refused(Refusal::NameInUse { addr, incarnation })) => {
                if self.membership.members().next().is_none() {
                    self.superseded(Member { node: self.me.node.clone(), incarnation, addr });
                } else {
                    self.outputs.push_back(Output::Greet(addr));
                }
            }
            Some(Outcome::Refused(_) | Outcome::Unreachable(_) | Outcome::Yourself | Outcome::Namesake) | None => {}
        }
    }

    /// How long a node that has reached no seed waits before it is alone. A node that is its own only seed waits just
    /// long enough for any live nodes to find it.
    fn alone_after(&self) -> Duration {
        let found = self.config.gossip_interval * FOUND_ROUNDS as u32;
        if self.seeds.wanted() == 0 { self.config.join_timeout.min(found) } else { self.config.join_timeout }
    }

    /// Reports that this node continues alone. Nothing is logged if other nodes have found it, or if a seed was reached
    /// and has since gone. A node that is waiting for `fleet_size` nodes logs that instead.
    fn tell_alone(&mut self) {
        self.seeds.may_be_alone = false;
        let tried = self.seeds.tried();
        if self.membership.members().next().is_none() && !self.seeds.was_reached && !self.lacks_nodes() {
            self.log_alone(&tried);
        }
        self.tell(ClusterEvent::Alone { tried });
    }

    fn log_alone(&mut self, tried: &[(String, String)]) {
        let node = &self.me.node;
        if self.seeds.all.is_empty() {
            info!(
                %node,
                "no seeds are set: this node runs alone until another node uses it as a seed, and does so again after \
                 a restart, even if other nodes are running; set the same `seeds` on every node, including the first"
            );
        } else if self.seeds.wanted() == 0 {
            let list: Vec<&str> = self.seeds.all.iter().map(|seed| seed.name.as_str()).collect();
            if self.seeds.all.iter().any(Seed::is_range) {
                info!(%node, "no other node is running at {}: this node is the first, and others will find it \
                    there", list.join(", "));
                return;
            }
            warn!(
                %node,
                "the seed list contains only this node ({}): it runs alone until another node appears there or uses it \
                 as a seed; add other nodes to `seeds`",
                list.join(", ")
            );
        } else {
            let list: Vec<String> = tried.iter().map(|(seed, why)| format!("{seed}: {why}")).collect();
            warn!(
                %node,
                "no seed was reached within {:?}; this node continues alone, keeps retrying, and will merge with the \
                 cluster when a seed responds. Check that the seeds are running, that `seeds` has their addresses, and \
                 that the firewall allows UDP and TCP to their ports. It tried {}",
                self.config.join_timeout, list.join("; ")
            );
            for seed in &mut self.seeds.all {
                seed.is_reported_missing = seed.silent_since.is_some();
            }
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
            outcome: None,
            said: Vec::new(),
            silent: 0,
            last_members: Vec::new(),
            silent_since: None,
            is_reported_missing: false,
        }
    }

    fn is_range(&self) -> bool {
        self.spare_ports > 0
    }

    fn note(&mut self, node: &NodeId, now: Duration, outcome: Outcome) {
        let seed = &self.name;
        match &outcome {
            Outcome::Accepted(members) => {
                self.last_members.clone_from(members);
                self.is_reported_missing = false;
                if self.silent_since.take().is_some() {
                    info!(%node, addr = %seed, "seed {seed} is now responding");
                }
            }
            Outcome::Unreachable(why) => {
                if self.silent_since.is_none() {
                    self.silent_since = Some(now);
                    info!(%node, addr = %seed, "seed {seed} is not responding: {why}; this node keeps retrying");
                }
            }
            Outcome::Refused(_) | Outcome::Yourself | Outcome::Namesake => {
                self.is_reported_missing = false;
                self.silent_since = None;
            }
        }
        self.outcome = Some(outcome);
    }

    /// Warns about a seed that has been unreachable for too long to be merely starting.
    fn tell_missing(&mut self, node: &NodeId, now: Duration, bound: Duration) {
        let (Some(Outcome::Unreachable(why)), Some(since)) = (&self.outcome, self.silent_since) else { return };
        if now >= since + bound && !std::mem::replace(&mut self.is_reported_missing, true) {
            let seed = &self.name;
            warn!(
                %node, addr = %seed,
                "seed {seed} has not been reached for {bound:?}: {why}; this node keeps retrying without further \
                 warnings. Start the seed, correct `seeds`, or open its port for UDP and TCP"
            );
        }
    }
}

/// Whether a seed will refuse this node for as long as neither changes its settings.
fn is_final(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::OtherCluster { .. }
            | Refusal::OtherKey
            | Refusal::OtherSetting { .. }
            | Refusal::IncompatibleVersion { .. }
            | Refusal::ClusterFull
    )
}

/// Combines the outcomes of a seed's addresses. The precedence is accepted, refused, unreachable, this node, because a
/// name may resolve to several nodes of which this one started first. An unreachable loopback address ranks below this
/// node, because it cannot belong to another host.
///
/// If this node has one port of a range, the other ports may be unused or belong to another cluster.
fn best(outcomes: Vec<(SocketAddr, Outcome)>, is_range: bool) -> Outcome {
    let mut accepted = Vec::new();
    let mut rest = Vec::new();
    for (addr, outcome) in outcomes {
        match outcome {
            Outcome::Accepted(members) => accepted.extend(members),
            other => rest.push((addr, other)),
        }
    }
    if !accepted.is_empty() {
        return Outcome::Accepted(accepted);
    }
    let rank = |(addr, outcome): &(SocketAddr, Outcome)| match outcome {
        Outcome::Accepted(_) => 0,
        Outcome::Refused(Refusal::OtherCluster { .. }) if is_range => 4,
        Outcome::Unreachable(_) if is_range => 5,
        Outcome::Refused(_) => 1,
        Outcome::Unreachable(_) if !addr.ip().is_loopback() => 2,
        Outcome::Yourself => 3,
        Outcome::Unreachable(_) | Outcome::Namesake => 4,
    };
    let best = rest.into_iter().min_by_key(rank).map(|(_, outcome)| outcome);
    best.unwrap_or_else(|| Outcome::Unreachable("the name resolves to no address".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::clock::WallMs;
    use crate::config::ClusterConfig;
    use crate::link::handshake::PROTOCOL_MAX;

    #[test]
    fn a_paused_seed_stays_down_while_its_link_has_not_timed_out() {
        let name = |name| NodeId::new(name).unwrap();
        let seed = Member { node: name("b"), incarnation: Incarnation(1), addr: ([127, 0, 0, 1], 2).into() };
        let mut config = ClusterConfig::new(name("a"), ([127, 0, 0, 1], 1).into());
        config.seeds = vec![seed.addr.to_string()];
        config.fleet_size = 2;
        let mut core = Core::new(Rc::new(config), Duration::ZERO, WallMs(0), 1);
        core.start();
        core.handle_called(Duration::ZERO, core.last_call, Reached::Accepted(seed.clone(), PROTOCOL_MAX));
        core.handle_gossip_begun();
        assert!(core.handle_answered(Duration::ZERO, &core.me.clone(), &seed, PROTOCOL_MAX).is_some());
        for ms in (200..=3_400).step_by(200) {
            core.handle_round(Duration::from_millis(ms), WallMs(ms));
        }
        assert!(!core.is_up(&seed.node));
        core.probe_missing();
        assert!(!core.is_up(&seed.node));
    }
}

//! The membership state machine: which nodes this node considers Up, Down and Gone.
//!
//! A member is alive while gossip reports it or its link delivers data, unless there is evidence of
//! a crash. The inputs are gossip's live set, evidence from links (a handshake, data, a leave, a
//! crash) and the time. The outputs are [`MembershipEvent`]s. The shells handle gossip, sockets and
//! timers. Each incarnation moves from Up to Down, and from there to Up or Gone. Invariants, which
//! tests cite by number:
//! 1. a Gone incarnation never returns, for as long as the list of Gone incarnations (the *fence*)
//!    remembers it;
//! 2. each name has at most one incarnation that is not Gone, and it is the highest that was seen;
//! 3. a member is announced Gone only once, and only after it was announced Up;
//! 4. suspicion only leads to Down; Gone requires a graceful leave, a newer incarnation, or that
//!    the grace period passes *while this node runs*.
//!
//! On the minority side of a partition, a member that times out is only
//! suspended (`keep_majority.rs`), and may return. An isolated member (`isolation/`) is Down although
//! it is alive.
//!
//! In invariant 4, a pause of this process does not count towards the grace period, because the
//! process received nothing during it. After a pause, it suspects no other node until it has been
//! running again for a while.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use rand::{Rng, RngExt};

use super::fence::Fence;
use super::keep_majority::{KeepMajority, Suspended};
use crate::config::ClusterConfig;
use crate::primitives::id::{Incarnation, NodeId, Origin};
use crate::primitives::member::{GoneReason, Member, MemberState};
use crate::primitives::timing::CONTACTS_PER_ROUND;

/// How long a handshake counts as a sign of life while gossip has not shown the member yet.
const CONTACT_WINDOW: Duration = Duration::from_secs(3);

/// How long a process suspects no member after a pause, as a multiple of the pause threshold.
const PAUSE_RECOVERY_FACTOR: u32 = 3;

/// The members of a cluster, as one node sees them. Times are relative to an arbitrary fixed point.
///
/// The `handle_*` methods take inputs, `poll_event` returns the resulting events, and the rest are
/// getters.
#[derive(Debug)]
pub struct Membership {
    me: Member,
    grace: Duration,
    /// How long data received on a link counts as a sign of life.
    detection_time: Duration,
    /// The pause threshold: a longer gap between two inputs means that this process was paused.
    pause_threshold: Duration,
    /// No member is suspected before this time.
    no_suspicion_until: Duration,
    members: BTreeMap<NodeId, MemberEntry>,
    keep_majority: KeepMajority,
    fence: Fence,
    /// Refused incarnations that gossip reports as alive. They have not yet learned that they are
    /// refused.
    unnotified: BTreeSet<Member>,
    superseded: bool,
    last_now: Duration,
    events: VecDeque<MembershipEvent>,
}

#[derive(Debug)]
struct MemberEntry {
    member: Member,
    in_gossip: bool,
    contact_until: Duration,
    up_since: Duration,
    down_since: Option<Duration>,
    /// Set while it is Down because of a crash.
    crash: Option<Crash>,
    /// Whether it stays Down despite signs of life.
    is_isolated: bool,
    /// Its last sign of life while it was Down, which restarts the grace period.
    alive_at: Duration,
    /// The members to which it reports having no link, once gossip has delivered that.
    broken_links: Option<BTreeSet<Origin>>,
    working_links: BTreeSet<Origin>,
    version: Option<String>,
    zone: Option<String>,
}

/// Gossip reports a crashed member as alive for seconds, and peers still relay its last heartbeats.
/// So only a handshake brings it back, or a heartbeat that arrives too late to be one of those.
#[derive(Debug)]
struct Crash {
    ignore_heartbeats_until: Duration,
    last_heartbeat: Option<u64>,
}

/// A membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipEvent {
    /// The member was seen for the first time, or again after being Down.
    Up(Member),
    /// The member has stopped responding.
    Down(Member),
    /// The member is Down, because there is evidence that its process has exited.
    Crashed(Member),
    /// The member is Down, because no data can be exchanged with it.
    Isolated(Member),
    /// Will not come back under this incarnation.
    Gone(Member, GoneReason),
    /// The member has timed out while this node was outnumbered.
    Suspended(Member),
    /// A suspended member will not come back under this incarnation.
    Fenced(Member, GoneReason),
    /// A suspended member is alive. It is readmitted once this node has reincarnated.
    Returning(Member),
    /// A newer live process has this node's own name. Emitted once.
    Superseded(Member),
}

/// Gossip's information about a live incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveNode {
    /// The incarnation and its address.
    pub member: Member,
    /// Whether it has announced a graceful leave.
    pub left: bool,
    /// The live nodes to which it reports having no link. `None` until its report has arrived.
    pub broken_links: Option<BTreeSet<Origin>>,
    /// Those of its working links that may bypass a broken one. Empty before 0.1.9.
    pub working_links: BTreeSet<Origin>,
    /// Its version of headcount.
    pub version: Option<String>,
    /// Its zone, if it has configured one.
    pub zone: Option<String>,
}

impl Membership {
    /// Creates a membership that contains only `me`.
    pub fn new(me: Member, config: &ClusterConfig) -> Self {
        Self {
            me,
            grace: config.grace,
            detection_time: config.detection_time(),
            pause_threshold: (config.gossip_interval * 5).max(Duration::from_secs(1)),
            no_suspicion_until: Duration::ZERO,
            members: BTreeMap::new(),
            keep_majority: KeepMajority::default(),
            fence: Fence::default(),
            unnotified: BTreeSet::new(),
            superseded: false,
            last_now: Duration::ZERO,
            events: VecDeque::new(),
        }
    }

    /// Handles the complete set of incarnations that gossip currently reports as alive.
    pub fn handle_live(&mut self, now: Duration, live: &[LiveNode]) {
        self.advance(now);
        for entry in self.members.values_mut() {
            entry.in_gossip = false;
        }
        self.unnotified.clear();
        let mut sorted: Vec<&LiveNode> = live.iter().collect();
        sorted.sort_by(|a, b| a.member.cmp(&b.member));
        for live_node in sorted {
            self.observe(now, live_node);
        }
        self.mark_silent_down(now);
    }

    /// Treats a completed handshake as proof that `member` is alive. Returns whether it is now a
    /// member, which is false if it is Gone or has this node's name.
    pub fn handle_contact(&mut self, now: Duration, member: &Member) -> bool {
        self.advance(now);
        let Some(entry) = self.admit(member) else {
            return false;
        };
        entry.contact_until = now + CONTACT_WINDOW;
        true
    }

    /// Treats data received from `member` on a link as proof that it was alive at time `at`.
    pub fn handle_received(&mut self, now: Duration, member: &Member, at: Duration) {
        let alive_until = at + self.detection_time;
        if alive_until > now
            && let Some(entry) = self.admit(member)
        {
            entry.contact_until = entry.contact_until.max(alive_until);
        }
    }

    /// Marks a member Down at once, because no node can reach it and its port is closed.
    pub fn handle_crash(&mut self, now: Duration, member: &Member) {
        self.advance(now);
        let entry = self.members.get_mut(&member.node);
        if let Some(entry) = entry.filter(|entry| entry.member == *member)
            && entry.down_since.is_none()
        {
            entry.down_since = Some(now);
            entry.crash = Some(Crash {
                ignore_heartbeats_until: now + self.detection_time,
                last_heartbeat: None,
            });
            self.events
                .push_back(MembershipEvent::Crashed(member.clone()));
        }
    }

    /// Marks a member Down until [`end_isolation`](Self::end_isolation).
    pub(super) fn isolate(&mut self, member: &Member) {
        let now = self.last_now;
        if let Some(entry) = self.entry_mut(member).filter(|it| it.down_since.is_none()) {
            entry.down_since = Some(now);
            entry.is_isolated = true;
            self.events
                .push_back(MembershipEvent::Isolated(member.clone()));
        }
    }

    pub(super) fn end_isolation(&mut self, member: &Member) {
        let entry = self.entry_mut(member);
        if entry.is_some_and(|it| std::mem::take(&mut it.is_isolated) && it.in_gossip) {
            self.admit(member);
        }
    }

    pub(super) fn is_isolated(&self, member: &Member) -> bool {
        (self.members.get(&member.node)).is_some_and(|it| it.is_isolated && it.member == *member)
    }

    /// Restarts the grace period of a member that is Down and has not crashed. Returns whether it did.
    pub(super) fn postpone_timeout(&mut self, member: &Member) -> bool {
        let now = self.last_now;
        let entry = self.entry_mut(member);
        let Some(entry) = entry.filter(|it| it.down_since.is_some() && it.crash.is_none()) else {
            return false;
        };
        entry.alive_at = now;
        true
    }

    fn entry_mut(&mut self, member: &Member) -> Option<&mut MemberEntry> {
        (self.members.get_mut(&member.node)).filter(|entry| entry.member == *member)
    }

    /// Handles the number of each incarnation's latest gossip heartbeat, which can show that a
    /// member has not crashed after all.
    pub fn handle_heartbeats(&mut self, now: Duration, heartbeats: &[(Origin, u64)]) {
        let mut alive = Vec::new();
        for entry in self.members.values_mut() {
            let Some(crash) = &mut entry.crash else {
                continue;
            };
            let origin = entry.member.origin();
            let Some((_, number)) = heartbeats.iter().find(|(of, _)| *of == origin) else {
                continue;
            };
            let last = crash.last_heartbeat.replace(*number);
            if now >= crash.ignore_heartbeats_until && last.is_some_and(|last| last < *number) {
                entry.crash = None;
                alive.extend(entry.in_gossip.then(|| entry.member.clone()));
            }
        }
        for member in alive {
            self.admit(&member);
        }
    }

    /// Handles a member's graceful leave.
    pub fn handle_leave(&mut self, origin: Origin) {
        let leaver = self
            .members
            .values()
            .find(|entry| entry.member.origin() == origin);
        if let Some(member) = leaver.map(|entry| entry.member.clone()) {
            self.mark_gone(&member, GoneReason::Left);
        }
    }

    /// Handles a peer's report that an origin is Gone, even if this node has never seen it.
    pub fn handle_declared_gone(&mut self, origin: Origin, reason: GoneReason) {
        let known = self
            .members
            .values()
            .find(|entry| entry.member.origin() == origin);
        match known.map(|entry| entry.member.clone()) {
            Some(member) => self.mark_gone(&member, reason),
            None => self.fence.insert_origin(origin, None),
        }
    }

    /// Advances time, marking members Down or Gone as their timeouts expire.
    pub fn handle_tick(&mut self, now: Duration) {
        self.advance(now);
        self.mark_silent_down(now);
        let entries = || self.members.values();
        let up = 1 + entries().filter(|it| it.down_since.is_none()).count();
        let silent = entries().filter(|it| it.crash.is_none());
        (self.keep_majority).count(now, up, silent.filter_map(|it| it.down_since));
        let is_expired = |_: &NodeId, entry: &mut MemberEntry| {
            if entry.is_isolated && entry.in_gossip {
                entry.alive_at = now;
            }
            (entry.down_since).is_some_and(|since| now >= since.max(entry.alive_at) + self.grace)
        };
        let expired: Vec<_> = self.members.extract_if(.., is_expired).collect();
        for (_, entry) in expired {
            self.time_out(now, entry);
        }
        let is_gone = |member: &Member| self.fence.contains(member.origin());
        for member in self.keep_majority.take_ended(now, is_gone) {
            self.fence_suspended(member, GoneReason::GraceOver);
        }
    }

    fn time_out(&mut self, now: Duration, entry: MemberEntry) {
        if entry.crash.is_some() || self.keep_majority.may_decide(now) {
            return self.mark_gone(&entry.member, GoneReason::GraceOver);
        }
        self.events
            .push_back(MembershipEvent::Suspended(entry.member.clone()));
        self.keep_majority.suspend(Suspended {
            member: entry.member,
            by: self.me.incarnation,
            down_since: entry.down_since.unwrap_or(now),
        });
    }

    fn fence_suspended(&mut self, member: Member, reason: GoneReason) {
        self.fence.insert(&member);
        self.events
            .push_back(MembershipEvent::Fenced(member, reason));
    }

    /// Handles a restart of gossip under a new identity of this node. Members keep their state
    /// until gossip has had time to rediscover them.
    pub fn handle_restart(&mut self, now: Duration, me: Member) {
        self.advance(now);
        self.me = me;
        self.superseded = false;
        for entry in self.members.values_mut() {
            // The new gossip instance must confirm the member, and reports nothing about members it
            // has never seen.
            entry.in_gossip = false;
            entry.contact_until = entry.contact_until.max(now + CONTACT_WINDOW);
        }
    }

    /// Returns the next event, in order.
    pub fn poll_event(&mut self) -> Option<MembershipEvent> {
        self.events.pop_front()
    }

    /// The members that are not Gone, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = (&Member, MemberState)> {
        self.members
            .values()
            .map(|entry| (&entry.member, entry.state()))
    }

    /// Returns the addresses to contact in this gossip round: Down members, which gossip forgets
    /// long before their grace period ends, and seed addresses without a member. Across the
    /// cluster, each is contacted about [`CONTACTS_PER_ROUND`] times.
    pub fn addrs_to_contact<R: Rng>(&self, seeds: &[SocketAddr], rng: &mut R) -> Vec<SocketAddr> {
        let members = || {
            self.members
                .values()
                .map(|entry| (entry.member.addr, entry.state()))
        };
        let up = members()
            .filter(|(_, state)| *state == MemberState::Up)
            .count();
        let down = members()
            .filter(|(_, state)| *state == MemberState::Down)
            .map(|(addr, _)| addr);
        let is_missing =
            |seed: &SocketAddr| *seed != self.me.addr && members().all(|(addr, _)| addr != *seed);
        let missing = seeds.iter().copied().filter(is_missing);
        down.chain(missing)
            .filter(|_| rng.random_range(0..=up) < CONTACTS_PER_ROUND)
            .collect()
    }

    /// When a member entered its current state, Up or Down.
    pub fn since(&self, node: &NodeId) -> Option<Duration> {
        self.members
            .get(node)
            .map(|entry| entry.down_since.unwrap_or(entry.up_since))
    }

    /// A member's version of headcount, once gossip has delivered it.
    pub fn version(&self, node: &NodeId) -> Option<&str> {
        self.members.get(node)?.version.as_deref()
    }

    /// A member's zone, once gossip has delivered it.
    pub fn zone(&self, node: &NodeId) -> Option<&str> {
        self.members.get(node)?.zone.as_deref()
    }

    /// The broken links that each live member reports, whether it is Up or isolated.
    pub fn broken_links(&self) -> impl Iterator<Item = (&Member, Option<&BTreeSet<Origin>>)> {
        let live = self
            .members
            .values()
            .filter(|entry| entry.down_since.is_none() || entry.is_isolated && entry.in_gossip);
        live.map(|entry| (&entry.member, entry.broken_links.as_ref()))
    }

    /// Whether both of these members report that their link works.
    pub(super) fn is_reported_working(&self, one: &Member, other: &Member) -> bool {
        let reports = |from: &Member, to: &Member| {
            (self.members.get(&from.node)).is_some_and(|it| it.working_links.contains(&to.origin()))
        };
        reports(one, other) && reports(other, one)
    }

    /// The incarnation of a node that is not Gone, and its state.
    pub fn member(&self, node: &NodeId) -> Option<(&Member, MemberState)> {
        self.members
            .get(node)
            .map(|entry| (&entry.member, entry.state()))
    }

    /// The state of an incarnation; `None` when it was never seen, or forgotten.
    pub fn state(&self, member: &Member) -> Option<MemberState> {
        match self.members.get(&member.node) {
            Some(entry) if entry.member.incarnation == member.incarnation => Some(entry.state()),
            Some(_) | None => (self.fence.contains(member.origin()) || self.is_suspended(member))
                .then_some(MemberState::Gone),
        }
    }

    /// Whether an incarnation has timed out here, and may return.
    pub fn is_suspended(&self, member: &Member) -> bool {
        self.suspended(&member.node) == Some(member) && !self.fence.contains(member.origin())
    }

    fn suspended(&self, node: &NodeId) -> Option<&Member> {
        self.keep_majority.get(node).map(|it| &it.member)
    }

    /// The highest incarnation of a name that was seen and is remembered.
    pub fn highest(&self, node: &NodeId) -> Option<Incarnation> {
        let present = self.members.get(node).map(|entry| entry.member.incarnation);
        let suspended = self.suspended(node).map(|member| member.incarnation);
        present.max(suspended).max(self.fence.highest(node))
    }

    /// Whether a member, or an incarnation that is remembered as Gone, has this name and address.
    pub fn has_seen_at(&self, node: &NodeId, addr: SocketAddr) -> bool {
        let present = self.members.get(node).map(|entry| &entry.member);
        let latest = present.or(self.suspended(node));
        let mut seen = latest.into_iter().chain(self.fence.of_node(node));
        seen.any(|member| member.addr == addr)
    }

    /// Whether an origin is known to be Gone.
    pub fn is_gone(&self, origin: Origin) -> bool {
        self.fence.contains(origin)
    }

    /// The origins that are Gone and remembered, the oldest first.
    pub fn gone(&self) -> impl Iterator<Item = Origin> {
        self.fence.oldest_first()
    }

    /// The incarnations that must be notified: they are Gone or stale, gossip reports them as
    /// alive, and no incarnation of their node is Up.
    pub fn unnotified(&self) -> impl Iterator<Item = &Member> {
        let is_up = |node: &NodeId| matches!(self.member(node), Some((_, MemberState::Up)));
        self.unnotified
            .iter()
            .filter(move |member| !is_up(&member.node))
    }

    /// Returns how long this process was paused, if the gap from the last input to `now` exceeds
    /// the pause threshold.
    pub fn pause_before(&self, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.last_now)).filter(|pause| *pause > self.pause_threshold)
    }

    /// Advances time. A pause of this process does not count as silence of its peers (invariant 4).
    fn advance(&mut self, now: Duration) {
        if let Some(pause) = self.pause_before(now) {
            // An input after the pause may already have set these, without advancing the time.
            let latest_contact_until = now + self.detection_time.max(CONTACT_WINDOW);
            for entry in self.members.values_mut() {
                entry.down_since = entry.down_since.map(|since| (since + pause).min(now));
                entry.alive_at = (entry.alive_at + pause).min(now);
                entry.contact_until = (entry.contact_until + pause).min(latest_contact_until);
            }
            self.keep_majority.handle_pause(pause, now);
            self.no_suspicion_until = now + self.pause_threshold * PAUSE_RECOVERY_FACTOR;
        }
        self.last_now = self.last_now.max(now);
    }

    fn observe(&mut self, now: Duration, live_node: &LiveNode) {
        let member = &live_node.member;
        if member.node == self.me.node {
            self.observe_own_name(member);
            return;
        }
        if live_node.left {
            self.observe_leave(member);
            return;
        }
        let entry = match self.members.get_mut(&member.node) {
            Some(entry) if entry.crash.is_some() && entry.member == *member => Some(entry),
            Some(_) | None => self.admit(member),
        };
        match entry {
            Some(entry) => {
                entry.in_gossip = true;
                entry.broken_links.clone_from(&live_node.broken_links);
                entry.working_links.clone_from(&live_node.working_links);
                entry.version.clone_from(&live_node.version);
                entry.zone.clone_from(&live_node.zone);
                entry.contact_until = entry.contact_until.min(now);
            }
            None => {
                if !self.is_suspended(member) {
                    self.unnotified.insert(member.clone());
                }
            }
        }
    }

    /// Of two processes with this node's name, the lower incarnation yields. A sighting at this
    /// node's own address can only be this node.
    fn observe_own_name(&mut self, member: &Member) {
        if member.incarnation > self.me.incarnation
            && member.addr != self.me.addr
            && !self.superseded
        {
            self.superseded = true;
            self.events
                .push_back(MembershipEvent::Superseded(member.clone()));
        }
    }

    /// Handles a leave announced by gossip. A member that was never seen here is only fenced.
    fn observe_leave(&mut self, member: &Member) {
        match self.members.get(&member.node) {
            Some(entry) if entry.member.incarnation == member.incarnation => {
                self.mark_gone(member, GoneReason::Left);
            }
            Some(_) | None => self.fence.insert(member),
        }
    }

    /// Makes a live incarnation Up, unless it is isolated, Gone or below one that was seen
    /// (invariants 1 and 2).
    fn admit(&mut self, member: &Member) -> Option<&mut MemberEntry> {
        if member.node == self.me.node || self.fence.contains(member.origin()) {
            return None;
        }
        if self
            .highest(&member.node)
            .is_some_and(|highest| highest > member.incarnation)
        {
            self.fence.insert(member);
            return None;
        }
        if let Some(suspended) = self.keep_majority.get(&member.node) {
            if suspended.member.incarnation != member.incarnation {
                self.fence_suspended(suspended.member.clone(), GoneReason::Superseded);
            } else if suspended.by == self.me.incarnation {
                self.events
                    .push_back(MembershipEvent::Returning(member.clone()));
                return None;
            }
            self.keep_majority.remove(&member.node);
        }
        let older = self
            .members
            .get(&member.node)
            .map(|entry| entry.member.clone());
        if let Some(older) = older.filter(|older| older.incarnation != member.incarnation) {
            self.mark_gone(&older, GoneReason::Superseded);
        }
        let (events, now) = (&mut self.events, self.last_now);
        let entry = self.members.entry(member.node.clone()).or_insert_with(|| {
            events.push_back(MembershipEvent::Up(member.clone()));
            MemberEntry {
                member: member.clone(),
                in_gossip: false,
                contact_until: Duration::ZERO,
                up_since: now,
                down_since: None,
                crash: None,
                is_isolated: false,
                alive_at: Duration::ZERO,
                broken_links: None,
                working_links: BTreeSet::new(),
                version: None,
                zone: None,
            }
        });
        if !entry.is_isolated && entry.down_since.take().is_some() {
            entry.up_since = now;
            entry.crash = None;
            events.push_back(MembershipEvent::Up(member.clone()));
        }
        Some(entry)
    }

    fn mark_silent_down(&mut self, now: Duration) {
        if now < self.no_suspicion_until {
            return;
        }
        for entry in self.members.values_mut() {
            if entry.down_since.is_none() && !entry.in_gossip && now >= entry.contact_until {
                entry.down_since = Some(now);
                self.events
                    .push_back(MembershipEvent::Down(entry.member.clone()));
            }
        }
    }

    fn mark_gone(&mut self, member: &Member, reason: GoneReason) {
        self.members.remove(&member.node);
        self.fence.insert(member);
        self.events
            .push_back(MembershipEvent::Gone(member.clone(), reason));
    }
}

impl MemberEntry {
    fn state(&self) -> MemberState {
        match self.down_since {
            Some(_) => MemberState::Down,
            None => MemberState::Up,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use proptest::prelude::*;
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;
    use crate::primitives::limits::MAX_FENCED;

    const GRACE: Duration = Duration::from_mins(10);

    fn member(node: &str, incarnation: u64) -> Member {
        Member {
            node: NodeId::new(node).unwrap(),
            incarnation: Incarnation(incarnation),
            addr: SocketAddr::from(([10, 0, 0, 1], 1_000 + incarnation as u16)),
        }
    }

    fn live(members: &[Member]) -> Vec<LiveNode> {
        members
            .iter()
            .map(|member| LiveNode {
                member: member.clone(),
                left: false,
                broken_links: None,
                working_links: BTreeSet::new(),
                version: None,
                zone: None,
            })
            .collect()
    }

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    struct Harness {
        core: Membership,
        now: Duration,
    }

    impl Harness {
        fn new() -> Self {
            let me = member("me", 5);
            let config = ClusterConfig {
                grace: GRACE,
                ..ClusterConfig::new(me.node.clone(), me.addr)
            };
            Self {
                core: Membership::new(me, &config),
                now: Duration::ZERO,
            }
        }

        fn run(&mut self, span: Duration) -> Vec<MembershipEvent> {
            let end = self.now + span;
            while self.now < end {
                self.now += seconds(1);
                self.core.handle_tick(self.now);
            }
            self.events()
        }

        fn see(&mut self, members: &[Member]) -> Vec<MembershipEvent> {
            self.core.handle_live(self.now, &live(members));
            self.events()
        }

        fn events(&mut self) -> Vec<MembershipEvent> {
            std::iter::from_fn(|| self.core.poll_event()).collect()
        }
    }

    use MembershipEvent::{Crashed, Down, Gone, Superseded, Up};

    #[test]
    fn gossip_revives_a_crashed_member_only_with_a_late_heartbeat() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        harness.see(std::slice::from_ref(&b));
        harness.core.handle_crash(harness.now, &b);
        assert_eq!(harness.events(), [Crashed(b.clone())]);
        for (heartbeat, expected) in [(7, None), (8, None), (8, None), (9, Some(Up(b.clone())))] {
            assert_eq!(harness.run(seconds(1)), []);
            assert_eq!(harness.see(std::slice::from_ref(&b)), []);
            harness
                .core
                .handle_heartbeats(harness.now, &[(b.origin(), heartbeat)]);
            assert_eq!(harness.events().pop(), expected, "{:?}", harness.now);
        }
    }

    #[test]
    fn a_handshake_revives_a_crashed_member_at_once() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        harness.see(std::slice::from_ref(&b));
        harness.core.handle_crash(harness.now, &b);
        harness.core.handle_contact(harness.now, &b);
        assert_eq!(harness.events(), [Crashed(b.clone()), Up(b)]);
    }

    #[test]
    fn a_member_goes_up_down_and_up_again() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        assert_eq!(harness.see(&[member("me", 5), b.clone()]), [Up(b.clone())]);
        assert_eq!(harness.see(&[]), [Down(b.clone())]);
        assert_eq!(harness.run(seconds(GRACE.as_secs() - 1)), []);
        assert_eq!(harness.see(std::slice::from_ref(&b)), [Up(b)]);
    }

    #[test]
    fn a_member_missing_from_gossip_stays_up_while_its_link_delivers_data() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        assert_eq!(harness.see(std::slice::from_ref(&b)), [Up(b.clone())]);
        harness.core.handle_received(harness.now, &b, harness.now);
        assert_eq!(harness.see(&[]), []);
        for _ in 0..10 {
            assert_eq!(harness.run(seconds(2)), []);
            harness.core.handle_received(harness.now, &b, harness.now);
        }
        assert_eq!(harness.run(seconds(2)), []);
        assert_eq!(harness.run(seconds(1)), [Down(b.clone())]);
        let ago = |span| harness.now.saturating_sub(seconds(span));
        let (long_ago, lately) = (ago(3), ago(1));
        harness.core.handle_received(harness.now, &b, long_ago);
        assert_eq!(harness.events(), []);
        harness.core.handle_received(harness.now, &b, lately);
        assert_eq!(harness.events(), [Up(b)]);
    }

    #[test]
    fn a_member_that_is_down_for_the_grace_period_is_gone_and_never_returns() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        harness.see(std::slice::from_ref(&b));
        harness.see(&[]);
        assert_eq!(harness.run(GRACE), [Gone(b.clone(), GoneReason::GraceOver)]);
        assert_eq!(harness.see(std::slice::from_ref(&b)), []);
        assert!(!harness.core.handle_contact(harness.now, &b));
        assert_eq!(harness.core.state(&b), Some(MemberState::Gone));
        assert_eq!(harness.core.unnotified().collect::<Vec<_>>(), [&b]);
        let next = member("b", 2);
        assert_eq!(harness.see(&[b, next.clone()]), [Up(next)]);
        assert_eq!(harness.core.unnotified().count(), 0);
    }

    /// This node has lost both other members of its cluster, and has timed them out.
    fn outnumbered() -> (Harness, [Member; 2]) {
        let (mut harness, others) = (Harness::new(), [member("b", 1), member("c", 1)]);
        harness.see(&others);
        harness.see(&others[1..]);
        harness.run(seconds(3));
        harness.see(&[]);
        let suspended = others.clone().map(MembershipEvent::Suspended);
        assert_eq!(harness.run(2 * GRACE), suspended);
        assert_eq!(harness.core.members().count(), 0);
        (harness, others)
    }

    #[test]
    fn an_outnumbered_node_reincarnates_instead_of_the_members_that_it_has_timed_out() {
        let (mut harness, [b, c]) = outnumbered();
        assert!(!harness.core.is_gone(b.origin()));
        let returning = MembershipEvent::Returning(b.clone());
        assert_eq!(harness.see(std::slice::from_ref(&b)), [returning]);
        assert_eq!(harness.core.unnotified().count(), 0);
        harness.core.handle_restart(harness.now, member("me", 6));
        assert_eq!(harness.see(std::slice::from_ref(&b)), [Up(b.clone())]);
        assert_eq!(harness.run(seconds(20)), [], "the last link may be late");
        assert_eq!(harness.see(&[b, c.clone()]), [Up(c)]);
        assert_eq!(harness.run(GRACE), []);
    }

    #[test]
    fn a_suspension_ends_with_a_successor_a_majority_or_after_a_day() {
        use MembershipEvent::Fenced;
        let (mut harness, [b, c]) = outnumbered();
        let next = member("b", 2);
        let superseded = [Fenced(b, GoneReason::Superseded), Up(next.clone())];
        assert_eq!(harness.see(&[next]), superseded);
        let timed_out = |member: Member| Fenced(member, GoneReason::GraceOver);
        assert_eq!(harness.run(seconds(31)), [timed_out(c.clone())]);
        assert!(!harness.core.handle_contact(harness.now, &c));

        let (mut harness, others) = outnumbered();
        assert_eq!(harness.run(Duration::from_hours(23)), []);
        assert_eq!(harness.run(Duration::from_hours(1)), others.map(timed_out));
    }

    #[test]
    fn members_that_are_lost_one_by_one_outnumber_nobody() {
        let (mut harness, others) = (Harness::new(), [member("b", 1), member("c", 1)]);
        harness.see(&others);
        harness.see(&others[1..]);
        harness.run(seconds(60));
        harness.see(&[]);
        let gone = others.map(|member| Gone(member, GoneReason::GraceOver));
        assert_eq!(harness.run(GRACE), gone);
    }

    /// A seed that restarts after a long time must be found before it continues alone.
    #[test]
    fn down_members_and_missing_seeds_are_contacted_even_if_the_seed_is_gone() {
        let mut harness = Harness::new();
        let (up, down, gone) = (member("b", 1), member("c", 2), member("d", 3));
        harness.see(&[up.clone(), down.clone(), gone.clone()]);
        harness
            .core
            .handle_declared_gone(gone.origin(), GoneReason::GraceOver);
        harness.see(std::slice::from_ref(&up));
        let seeds = [member("me", 5).addr, up.addr, down.addr, gone.addr];
        let mut rng = SmallRng::seed_from_u64(1);
        assert_eq!(
            harness.core.addrs_to_contact(&seeds, &mut rng),
            [down.addr, gone.addr]
        );
    }

    #[test]
    #[ignore = "slow"]
    fn about_two_nodes_contact_a_missing_seed_per_round_at_any_cluster_size() {
        let mut rng = SmallRng::seed_from_u64(1);
        for nodes in [3_u64, 30, 300] {
            let mut harness = Harness::new();
            let others: Vec<Member> = (1..nodes)
                .map(|n| member(&format!("n{n}"), 100 + n))
                .collect();
            harness.see(&others);
            let seed = [member("seed", 1).addr];
            let contacts: usize = (0..100 * nodes)
                .map(|_| harness.core.addrs_to_contact(&seed, &mut rng).len())
                .sum();
            assert!(
                (150..250).contains(&contacts),
                "{contacts} of {nodes} nodes in a hundred rounds"
            );
        }
    }

    #[test]
    fn a_pause_of_this_process_does_not_count_towards_the_grace_period() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        harness.see(std::slice::from_ref(&b));
        harness.see(&[]);
        harness.now += GRACE * 6;
        harness.core.handle_tick(harness.now);
        assert_eq!(harness.events(), []);
        assert_eq!(harness.run(GRACE), [Gone(b, GoneReason::GraceOver)]);
    }

    #[test]
    fn a_newer_incarnation_makes_the_older_gone_and_an_older_one_changes_nothing() {
        let mut harness = Harness::new();
        let (old, new) = (member("b", 1), member("b", 2));
        harness.see(std::slice::from_ref(&old));
        assert_eq!(
            harness.see(&[old.clone(), new.clone()]),
            [Gone(old.clone(), GoneReason::Superseded), Up(new.clone())]
        );
        assert_eq!(harness.see(&[old.clone(), new.clone()]), []);
        assert_eq!(harness.core.highest(&old.node), Some(new.incarnation));
        assert_eq!(harness.see(&[member("b", 0), new]), []);
    }

    #[test]
    fn an_origin_that_a_peer_declared_gone_is_gone_here_whether_it_was_seen_or_not() {
        let mut harness = Harness::new();
        let (b, c) = (member("b", 1), member("c", 1));
        harness.see(std::slice::from_ref(&b));
        harness
            .core
            .handle_declared_gone(b.origin(), GoneReason::GraceOver);
        harness
            .core
            .handle_declared_gone(c.origin(), GoneReason::GraceOver);
        assert_eq!(harness.events(), [Gone(b.clone(), GoneReason::GraceOver)]);
        assert_eq!(harness.see(&[b.clone(), c.clone()]), []);
        assert_eq!(
            harness.core.unnotified().collect::<Vec<_>>(),
            [&b, &c],
            "both must be notified"
        );
    }

    /// A node whose clock was set back must not be excluded until its former incarnation's grace
    /// period ends.
    #[test]
    fn a_stale_incarnation_is_notified_once_the_higher_one_is_not_up() {
        let mut harness = Harness::new();
        let (low, high) = (member("b", 1), member("b", 2));
        harness.see(std::slice::from_ref(&high));
        assert_eq!(harness.see(&[low.clone(), high.clone()]), []);
        assert_eq!(
            harness.core.unnotified().count(),
            0,
            "it may be stale gossip"
        );
        assert_eq!(
            harness.see(std::slice::from_ref(&low)),
            [Down(high.clone())]
        );
        assert_eq!(harness.core.unnotified().collect::<Vec<_>>(), [&low]);
        assert_eq!(
            harness.core.highest(&low.node),
            Some(high.incarnation),
            "the incarnation to exceed"
        );
    }

    #[test]
    fn a_member_that_leaves_is_gone_immediately_even_if_only_gossip_reports_it() {
        let mut harness = Harness::new();
        let (b, c) = (member("b", 1), member("c", 1));
        harness.see(&[b.clone(), c.clone()]);
        harness.core.handle_leave(b.origin());
        assert_eq!(harness.events(), [Gone(b.clone(), GoneReason::Left)]);
        harness.core.handle_leave(b.origin());
        assert_eq!(harness.events(), []);
        let left = [LiveNode {
            member: c.clone(),
            left: true,
            broken_links: None,
            working_links: BTreeSet::new(),
            version: None,
            zone: None,
        }];
        harness.core.handle_live(harness.now, &left);
        assert_eq!(harness.events(), [Gone(c, GoneReason::Left)]);
        let unknown = [LiveNode {
            member: member("d", 1),
            left: true,
            broken_links: None,
            working_links: BTreeSet::new(),
            version: None,
            zone: None,
        }];
        harness.core.handle_live(harness.now, &unknown);
        assert_eq!(
            harness.events(),
            [],
            "a node that was never Up is not announced Gone"
        );
    }

    /// As when a laptop is suspended: the other nodes were paused too, and are silent until they
    /// resume.
    #[test]
    fn no_member_is_suspected_immediately_after_a_pause() {
        let mut harness = Harness::new();
        let [b, c] = [member("b", 1), member("c", 1)];
        harness.see(&[b.clone(), c.clone()]);
        harness.now += seconds(4);
        assert_eq!(harness.see(&[]), []);
        assert_eq!(harness.run(seconds(2)), []);
        assert_eq!(harness.see(std::slice::from_ref(&b)), []);
        assert_eq!(harness.run(seconds(2)), [Down(c)]);
    }

    #[test]
    fn data_that_is_read_right_after_a_pause_keeps_a_dead_member_up_no_longer_than_any_other() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        harness.see(std::slice::from_ref(&b));
        harness.now += seconds(50);
        harness.core.handle_received(harness.now, &b, harness.now);
        assert_eq!(harness.see(&[]), []);
        assert_eq!(harness.run(seconds(4)), [Down(b)]);
    }

    #[test]
    fn a_handshake_makes_a_member_up_and_gossip_has_a_few_seconds_to_agree() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        assert!(harness.core.handle_contact(harness.now, &b));
        assert_eq!(harness.events(), [Up(b.clone())]);
        assert_eq!(harness.see(&[]), []);
        assert_eq!(harness.run(CONTACT_WINDOW), [Down(b)]);
    }

    #[test]
    fn no_member_is_suspected_immediately_after_a_gossip_restart() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        harness.see(std::slice::from_ref(&b));
        harness.core.handle_restart(harness.now, member("me", 6));
        assert_eq!(harness.see(&[]), []);
        assert_eq!(harness.see(std::slice::from_ref(&b)), []);
        assert_eq!(harness.see(&[]), [Down(b)]);
    }

    /// Gossip that has seen no other node reports no change, so a member that died meanwhile would
    /// stay Up forever.
    #[test]
    fn a_member_not_seen_after_a_gossip_restart_is_down_after_the_contact_window() {
        let mut harness = Harness::new();
        let b = member("b", 1);
        harness.see(std::slice::from_ref(&b));
        harness.core.handle_restart(harness.now, member("me", 6));
        assert_eq!(harness.run(CONTACT_WINDOW), [Down(b)]);
    }

    #[test]
    fn a_newer_duplicate_supersedes_this_node_once_and_only_from_another_address() {
        let mut harness = Harness::new();
        let mut shadow = member("me", 9);
        shadow.addr = member("me", 5).addr;
        assert_eq!(harness.see(&[member("me", 4), shadow]), []);
        let duplicate = member("me", 6);
        assert_eq!(
            harness.see(std::slice::from_ref(&duplicate)),
            [Superseded(duplicate.clone())]
        );
        assert_eq!(harness.see(&[duplicate]), []);
    }

    /// The layer above keeps its own record of Gone origins, and reports one that is announced as
    /// Up.
    #[test]
    fn an_incarnation_that_was_evicted_from_the_fence_is_fenced_again_when_it_is_reported() {
        let mut harness = Harness::new();
        let evicted = member("b", 1);
        harness
            .core
            .handle_declared_gone(evicted.origin(), GoneReason::GraceOver);
        for incarnation in 0..MAX_FENCED as u64 {
            harness
                .core
                .handle_declared_gone(member("c", incarnation).origin(), GoneReason::Left);
        }
        assert_eq!(
            harness.see(std::slice::from_ref(&evicted)),
            [Up(evicted.clone())]
        );
        harness
            .core
            .handle_declared_gone(evicted.origin(), GoneReason::Reported);
        assert_eq!(
            harness.see(std::slice::from_ref(&evicted)),
            [Gone(evicted.clone(), GoneReason::Reported)]
        );
        assert!(
            harness.core.unnotified().eq([&evicted]),
            "it is told to take a new incarnation"
        );
    }

    #[derive(Debug, Clone)]
    enum Step {
        See(Vec<(u8, u64, bool)>),
        Contact(u8, u64),
        Leave(u8, u64),
        Crash(u8, u64),
        Isolate(u8, u64),
        EndIsolation(u8, u64),
        Wait(u64),
    }

    fn any_step() -> impl Strategy<Value = Step> {
        let who = || (0_u8..3, 0_u64..4);
        prop_oneof![
            4 => proptest::collection::vec((0_u8..3, 0_u64..4, proptest::bool::weighted(0.1)), 0..4).prop_map(Step::See),
            1 => who().prop_map(|(node, incarnation)| Step::Contact(node, incarnation)),
            1 => who().prop_map(|(node, incarnation)| Step::Leave(node, incarnation)),
            1 => who().prop_map(|(node, incarnation)| Step::Crash(node, incarnation)),
            1 => who().prop_map(|(node, incarnation)| Step::Isolate(node, incarnation)),
            1 => who().prop_map(|(node, incarnation)| Step::EndIsolation(node, incarnation)),
            2 => (0_u64..400).prop_map(Step::Wait),
        ]
    }

    proptest! {
        #[test]
        fn every_trace_keeps_the_invariants(steps in proptest::collection::vec(any_step(), 0..60)) {
            let named = |node: u8, incarnation| member(["b", "c", "d"][usize::from(node)], incarnation);
            let mut harness = Harness::new();
            let mut announced: BTreeMap<Member, bool> = BTreeMap::new();
            let mut gone: BTreeSet<Member> = BTreeSet::new();
            for step in steps {
                match step {
                    Step::See(seen) => {
                        let seen: Vec<LiveNode> = seen
                            .into_iter()
                            .map(|(node, incarnation, left)| LiveNode { member: named(node, incarnation), left, broken_links: None, working_links: BTreeSet::new(), version: None, zone: None })
                            .collect();
                        harness.core.handle_live(harness.now, &seen);
                    }
                    Step::Contact(node, incarnation) => {
                        harness.core.handle_contact(harness.now, &named(node, incarnation));
                    }
                    Step::Leave(node, incarnation) => harness.core.handle_leave(named(node, incarnation).origin()),
                    Step::Crash(node, incarnation) => harness.core.handle_crash(harness.now, &named(node, incarnation)),
                    Step::Isolate(node, incarnation) => harness.core.isolate(&named(node, incarnation)),
                    Step::EndIsolation(node, incarnation) => harness.core.end_isolation(&named(node, incarnation)),
                    Step::Wait(seconds) => {
                        harness.now += Duration::from_secs(seconds);
                        harness.core.handle_tick(harness.now);
                    }
                }
                for event in harness.events() {
                    match event {
                        Up(member) => {
                            prop_assert!(!gone.contains(&member), "invariant 1");
                            prop_assert_ne!(announced.insert(member, true), Some(true));
                        }
                        Down(member) | Crashed(member) | MembershipEvent::Isolated(member) => prop_assert_eq!(announced.insert(member, false), Some(true)),
                        Gone(member, _) => {
                            prop_assert!(announced.remove(&member).is_some(), "invariant 3");
                            prop_assert!(gone.insert(member), "invariant 3");
                        }
                        MembershipEvent::Suspended(member) => prop_assert_eq!(announced.remove(&member), Some(false)),
                        MembershipEvent::Returning(member) => prop_assert!(!announced.contains_key(&member) && !gone.contains(&member)),
                        MembershipEvent::Fenced(member, _) => prop_assert!(!announced.contains_key(&member) && gone.insert(member)),
                        Superseded(_) => prop_assert!(false, "no other node has this name"),
                    }
                }
                let names: BTreeSet<&NodeId> = announced.keys().map(|member| &member.node).collect();
                prop_assert_eq!(names.len(), announced.len(), "invariant 2");
                for (member, is_up) in &announced {
                    let expected = if *is_up { MemberState::Up } else { MemberState::Down };
                    prop_assert_eq!(harness.core.state(member), Some(expected));
                }
            }
        }
    }
}

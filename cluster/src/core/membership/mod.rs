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
//! - `entry`: what is known about one member
//! - `live_node`: what gossip reports about it
//! - `pauses`: the pauses of this process, which invariant 4 does not count

mod entry;
mod live_node;
mod pauses;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use rand::{Rng, RngExt};

use self::entry::MemberEntry;
pub use self::live_node::LiveNode;
use self::pauses::Pauses;
use super::fence::Fence;
use super::keep_majority::{KeepMajority, Suspended};
use crate::config::ClusterConfig;
use crate::primitives::id::{Incarnation, NodeId, Origin};
use crate::primitives::member::{GoneReason, Member, MemberState};
use crate::primitives::timing::CONTACTS_PER_ROUND;

/// How long a handshake counts as a sign of life while gossip has not shown the member yet.
const CONTACT_WINDOW: Duration = Duration::from_secs(3);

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
    pauses: Pauses,
    members: BTreeMap<NodeId, MemberEntry>,
    keep_majority: KeepMajority,
    fence: Fence,
    /// Refused incarnations that gossip reports as alive. They have not yet learned that they are
    /// refused.
    unnotified: BTreeSet<Member>,
    superseded: bool,
    events: VecDeque<MembershipEvent>,
}

/// A membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipEvent {
    /// The member was seen for the first time, or again after being Down.
    Up(Member),
    /// The member has stopped responding.
    Down(Member),
    /// The member is Down, because no node can reach it and its port is closed.
    Crashed(Member),
    /// The member is Down, because its process has certainly ended.
    Exited(Member),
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

impl Membership {
    /// Creates a membership that contains only `me`.
    pub fn new(me: Member, config: &ClusterConfig) -> Self {
        Self {
            me,
            grace: config.grace,
            detection_time: config.detection_time(),
            pauses: Pauses::new(config.gossip_interval),
            members: BTreeMap::new(),
            keep_majority: KeepMajority::default(),
            fence: Fence::default(),
            unnotified: BTreeSet::new(),
            superseded: false,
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
            entry.record_crash(now, self.detection_time);
            self.events
                .push_back(MembershipEvent::Crashed(member.clone()));
        }
    }

    /// Marks a member Down for good, because its process has ended.
    pub fn handle_exit(&mut self, now: Duration, member: &Member) {
        self.advance(now);
        let detection_time = self.detection_time;
        if let Some(entry) = self.entry_mut(member) {
            let was_up = entry.down_since.is_none();
            entry.record_crash(now, detection_time);
            (entry.has_exited, entry.is_isolated) = (true, false);
            if was_up {
                self.events
                    .push_back(MembershipEvent::Exited(member.clone()));
            }
        }
    }

    /// Whether this incarnation is a member whose process has ended.
    pub fn has_exited(&self, member: &Member) -> bool {
        (self.members.get(&member.node)).is_some_and(|it| it.has_exited && it.member == *member)
    }

    /// Marks a member Down until [`end_isolation`](Self::end_isolation).
    pub(super) fn isolate(&mut self, member: &Member) {
        let now = self.pauses.last_input();
        if let Some(entry) = self.entry_mut(member).filter(|it| it.down_since.is_none()) {
            entry.down_since = Some(now);
            entry.is_isolated = true;
            self.events
                .push_back(MembershipEvent::Isolated(member.clone()));
        }
    }

    /// Isolates a member that is already Down, unless it has crashed.
    pub(super) fn keep_down(&mut self, member: &Member) {
        let entry = self.entry_mut(member);
        if let Some(entry) = entry.filter(|it| it.down_since.is_some() && it.crash.is_none()) {
            entry.is_isolated = true;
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
        let now = self.pauses.last_input();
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
            if entry.end_crash_by_heartbeat(now, heartbeats) && entry.in_gossip {
                alive.push(entry.member.clone());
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
        if entry.crash.is_some() || entry.has_exited || self.keep_majority.may_decide(now) {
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
        self.pauses.before(now)
    }

    /// Returns when this process has last resumed from a pause for which its peers may have marked it
    /// Down.
    pub fn resumed_at(&self, now: Duration) -> Option<Duration> {
        let is_long = self.pauses.before(now).is_some_and(|it| self.is_long(it));
        is_long.then_some(now).or(self.pauses.resumed_at)
    }

    /// Records a pause that has ended at `now`, for [`resumed_at`](Self::resumed_at).
    pub(super) fn record_pause(&mut self, now: Duration, pause: Duration) {
        if self.is_long(pause) {
            self.pauses.resumed_at = Some(now);
        }
    }

    fn is_long(&self, pause: Duration) -> bool {
        pause > self.detection_time && !self.members.is_empty()
    }

    /// Advances time. A pause of this process does not count as silence of its peers (invariant 4).
    fn advance(&mut self, now: Duration) {
        if let Some(pause) = self.pauses.advance(now) {
            self.record_pause(now, pause);
            // An input after the pause may already have set these, without advancing the time.
            let latest_contact_until = now + self.detection_time.max(CONTACT_WINDOW);
            for entry in self.members.values_mut() {
                entry.skip_pause(pause, now, latest_contact_until);
            }
            self.keep_majority.handle_pause(pause, now);
        }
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
            Some(entry) => entry.record_gossip(now, live_node),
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

    /// Makes a live incarnation Up, unless it is isolated, has exited, is Gone or is below one that was seen
    /// (invariants 1 and 2).
    fn admit(&mut self, member: &Member) -> Option<&mut MemberEntry> {
        if member.node == self.me.node
            || self.fence.contains(member.origin())
            || self.has_exited(member)
        {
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
        let (events, now) = (&mut self.events, self.pauses.last_input());
        let entry = self.members.entry(member.node.clone()).or_insert_with(|| {
            events.push_back(MembershipEvent::Up(member.clone()));
            MemberEntry::new(member.clone(), now)
        });
        if !entry.is_isolated && entry.down_since.take().is_some() {
            entry.up_since = now;
            entry.crash = None;
            events.push_back(MembershipEvent::Up(member.clone()));
        }
        Some(entry)
    }

    fn mark_silent_down(&mut self, now: Duration) {
        if self.pauses.is_recovering(now) {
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

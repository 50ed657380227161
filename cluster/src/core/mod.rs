//! The cluster protocol core: a state machine without IO that tracks which nodes are alive, which
//! are linked, and which must be dialed and when.
//!
//! Its inputs are gossip, dial results, hellos (the first message of a handshake), link failures
//! and time. Its outputs are actions for the *shell*, the code that performs the IO. After each
//! input, the shell polls outputs until there are none, and calls the core again at
//! [`Core::next_wake`]. The core opens no socket and reads no clock: production drives it from
//! [`net`](crate::net), and a simulation from its own network.
//!
//! Times are relative to an arbitrary fixed point, the same for all inputs. Invariants: `MemberUp`
//! is emitted before the member's `LinkUp`; a link that is not registered here is stopped; and a
//! member's link is stopped before `MemberGone` is emitted, so that nothing more arrives from it.
//!
//! # Layout
//! - [`membership`]: Up, Down and Gone; `fence`: the incarnations that may not return
//! - `seeds`: joining and merging through seeds; `seed_addrs`: which of their addresses are probed
//! - `founding`: whether a node may start a cluster
//! - `identity`: which cluster a new node joins, and when two merge
//! - `introductions`: which nodes belong to this cluster; `incompatible_nodes`: those of a release that
//!   is too old or too new
//! - `dialing`: outbound connections, and which node of a pair dials; `accepting`: inbound
//!   handshakes
//! - `links`: link registration, heartbeats and closing
//! - `crash_detection`: finding quickly that no node reaches a member; `exits`: the evidence that its
//!   process has ended
//! - `clock_sync`: cluster time
//! - [`tcp_fallback`]: TCP fallback for gossip
//! - `reachability`: broken links, and the nodes that are excluded because of them
//! - `isolation`: live nodes that are Down because no link reaches them; `stalls`: paths on which
//!   every link times out
//! - `reincarnation`: reincarnation and name conflicts
//! - `leave`: graceful leave; `joiners`: the nodes for which it may have to wait
//! - `log`: rate-limited and deduplicated logging

mod accepting;
mod clock_sync;
mod crash_detection;
mod dialing;
mod exits;
mod fence;
#[cfg(test)]
mod fixtures;
mod founding;
mod identity;
mod incompatible_nodes;
mod introductions;
mod isolation;
mod joiners;
mod keep_majority;
mod leave;
mod links;
mod log;
pub mod membership;
mod reachability;
mod reincarnation;
mod seed_addrs;
mod seeds;
mod stalls;
pub mod tcp_fallback;
#[cfg(test)]
mod test_network;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

pub use self::clock_sync::ClockSample;
use self::clock_sync::ClockSync;
use self::crash_detection::CrashDetection;
pub use self::dialing::DialResult;
use self::dialing::{Dialer, PendingDial};
use self::exits::Exits;
use self::founding::Founding;
use self::identity::Identity;
pub use self::identity::OtherCluster;
use self::incompatible_nodes::Compatibility;
use self::introductions::Introductions;
use self::isolation::Isolation;
use self::joiners::Joiners;
pub use self::leave::LeaveOutcome;
use self::leave::LeaveState;
use self::links::ActiveLink;
use self::log::{Level, MembershipLog};
use self::membership::{LiveNode, Membership, MembershipEvent};
use self::reachability::Reachability;
use self::seeds::Seeds;
use self::stalls::Stalls;
use crate::config::ClusterConfig;
use crate::counters::ClusterStats;
use crate::error::StartError;
use crate::event::ClusterEvent;
use crate::link::Link;
use crate::link::handshake::Hello;
use crate::primitives::addr::canonical;
use crate::primitives::clock::WallMs;
use crate::primitives::id::{Incarnation, NodeId, Origin};
use crate::primitives::member::{GoneReason, Member, MemberDetails, MemberState};
use crate::primitives::probe::Probe;

/// An action for the shell to perform.
#[derive(Debug)]
pub enum Output {
    /// Resolve a seed's name, then call [`Core::handle_resolved`].
    Resolve {
        /// The seed's index.
        seed: usize,
        /// Its name, as `host:port`.
        name: String,
    },
    /// Connect to an address and perform the handshake, then call [`Core::handle_dial_result`].
    Dial {
        /// The dial's number.
        number: u64,
        /// The address.
        to: SocketAddr,
        /// The hello to send.
        hello: Box<Hello>,
    },
    /// Start or restart gossip under the current identity, then call
    /// [`Core::handle_gossip_started`].
    StartGossip,
    /// Begin a gossip exchange with an address.
    GossipWith(SocketAddr),
    /// Send a liveness probe as a datagram, from the gossip socket.
    SendProbe(SocketAddr, Probe),
    /// Publish by gossip that this node has left.
    PublishLeft,
    /// Publish by gossip the live nodes to which this node has no link, replacing the previous set.
    PublishBrokenLinks(BTreeSet<Origin>),
    /// Publish by gossip the working links that may bypass a broken one, replacing the previous set.
    PublishWorkingLinks(BTreeSet<Origin>),
    /// Set the offset of cluster time from this machine's wall clock, in milliseconds, replacing
    /// the previous one.
    CorrectClock(i64),
    /// Something was queued on a link: send it.
    Send(Link),
    /// A link was stopped: close its connection.
    Close(Link),
    /// Announce the close of the idle connection with this number, and close it.
    CloseIdle(u64),
    /// Emit an event to the layer above.
    Emit(ClusterEvent),
    /// Joining has finished: either the node is running or it must not start.
    Started(Result<(), StartError>),
}

/// A node's lifecycle phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The node is probing its seeds and has no links. Its incarnation may still change.
    Starting,
    /// The node gossips and accepts links.
    Running,
    /// The node is leaving gracefully, and accepts no new links.
    Leaving,
}

/// The core's timers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// Probe the seeds again.
    Probe,
    /// Redial a member.
    Redial(NodeId),
    /// Allow another notice to a Gone incarnation.
    Notice(Origin),
    /// Check the read timeout and heartbeat of the link with this number.
    CheckLink(NodeId, u64),
    /// Take a new incarnation, if one was requested.
    Reincarnate,
    /// Check whether the graceful leave has finished.
    Leave,
    /// Probe the members that may have crashed or exited.
    CrashChecks,
    /// End the time for which a node without seeds listens for a running cluster.
    EndListening,
    /// Stop, if this node has met an incompatible node and still no ready one.
    StopIfIncompatible,
}

/// The cluster protocol state of one node.
pub struct Core {
    config: Rc<ClusterConfig>,
    now: Duration,
    started_at: Duration,
    me: Member,
    phase: Phase,
    rng: SmallRng,
    membership: Membership,
    links: BTreeMap<NodeId, ActiveLink>,
    /// Incarnations whose last link was lost and not replaced, so that nothing proves they are
    /// alive.
    lost_links: BTreeSet<Origin>,
    crash_detection: CrashDetection,
    exits: Exits,
    reachability: Reachability,
    isolation: Isolation,
    stalls: Stalls,
    clock_sync: ClockSync,
    last_link: u64,
    /// How many links were registered in this gossip round.
    new_links: usize,
    dials: BTreeMap<u64, PendingDial>,
    last_dial: u64,
    dialers: BTreeMap<NodeId, Dialer>,
    /// Incarnations with a Gone notice in progress.
    notices: BTreeSet<Origin>,
    seeds: Seeds,
    founding: Founding,
    identity: Identity,
    introductions: Introductions,
    compatibility: Compatibility,
    /// This node must take an incarnation above this one.
    reincarnate_above: Option<Incarnation>,
    reincarnated_at: Option<Duration>,
    is_superseded: bool,
    leave_state: Option<LeaveState>,
    joiners: Joiners,
    timers: BTreeSet<(Duration, Timer)>,
    outputs: VecDeque<Output>,
    log: MembershipLog,
    /// Counters, which the shells also update.
    pub(crate) stats: ClusterStats,
}

impl Core {
    /// Creates a node that has not started. `wall` and `seed` determine its incarnation, and `seed`
    /// determines all its random choices.
    pub fn new(config: Rc<ClusterConfig>, now: Duration, wall: WallMs, seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let incarnation = Incarnation::draw(wall.0, rng.random());
        let me = Member {
            node: config.node.clone(),
            incarnation,
            addr: config.advertise,
        };
        Self {
            now,
            started_at: now,
            phase: Phase::Starting,
            rng,
            membership: Membership::new(me.clone(), &config),
            me,
            links: BTreeMap::new(),
            lost_links: BTreeSet::new(),
            crash_detection: CrashDetection::default(),
            exits: Exits::default(),
            reachability: Reachability::default(),
            isolation: Isolation::default(),
            stalls: Stalls::new(&config),
            clock_sync: ClockSync::new(wall, now),
            last_link: 0,
            new_links: 0,
            dials: BTreeMap::new(),
            last_dial: 0,
            dialers: BTreeMap::new(),
            notices: BTreeSet::new(),
            seeds: Seeds::new(&config.seeds),
            founding: Founding::default(),
            identity: Identity::new(&config),
            introductions: Introductions::default(),
            compatibility: Compatibility::default(),
            reincarnate_above: None,
            reincarnated_at: None,
            is_superseded: false,
            leave_state: None,
            joiners: Joiners::default(),
            timers: BTreeSet::new(),
            outputs: VecDeque::new(),
            log: MembershipLog::new(&config.node),
            stats: ClusterStats::default(),
            config,
        }
    }

    /// This node's identity, with its current incarnation.
    pub fn me(&self) -> &Member {
        &self.me
    }

    /// The current lifecycle phase.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The other members that are not Gone, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = (&Member, MemberState)> {
        self.membership.members()
    }

    /// Returns the details of the other members that are not Gone, sorted by name. `udp_blocked`
    /// holds the addresses from which no datagrams arrive.
    pub fn details(&self, now: Duration, udp_blocked: &BTreeSet<SocketAddr>) -> Vec<MemberDetails> {
        let details = |(member, state): (&Member, MemberState)| {
            let active = self
                .links
                .get(&member.node)
                .filter(|active| active.link.peer() == member);
            let clock = active.and_then(|active| active.clock);
            MemberDetails {
                member: member.clone(),
                state,
                state_for: self
                    .membership
                    .since(&member.node)
                    .map_or(Duration::ZERO, |since| now.saturating_sub(since)),
                linked_for: active.map(|active| now.saturating_sub(active.established_at)),
                round_trip: clock.map(|clock| clock.round_trip),
                clock_ahead_ms: clock.map(|clock| clock.ahead_ms),
                is_left_out: self.reachability.is_excluded(member),
                has_datagrams: !udp_blocked.contains(&canonical(member.addr)),
                version: self.membership.version(&member.node).map(str::to_owned),
                zone: self.membership.zone(&member.node).map(str::to_owned),
            }
        };
        self.members().map(details).collect()
    }

    /// The origins that are known to be Gone and remembered, the oldest first.
    pub fn gone(&self) -> impl Iterator<Item = Origin> {
        self.membership.gone()
    }

    /// Returns the next action for the shell.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// The time of the next timer, at which the shell must call `handle_time`.
    pub fn next_wake(&self) -> Option<Duration> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Advances time and runs all timers that are due.
    pub fn handle_time(&mut self, now: Duration) {
        self.now = self.now.max(now);
        while self.next_wake().is_some_and(|at| at <= self.now)
            && let Some((_, timer)) = self.timers.pop_first()
        {
            match timer {
                Timer::Probe => self.probe_seeds(),
                Timer::Redial(node) => self.dial_if_due(&node),
                Timer::Notice(origin) => {
                    self.notices.remove(&origin);
                }
                Timer::CheckLink(node, number) => self.check_link(&node, number),
                Timer::Reincarnate => self.reincarnate_if_requested(),
                Timer::Leave => {}
                Timer::CrashChecks => self.advance_checks(),
                Timer::EndListening => self.handle_listening_timeout(),
                Timer::StopIfIncompatible => self.stop_if_incompatible(),
            }
        }
    }

    /// Handles the start of a gossip round. `wall` is this machine's wall clock time.
    pub fn handle_round(&mut self, now: Duration, wall: WallMs) {
        self.now = self.now.max(now);
        self.log_pause();
        self.new_links = 0;
        self.record_link_traffic();
        self.membership.handle_tick(self.now);
        self.process_membership_events();
        self.sync_dialers();
        self.redial_idle_connections();
        self.update_reachability();
        self.detect_mismatched_nodes();
        self.review_contacts();
        self.report_founding_obstacle();
        self.detect_clock_step(wall);
        self.sync_clock();
        let unnotified: Vec<Member> = self.membership.unnotified().cloned().collect();
        for member in unnotified {
            self.send_gone_notice(member);
        }
        for addr in self
            .membership
            .addrs_to_contact(&self.seed_addrs(), &mut self.rng)
        {
            self.outputs.push_back(Output::GossipWith(addr));
        }
    }

    /// Handles the complete set of incarnations that gossip currently reports as alive.
    pub fn handle_live(&mut self, now: Duration, live: &[LiveNode]) {
        self.now = self.now.max(now);
        self.log_pause();
        self.membership.handle_live(self.now, live);
        self.process_membership_events();
    }

    /// Handles the number of each incarnation's latest gossip heartbeat.
    pub fn handle_heartbeats(&mut self, now: Duration, heartbeats: &[(Origin, u64)]) {
        self.now = self.now.max(now);
        self.record_heartbeats(heartbeats);
        self.introductions.handle_round(heartbeats);
        self.membership.handle_heartbeats(self.now, heartbeats);
        self.process_membership_events();
    }

    /// Marks an origin as Gone because a peer reported it to the layer above. The origin is never
    /// readmitted, and is notified if it turns out to be alive.
    pub fn declare_gone(&mut self, now: Duration, origin: Origin, reason: GoneReason) {
        self.now = self.now.max(now);
        self.membership.handle_declared_gone(origin, reason);
        self.process_membership_events();
    }

    /// Returns whether `line` has not been logged before, and records it.
    pub(crate) fn should_log_once(&mut self, line: String) -> bool {
        self.log.should_log_once(line)
    }

    fn since_start(&self) -> Duration {
        self.now.saturating_sub(self.started_at)
    }

    fn set_timer(&mut self, wait: Duration, timer: Timer) {
        self.timers.insert((self.now + wait, timer));
    }

    fn emit(&mut self, event: ClusterEvent) {
        // The layer above no longer consumes events during a leave.
        if self.phase != Phase::Leaving {
            self.outputs.push_back(Output::Emit(event));
        }
    }

    fn is_up(&self, node: &NodeId) -> bool {
        matches!(self.membership.member(node), Some((_, MemberState::Up)))
    }

    fn process_membership_events(&mut self) {
        let (mut has_changed, mut is_any_up) = (false, false);
        while let Some(event) = self.membership.poll_event() {
            has_changed = true;
            match event {
                MembershipEvent::Up(member) => {
                    is_any_up = true;
                    self.log.state_change(
                        self.now,
                        &member,
                        Level::Info,
                        format_args!("{} is up", member.node),
                    );
                    self.emit(ClusterEvent::MemberUp(member));
                }
                MembershipEvent::Down(member) => {
                    let advice = "Restart it if its process has exited; otherwise check its machine and network";
                    self.handle_member_down(member, advice);
                }
                MembershipEvent::Isolated(member) => {
                    let advice = "Its gossip (UDP) arrives, but its links (TCP) do not work: check \
                                  its firewall, its `advertise` setting and the MTU";
                    self.handle_member_down(member, advice);
                }
                MembershipEvent::Crashed(member) => {
                    let advice = "Its port refuses connections, so its process has probably \
                                  exited: restart it, or else check the firewalls";
                    self.handle_member_crashed(member, advice);
                }
                MembershipEvent::Exited(member) => {
                    self.handle_member_crashed(member, "Its process has exited: restart it");
                }
                MembershipEvent::Gone(member, reason) => self.handle_member_gone(member, reason),
                MembershipEvent::Suspended(member) => {
                    self.remove_member(&member, GoneReason::GraceOver);
                    self.emit(ClusterEvent::MemberSuspended(member));
                }
                MembershipEvent::Fenced(member, reason) => {
                    self.end_exit_detection(&member, reason);
                    self.emit(ClusterEvent::MemberFenced(member.origin(), reason));
                }
                MembershipEvent::Returning(_) => {
                    self.request_reincarnation(self.me.incarnation, self.me.incarnation);
                }
                MembershipEvent::Superseded(by) => self.handle_superseded(by),
            }
        }
        if is_any_up {
            self.dial_all_waiting();
        }
        if has_changed {
            self.sync_dialers();
            self.answer_check_requests();
        }
    }

    fn handle_member_crashed(&mut self, member: Member, advice: &str) {
        self.founding.record_crash(&member);
        self.emit(ClusterEvent::MemberCrashed(member.origin()));
        self.handle_member_down(member, advice);
    }

    fn handle_member_down(&mut self, member: Member, advice: &str) {
        let (node, grace) = (&member.node, self.config.grace);
        let line = format_args!(
            "{node} is not responding; its ephemeral entries are hidden until it returns, and are \
             removed if it does not return within {grace:?}. {advice}"
        );
        self.log
            .state_change(self.now, &member, Level::Warning, line);
        self.emit(ClusterEvent::MemberDown(member));
    }

    fn handle_member_gone(&mut self, member: Member, reason: GoneReason) {
        self.remove_member(&member, reason);
        self.emit(ClusterEvent::MemberGone(member, reason));
    }

    fn remove_member(&mut self, member: &Member, reason: GoneReason) {
        self.end_exit_detection(member, reason);
        let description = self.log.member_gone(member, reason);
        self.log.forget(&member.node);
        self.lost_links.remove(&member.origin());
        if self
            .links
            .get(&member.node)
            .is_some_and(|active| active.link.peer().incarnation == member.incarnation)
        {
            self.drop_link(&member.node, description);
        }
        self.remove_dialer(member);
        self.stalls.forget(member.origin());
        // The layer above has nothing to recover from a member that has never had a link.
        if self.crash_detection.forget(member.origin()) && reason == GoneReason::Superseded {
            self.emit(ClusterEvent::MemberCrashed(member.origin()));
        }
    }
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core")
            .field("me", &self.me)
            .field("phase", &self.phase)
            .field("links", &self.links)
            .finish_non_exhaustive()
    }
}

//! The cluster protocol core: a state machine without IO that tracks which nodes are alive, which are linked, and which
//! must be dialed and when.
//!
//! Its inputs are gossip, dial results, hellos, link failures and time. Its outputs are actions for the shell. After
//! each input, the shell polls outputs until there are none, and calls the core again at [`Core::next_wake`]. The core
//! opens no socket and reads no clock: production drives it from [`net`](crate::net), and a simulation from its own
//! network.
//!
//! Times are relative to an arbitrary fixed point, the same for all inputs. Invariants: `MemberUp` is emitted before
//! the member's `LinkUp`; a link that is not registered here is stopped; and a member's link is stopped before
//! `MemberGone` is emitted, so that nothing more arrives from it.
//!
//! # Layout
//! - [`membership`]: Up, Down and Gone
//! - `seeds`: joining through seeds
//! - `dialing`: outbound connections, and which node of a pair dials; `answering`: inbound handshakes
//! - `links`: link registration, heartbeats and closing
//! - `clocks`: cluster time
//! - [`detour`]: TCP fallback for gossip
//! - `reach`: broken links, and the nodes that are excluded because of them
//! - `identity`: reincarnation and name conflicts
//! - `leaving`: graceful leave
//! - `told`: rate-limited and deduplicated logging

mod answering;
mod clocks;
pub mod detour;
mod dialing;
mod identity;
mod leaving;
mod links;
pub mod membership;
mod reach;
mod seeds;
mod told;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use self::clocks::Clocks;
pub use self::clocks::Reading;
pub use self::dialing::Reached;
use self::dialing::{Call, Dialer};
use self::leaving::Farewell;
pub use self::leaving::Parting;
use self::links::Kept;
use self::membership::{Membership, MembershipEvent, Sighting};
use self::reach::Reach;
use self::seeds::Seeds;
use self::told::{Level, Told};
use crate::clock::WallMs;
use crate::config::ClusterConfig;
use crate::counters::ClusterStats;
use crate::error::StartError;
use crate::event::ClusterEvent;
use crate::id::{Incarnation, NodeId, Origin};
use crate::link::Link;
use crate::link::handshake::Hello;
use crate::member::{GoneReason, Member, MemberDetails, MemberState};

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
    /// Connect to an address and perform the handshake, then call [`Core::handle_called`].
    Call {
        /// The dial's number.
        number: u64,
        /// The address.
        to: SocketAddr,
        /// The hello to send.
        hello: Box<Hello>,
    },
    /// Start or restart gossip under the current identity, then call [`Core::handle_gossip_begun`].
    Gossip,
    /// Begin a gossip exchange with an address.
    Greet(SocketAddr),
    /// Publish by gossip that this node has left.
    SayLeft,
    /// Publish by gossip the live nodes to which this node has no link, replacing the previous set.
    SayBroken(BTreeSet<Origin>),
    /// Set the offset of cluster time from this machine's wall clock, in milliseconds, replacing the previous one.
    CorrectClock(i64),
    /// Something was queued on a link: send it.
    Send(Link),
    /// A link was stopped: close its connection.
    Close(Link),
    /// Emit an event to the layer above.
    Tell(ClusterEvent),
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
    Dial(NodeId),
    /// Allow another notice to a Gone incarnation.
    Notice(Origin),
    /// Check the read timeout and heartbeat of the link with this number.
    Pulse(NodeId, u64),
    /// Take a new incarnation, if one was requested.
    Reincarnate,
    /// Check whether the graceful leave has finished.
    Leave,
}

/// The cluster protocol state of one node.
pub struct Core {
    config: Rc<ClusterConfig>,
    now: Duration,
    began: Duration,
    me: Member,
    phase: Phase,
    rng: SmallRng,
    membership: Membership,
    links: BTreeMap<NodeId, Kept>,
    /// Incarnations whose last link was lost and not replaced, so that nothing proves they are alive.
    lost_links: BTreeSet<Origin>,
    reach: Reach,
    clocks: Clocks,
    last_link: u64,
    calls: BTreeMap<u64, Call>,
    last_call: u64,
    dialers: BTreeMap<NodeId, Dialer>,
    /// Incarnations with a Gone notice in progress.
    notices: BTreeSet<Origin>,
    seeds: Seeds,
    /// This node must take an incarnation above this one.
    wanted_above: Option<Incarnation>,
    reincarnated_at: Option<Duration>,
    is_superseded: bool,
    farewell: Option<Farewell>,
    timers: BTreeSet<(Duration, Timer)>,
    outputs: VecDeque<Output>,
    told: Told,
    /// Counters, which the shells also update.
    pub(crate) stats: ClusterStats,
}

impl Core {
    /// Creates a node that has not started. `wall` and `seed` determine its incarnation, and `seed` determines all its
    /// random choices.
    pub fn new(config: Rc<ClusterConfig>, now: Duration, wall: WallMs, seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let incarnation = Incarnation::draw(wall.0, rng.random());
        let me = Member { node: config.node.clone(), incarnation, addr: config.advertise };
        Self {
            now,
            began: now,
            phase: Phase::Starting,
            rng,
            membership: Membership::new(me.clone(), &config),
            me,
            links: BTreeMap::new(),
            lost_links: BTreeSet::new(),
            reach: Reach::default(),
            clocks: Clocks::new(wall, now),
            last_link: 0,
            calls: BTreeMap::new(),
            last_call: 0,
            dialers: BTreeMap::new(),
            notices: BTreeSet::new(),
            seeds: Seeds::new(&config.seeds),
            wanted_above: None,
            reincarnated_at: None,
            is_superseded: false,
            farewell: None,
            timers: BTreeSet::new(),
            outputs: VecDeque::new(),
            told: Told::new(&config.node),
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

    /// Returns the details of the other members that are not Gone, sorted by name. `silent` holds the addresses from
    /// which no datagrams arrive.
    pub fn details(&self, now: Duration, silent: &BTreeSet<SocketAddr>) -> Vec<MemberDetails> {
        let details = |(member, state): (&Member, MemberState)| {
            let kept = self.links.get(&member.node).filter(|kept| kept.link.peer() == member);
            let clock = kept.and_then(|kept| kept.clock);
            MemberDetails {
                member: member.clone(),
                state,
                state_for: self
                    .membership
                    .since(&member.node)
                    .map_or(Duration::ZERO, |since| now.saturating_sub(since)),
                linked_for: kept.map(|kept| now.saturating_sub(kept.made)),
                round_trip: clock.map(|clock| clock.round_trip),
                clock_ahead_ms: clock.map(|clock| clock.ahead_ms),
                is_left_out: self.reach.is_left_out(member),
                has_datagrams: !silent.contains(&member.addr),
                version: self.membership.version(&member.node).map(str::to_owned),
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
                Timer::Probe => self.probe_missing(),
                Timer::Dial(node) => self.dial_if_due(&node),
                Timer::Notice(origin) => {
                    self.notices.remove(&origin);
                }
                Timer::Pulse(node, number) => self.feel_pulse(&node, number),
                Timer::Reincarnate => self.reincarnate_if_wanted(),
                Timer::Leave => {}
            }
        }
    }

    /// Handles the start of a gossip round. `wall` is this machine's wall clock time.
    pub fn handle_round(&mut self, now: Duration, wall: WallMs) {
        self.now = self.now.max(now);
        self.tell_pause();
        for kept in self.links.values() {
            self.membership.handle_heard(self.now, kept.link.peer(), kept.link.last_heard());
        }
        self.membership.handle_tick(self.now);
        self.follow_membership();
        self.sync_dialers();
        self.look_at_links();
        self.notice_strangers();
        self.notice_step(wall);
        self.follow_clocks();
        let returned: Vec<Member> = self.membership.returned().cloned().collect();
        for member in returned {
            self.tell_gone(member);
        }
        for addr in self.membership.to_greet(&self.seed_addrs(), &mut self.rng) {
            self.outputs.push_back(Output::Greet(addr));
        }
    }

    /// Handles the complete set of incarnations that gossip currently reports as alive.
    pub fn handle_live(&mut self, now: Duration, live: &[Sighting]) {
        self.now = self.now.max(now);
        self.tell_pause();
        self.membership.handle_live(self.now, live);
        self.follow_membership();
    }

    /// Marks an origin as Gone because a peer reported it to the layer above. The origin is never readmitted, and is
    /// notified if it turns out to be alive.
    pub fn declare_gone(&mut self, now: Duration, origin: Origin, reason: GoneReason) {
        self.now = self.now.max(now);
        self.membership.handle_declared_gone(origin, reason);
        self.follow_membership();
    }

    /// Returns whether `line` has not been logged before, and records it.
    pub(crate) fn is_news(&mut self, line: String) -> bool {
        self.told.is_news(line)
    }

    fn since_start(&self) -> Duration {
        self.now.saturating_sub(self.began)
    }

    fn call_after(&mut self, wait: Duration, timer: Timer) {
        self.timers.insert((self.now + wait, timer));
    }

    fn tell(&mut self, event: ClusterEvent) {
        // The layer above no longer consumes events during a leave.
        if self.phase != Phase::Leaving {
            self.outputs.push_back(Output::Tell(event));
        }
    }

    fn is_up(&self, node: &NodeId) -> bool {
        matches!(self.membership.member(node), Some((_, MemberState::Up)))
    }

    fn follow_membership(&mut self) {
        let (mut has_changed, mut somebody_came) = (false, false);
        while let Some(event) = self.membership.poll_event() {
            has_changed = true;
            match event {
                MembershipEvent::Up(member) => {
                    somebody_came = true;
                    self.told.change(self.now, &member, Level::Info, format_args!("{} is up", member.node));
                    self.tell(ClusterEvent::MemberUp(member));
                }
                MembershipEvent::Down(member) => {
                    let (node, grace) = (&member.node, self.config.grace);
                    let silent = format_args!(
                        "{node} is not responding; its ephemeral entries are hidden until it returns, and are removed \
                         if it does not return within {grace:?}. Restart it if its process has exited; otherwise check \
                         its machine and network"
                    );
                    self.told.change(self.now, &member, Level::Warning, silent);
                    self.tell(ClusterEvent::MemberDown(member));
                }
                MembershipEvent::Gone(member, reason) => self.member_gone(member, reason),
                MembershipEvent::Superseded(by) => self.superseded(by),
            }
        }
        if somebody_came {
            self.dial_all_waiting();
        }
        if has_changed {
            self.sync_dialers();
        }
    }

    fn member_gone(&mut self, member: Member, reason: GoneReason) {
        let words = self.told.gone(&member, reason);
        self.told.forget(&member.node);
        self.lost_links.remove(&member.origin());
        if self.links.get(&member.node).is_some_and(|kept| kept.link.peer().incarnation == member.incarnation) {
            self.drop_link(&member.node, words);
        }
        self.forget_dialer(&member);
        self.tell(ClusterEvent::MemberGone(member, reason));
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

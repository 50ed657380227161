//! Exit detection: evidence that a member's process has ended, which no partition can produce.
//!
//! A refused connection is not such evidence, because a firewall causes it too. But a kernel closes
//! the [idle connections](crate::link::idle) of a dead process with FIN, whereas a firewall resets
//! them or drops their packets. One is opened with each link, and outlives it.
//!
//! A member has *exited* in each of these cases, judged by this node alone:
//! - Its idle connection got an unannounced FIN, no proxy was in between, its link worked until then,
//!   and it answers no [probe](crate::primitives::probe).
//! - It is *local*, that is, its own port is on this machine's loopback interface. Its idle connection
//!   got such a FIN, or has failed and the port is closed, and it answers no probe.
//! - Another process with its name has bound its address.
//!
//! The layer above continues without members that have exited, which is safe only if this node's view
//! of the cluster is current. That is why the link must have worked, and why evidence is ignored for a
//! while after a long pause of this process. Every other loss is *silent*: the member only becomes Down.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tracing::info;

use super::dialing::DialPurpose;
use super::{Core, DialResult, Output, Phase};
use crate::event::ClusterEvent;
use crate::link::Link;
use crate::link::handshake::Refusal;
use crate::link::idle::{Direction, Greeting, IdleEnd};
use crate::primitives::id::{Incarnation, Origin};
use crate::primitives::member::{GoneReason, Member, MemberState};
use crate::primitives::timing::MAX_PROBE_DELAY;

/// How long after the loss of a link a FIN still counts.
const MAX_FIN_DELAY: Duration = Duration::from_secs(2);

/// How long after a long pause of this process a FIN may be one that was queued during it.
const QUEUED_FIN_WINDOW: Duration = Duration::from_secs(1);

/// How long after a long pause of this process its seeds may still lead it to newer nodes.
const REDISCOVERY_WINDOW: Duration = MAX_PROBE_DELAY.saturating_add(Duration::from_secs(2));

/// How long after a member is Gone its successor can still show that it has exited.
const SUCCESSOR_WINDOW: Duration = Duration::from_mins(1);

/// The time between two attempts to open the idle connection of a link.
const REDIAL_INTERVAL: Duration = Duration::from_secs(2);

/// The idle connections, and what they have shown.
#[derive(Debug, Default)]
pub(super) struct Exits {
    peers: BTreeMap<Origin, WatchedPeer>,
    /// The peers to which this node opens the idle connection, because it has dialed the link.
    dials: BTreeMap<Origin, IdleDial>,
    checks: BTreeMap<Origin, ExitCheck>,
    last_connection: u64,
    /// The incarnation with which this process has joined.
    first_incarnation: Option<Incarnation>,
}

/// An incarnation that has sent a greeting, and has not exited.
#[derive(Debug)]
struct WatchedPeer {
    member: Member,
    first_incarnation: Incarnation,
    /// Whether it has bound its advertised address, and no proxy is in front of it.
    owns_address: bool,
    is_local: bool,
    /// There is one for each direction only if both nodes have dialed a link.
    connections: BTreeMap<Direction, IdleConnection>,
    /// When its last link was lost, if it worked until then.
    link_worked_until: Option<Duration>,
    gone_at: Option<Duration>,
}

#[derive(Debug)]
struct IdleConnection {
    number: u64,
    is_direct: bool,
}

#[derive(Debug)]
struct IdleDial {
    /// Whether the current link has its connection. That of an earlier link may have broken unnoticed.
    is_open: bool,
    next_at: Duration,
}

/// The probes of a peer that seems to have exited.
#[derive(Debug)]
struct ExitCheck {
    started_at: Duration,
    /// How many probes were sent in all, and since the last sign of life.
    probes: u32,
    unanswered: u32,
}

impl Exits {
    /// Whether this incarnation is being probed, because it seems to have exited.
    pub(super) fn is_checking(&self, origin: Origin) -> bool {
        self.checks.contains_key(&origin)
    }
}

impl Core {
    // ---- idle connections

    /// How many idle connections are open.
    pub fn idle_connections(&self) -> usize {
        let peers = self.exits.peers.values();
        peers.map(|it| it.connections.len()).sum()
    }

    /// Opens an idle connection together with a link, so that an exit right after it counts too.
    pub(super) fn dial_idle_connection(&mut self, member: &Member) {
        let dial = IdleDial {
            is_open: false,
            next_at: self.now + REDIAL_INTERVAL,
        };
        self.exits.dials.insert(member.origin(), dial);
        let expected = Some(member.node.clone());
        self.start_dial(member.addr, DialPurpose::Idle, expected, None);
    }

    /// Opens the idle connections that links have lost, or never got.
    pub(super) fn redial_idle_connections(&mut self) {
        let dials = self.exits.dials.iter();
        let due = dials.filter(|(_, dial)| !dial.is_open && self.now >= dial.next_at);
        let due: Vec<Origin> = due.map(|(origin, _)| *origin).collect();
        for origin in due {
            let peer = self
                .links()
                .map(Link::peer)
                .find(|it| it.origin() == origin)
                .cloned();
            match peer.filter(|_| self.phase == Phase::Running) {
                Some(peer) => self.dial_idle_connection(&peer),
                None => drop(self.exits.dials.remove(&origin)),
            }
        }
    }

    /// Returns this node's greeting for an idle connection with these addresses.
    pub fn greeting(&mut self, local: Option<SocketAddr>, remote: SocketAddr) -> Greeting {
        let (listen, advertised) = (self.config.listen, self.me.addr);
        let is_wildcard =
            listen.ip().is_unspecified() && (listen.is_ipv6() || advertised.is_ipv4());
        let is_own_ip = local.is_some_and(|local| {
            let (local, advertised) = (local.ip(), advertised.ip());
            local == advertised || local.is_loopback() && advertised.is_loopback()
        });
        let first_incarnation = &mut self.exits.first_incarnation;
        Greeting {
            local,
            remote,
            binds_advertised: listen.port() == advertised.port()
                && (listen.ip() == advertised.ip() || is_wildcard && is_own_ip),
            first_incarnation: *first_incarnation.get_or_insert(self.me.incarnation),
        }
    }

    /// Handles the peer's greeting on an idle connection. Returns the connection's number, or `None`
    /// if it must be closed.
    pub fn handle_greeting(
        &mut self,
        now: Duration,
        peer: &Member,
        direction: Direction,
        ours: &Greeting,
        theirs: &Greeting,
    ) -> Option<u64> {
        self.now = self.now.max(now);
        let origin = peer.origin();
        if self.phase != Phase::Running || self.membership.is_gone(origin) {
            return None;
        }
        let is_direct = ours.matches(theirs);
        if !is_direct {
            self.log_proxy(peer);
        }
        let owns_address = is_direct && theirs.binds_advertised;
        self.exits.last_connection += 1;
        let number = self.exits.last_connection;
        let earlier = self.exits.peers.remove(&origin);
        let mut watched = WatchedPeer {
            member: peer.clone(),
            first_incarnation: theirs.first_incarnation,
            owns_address,
            is_local: owns_address
                && peer.addr.ip().is_loopback()
                && ours.remote.ip().is_loopback(),
            link_worked_until: earlier.as_ref().and_then(|it| it.link_worked_until),
            gone_at: None,
            connections: earlier.map_or_default(|it| it.connections),
        };
        let connection = IdleConnection { number, is_direct };
        if let Some(replaced) = watched.connections.insert(direction, connection) {
            self.outputs.push_back(Output::CloseIdle(replaced.number));
        }
        self.replace_predecessors(&watched);
        self.exits.peers.insert(origin, watched);
        self.set_idle_dial_open(origin, direction, true);
        self.record_sign_of_life(origin);
        Some(number)
    }

    fn set_idle_dial_open(&mut self, origin: Origin, direction: Direction, is_open: bool) {
        if let (Some(dial), Direction::Outbound) = (self.exits.dials.get_mut(&origin), direction) {
            dial.is_open = is_open;
        }
    }

    fn log_proxy(&mut self, peer: &Member) {
        if !peer.node.is_tool() && self.log.should_log_once("a proxy".to_owned()) {
            info!(
                node = %self.me.node, peer = %peer.node,
                "a proxy or address translation is between this node and {}, so its exit cannot be told from \
                 a partition; atomic commands then continue only while most voters are running. This is \
                 logged once",
                peer.node
            );
        }
    }

    /// Forgets the earlier incarnations of a peer. Those of another process at its address have exited.
    fn replace_predecessors(&mut self, successor: &WatchedPeer) {
        let new = &successor.member;
        let earlier = self.exits.peers.values();
        let earlier = earlier
            .filter(|it| it.member.node == new.node && it.member.incarnation < new.incarnation);
        let has_exited = |it: &WatchedPeer| {
            let has_lost_address = it.owns_address && successor.owns_address;
            has_lost_address
                && it.member.addr == new.addr
                && it.first_incarnation != successor.first_incarnation
        };
        let earlier: Vec<_> = earlier
            .map(|it| (it.member.origin(), has_exited(it)))
            .collect();
        for (origin, has_exited) in earlier {
            if has_exited {
                self.report_exit(origin);
            } else if !self.exits.is_checking(origin) {
                self.unwatch(origin);
            }
        }
        self.process_membership_events();
    }

    /// Handles the end of the idle connection with this number.
    pub fn handle_idle_end(&mut self, now: Duration, peer: Origin, number: u64, end: IdleEnd) {
        self.now = self.now.max(now);
        let Some(watched) = self.exits.peers.get_mut(&peer) else {
            return;
        };
        let connections = &mut watched.connections;
        let Some((direction, ended)) = connections
            .extract_if(.., |_, it| it.number == number)
            .next()
        else {
            return;
        };
        self.set_idle_dial_open(peer, direction, false);
        if end == IdleEnd::Fin && ended.is_direct && !self.was_paused_within(QUEUED_FIN_WINDOW) {
            self.start_exit_check(peer);
        }
        self.forget_unwatchable_peers();
    }

    // ---- other evidence

    /// Records whether a link that is about to be dropped has worked until now.
    pub(super) fn record_lost_link(&mut self, link: &Link) {
        let has_worked = self.is_up(&link.peer().node)
            && self.now < link.last_received() + self.config.detection_time()
            && !self.was_paused_within(QUEUED_FIN_WINDOW);
        if let Some(watched) = self.exits.peers.get_mut(&link.peer().origin()) {
            watched.link_worked_until = has_worked.then_some(self.now);
        }
    }

    /// Checks a local member if a dial has found its port closed, or taken by another node. While its
    /// idle connection is open, the refusal is a firewall's.
    pub(super) fn check_local_port(&mut self, origin: Origin, result: &DialResult) {
        let is_released = matches!(
            result,
            DialResult::PortClosed(_) | DialResult::Refused(Refusal::NotYou { .. })
        );
        let watched = self.exits.peers.get(&origin);
        if is_released
            && watched.is_some_and(|it| it.is_local && it.connections.is_empty())
            && !self.was_paused_within(REDISCOVERY_WINDOW)
        {
            self.start_exit_check(origin);
        }
    }

    /// Handles a member that is Gone or suspended, before that is emitted.
    pub(super) fn end_exit_detection(&mut self, member: &Member, reason: GoneReason) {
        let origin = member.origin();
        self.exits.dials.remove(&origin);
        if let Some(watched) = self.exits.peers.get_mut(&origin) {
            watched.gone_at = Some(self.now);
        }
        if reason == GoneReason::Left {
            self.unwatch(origin);
        } else if reason == GoneReason::Superseded
            && (self.exits.checks.get(&origin))
                .is_some_and(|check| self.has_link_with(member) || self.is_timely(origin, check))
        {
            // The FIN is confirmed by the successor, and the layer above is about to drop the member.
            self.report_exit(origin);
        } else if let Some(watched) = self.exits.peers.get_mut(&origin)
            && !watched.is_local
        {
            let connections = std::mem::take(&mut watched.connections).into_values();
            self.outputs
                .extend(connections.map(|it| Output::CloseIdle(it.number)));
        }
        self.forget_unwatchable_peers();
    }

    /// Forgets the peers of which no more evidence is expected.
    fn forget_unwatchable_peers(&mut self) {
        let (membership, checks) = (&self.membership, &self.exits.checks);
        self.exits.peers.retain(|origin, it| {
            !it.connections.is_empty()
                || checks.contains_key(origin)
                || membership
                    .state(&it.member)
                    .is_some_and(|state| state != MemberState::Gone)
                || it
                    .gone_at
                    .is_some_and(|at| self.now < at + SUCCESSOR_WINDOW)
                || membership.is_suspended(&it.member)
        });
    }

    fn unwatch(&mut self, origin: Origin) -> Option<Member> {
        self.exits.checks.remove(&origin);
        let watched = self.exits.peers.remove(&origin)?;
        let connections = watched.connections.into_values();
        self.outputs
            .extend(connections.map(|it| Output::CloseIdle(it.number)));
        Some(watched.member)
    }

    // ---- checks

    /// Whether this process was paused so long, and so recently, that the cluster may have changed
    /// without its knowledge.
    fn was_paused_within(&self, window: Duration) -> bool {
        (self.membership.resumed_at(self.now)).is_some_and(|at| self.now < at + window)
    }

    fn start_exit_check(&mut self, origin: Origin) {
        self.exits.checks.entry(origin).or_insert(ExitCheck {
            started_at: self.now,
            probes: 0,
            unanswered: 0,
        });
        self.schedule_checks();
    }

    /// Handles a message from an incarnation. At the start of a check, it may have been sent just before
    /// the exit, so the probes are only counted anew.
    pub(super) fn record_sign_of_life(&mut self, origin: Origin) {
        self.crash_detection.cancel(origin);
        let required = self.crash_detection.required_probes(origin);
        match self.exits.checks.get_mut(&origin) {
            Some(check) if check.probes < required => check.unanswered = 0,
            Some(_) | None => drop(self.exits.checks.remove(&origin)),
        }
    }

    /// Whether the evidence for a check has arrived while this node's view of the peer was current.
    fn is_timely(&self, origin: Origin, check: &ExitCheck) -> bool {
        self.exits.peers.get(&origin).is_some_and(|it| {
            let worked_until = it.link_worked_until;
            it.is_local || worked_until.is_some_and(|at| check.started_at < at + MAX_FIN_DELAY)
        })
    }

    /// Advances every check by one probe interval.
    pub(super) fn advance_exit_checks(&mut self) {
        let is_current = self.phase == Phase::Running && !self.was_paused_within(QUEUED_FIN_WINDOW);
        for (origin, mut check) in std::mem::take(&mut self.exits.checks) {
            let watched = self.exits.peers.get(&origin).filter(|_| is_current);
            let Some(member) = watched.map(|it| it.member.clone()) else {
                continue;
            };
            // The link of a dead process still delivers what that has sent.
            let is_linked = self.has_link_with(&member);
            let is_void = if is_linked {
                self.now >= check.started_at + self.config.read_timeout
            } else {
                !self.is_timely(origin, &check)
            };
            if is_void {
                continue;
            }
            check.probes += 1;
            check.unanswered += 1;
            if !is_linked && check.unanswered >= self.crash_detection.required_probes(origin) {
                self.report_exit(origin);
            } else {
                self.probe_member(&member);
                self.exits.checks.insert(origin, check);
            }
        }
        self.process_membership_events();
    }

    fn report_exit(&mut self, origin: Origin) {
        if let Some(member) = self.unwatch(origin) {
            if self.membership.state(&member) != Some(MemberState::Up) {
                info!(node = %self.me.node, peer = %member.node, "{} (incarnation {}) was lost earlier. Its \
                    process has exited", member.node, member.incarnation);
            }
            self.crash_detection.cancel(origin);
            self.emit(ClusterEvent::MemberExited(origin));
            self.membership.handle_exit(self.now, &member);
        }
    }
}

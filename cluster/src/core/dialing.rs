//! Outbound connections, and the redial loops that keep a link to each member.
//!
//! In each pair, the node with the smaller name dials. It retries with backoff until the member is
//! Gone. If that produces no link, because the dialing node does not know the other node or cannot
//! reach it, the node with the larger name dials too. Neither dials while a link exists. A *dial*
//! is one connection attempt with its handshake. Its purpose is to probe a seed, to establish a
//! link or its idle connection, to check whether a member has crashed, or to tell a process that its
//! incarnation has been declared Gone.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use tracing::{debug, warn};

use super::{Core, Output, Phase, Timer};
use crate::link::Link;
use crate::link::handshake::{Affiliation, GoneNotice, Hello, HelloReply, Intent, Refusal};
use crate::primitives::backoff::Backoff;
use crate::primitives::id::{NodeId, Origin};
use crate::primitives::member::Member;
use crate::primitives::timing::{HEALTHY_LINK_AGE, NOTICE_INTERVAL};

/// How long a member may be Up without a link before a warning is logged. It exceeds the default
/// detection time.
const UNLINKED_WARNING_DELAY: Duration = Duration::from_secs(6);

/// How long a node waits for the other node to dial before it dials too.
const REVERSE_DIAL_DELAY: Duration = Duration::from_secs(2);

/// The window in which two nodes' dials to each other count as simultaneous. A dial that began during a
/// partition arrives when TCP repeats it, a second or more later, and lasts for the default `connect_timeout`.
const SIMULTANEOUS_DIAL_WINDOW: Duration = Duration::from_secs(2);

/// The outcome of a dial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DialResult {
    /// The remote node accepted this one.
    Accepted {
        /// The remote node.
        member: Member,
        /// The protocol version for this connection.
        version: u16,
        /// Whether the remote node is ready.
        is_ready: bool,
        /// The cluster to which it belongs.
        affiliation: Affiliation,
    },
    /// The remote node has answered a seed probe, and does not count this one to its cluster.
    Unrelated {
        /// The remote node.
        member: Member,
        /// The cluster to which it belongs.
        affiliation: Affiliation,
    },
    /// The remote node refused this one.
    Refused(Refusal),
    /// The connection was refused, with this error: nothing listens there, or a firewall rejects it.
    PortClosed(String),
    /// No headcount node answered, for any other reason.
    Unreachable(String),
}

impl From<HelloReply> for DialResult {
    fn from(reply: HelloReply) -> Self {
        match reply {
            HelloReply::Accepted {
                member,
                version,
                is_ready,
                affiliation,
            } => Self::Accepted {
                member,
                version,
                is_ready,
                affiliation,
            },
            HelloReply::Unrelated {
                member,
                affiliation,
            } => Self::Unrelated {
                member,
                affiliation,
            },
            HelloReply::Refused(refusal) => Self::Refused(refusal),
        }
    }
}

/// A dial in progress.
#[derive(Debug)]
pub(super) struct PendingDial {
    purpose: DialPurpose,
    to: SocketAddr,
    /// The identity that this node sent in its hello.
    identity: Member,
}

/// The purpose of a dial.
#[derive(Debug, Clone)]
pub(super) enum DialPurpose {
    /// To probe the seed with this index.
    Probe(usize),
    /// To link with a member.
    Link(NodeId),
    /// To open an idle connection, which the core learns of from the greeting on it.
    Idle,
    /// To notify an incarnation that it is Gone.
    Notice(Origin),
    /// To test an incarnation's port, for the crash check with this number.
    CrashCheck(Origin, u64),
}

/// The redial state for one incarnation of a peer.
#[derive(Debug)]
pub(super) struct Dialer {
    member: Member,
    backoff: Backoff,
    /// When the last attempt began.
    attempted_at: Duration,
    state: DialState,
    failing_since: Option<Duration>,
    /// The other node that last answered at the member's address.
    found_instead: Option<NodeId>,
    /// Whether the failure to link has been logged.
    has_warned: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum DialState {
    /// The dial with this number is in progress.
    Connecting(u64),
    /// The link with this number is established.
    Linked(u64),
    Waiting(Duration),
}

impl Core {
    /// Starts a dial to a node, and returns its number.
    pub(super) fn start_dial(
        &mut self,
        to: SocketAddr,
        purpose: DialPurpose,
        expected: Option<NodeId>,
        notice: Option<GoneNotice>,
    ) -> u64 {
        let intent = match purpose {
            DialPurpose::Probe(_) | DialPurpose::CrashCheck(..) => Intent::Join,
            DialPurpose::Link(_) => Intent::Link,
            DialPurpose::Idle => Intent::Idle,
            DialPurpose::Notice(_) => Intent::GoneNotice,
        };
        let (cluster, shared_settings) = (self.config.cluster.clone(), self.config.alike.clone());
        let hello = Hello {
            cluster,
            shared_settings,
            member: self.me.clone(),
            intent,
            expected,
            notice,
            is_ready: self.is_ready(),
            affiliation: self.affiliation(),
        };
        self.last_dial += 1;
        let number = self.last_dial;
        self.dials.insert(
            number,
            PendingDial {
                purpose,
                to,
                identity: self.me.clone(),
            },
        );
        self.outputs.push_back(Output::Dial {
            number,
            to,
            hello: Box::new(hello),
        });
        number
    }

    /// Handles the outcome of a dial. Returns the link that the connection now serves, or `None` if
    /// the connection must be closed.
    pub fn handle_dial_result(
        &mut self,
        now: Duration,
        number: u64,
        result: DialResult,
    ) -> Option<Link> {
        self.now = self.now.max(now);
        let PendingDial {
            purpose,
            to,
            identity,
        } = self.dials.remove(&number)?;
        if let DialPurpose::Probe(seed) = purpose {
            self.screen_answer(&result);
            self.record_seed_answer(seed, to, &result);
        }
        self.record_dialed_node(to, &result);
        match purpose {
            DialPurpose::Probe(seed) if self.wins_name_conflict(to, &result) => {
                self.log.warn_duplicate_name(to);
                self.handle_duplicate_name(seed, to);
                None
            }
            DialPurpose::Probe(seed) => {
                if let DialResult::Refused(refusal) = &result {
                    let name = self.seeds.name(seed).to_owned();
                    self.handle_refusal(&format_args!("seed {name}"), &identity, refusal);
                }
                self.handle_probe_result(seed, to, result);
                None
            }
            DialPurpose::Notice(origin) => {
                if let DialResult::Refused(refusal) = &result {
                    self.handle_refusal(&to, &identity, refusal);
                }
                self.set_timer(NOTICE_INTERVAL, Timer::Notice(origin));
                None
            }
            DialPurpose::CrashCheck(origin, check) => {
                self.handle_check_dial(origin, check, &result);
                None
            }
            DialPurpose::Link(node) => self.handle_link_dial(number, &node, &identity, result),
            DialPurpose::Idle => None,
        }
    }

    /// Handles the outcome of a dial that requested a link.
    fn handle_link_dial(
        &mut self,
        number: u64,
        node: &NodeId,
        identity: &Member,
        result: DialResult,
    ) -> Option<Link> {
        let dialer = self.dialers.get(node);
        let dialer = dialer.filter(|dialer| dialer.state == DialState::Connecting(number))?;
        let (origin, was_failing) = (dialer.member.origin(), dialer.failing_since.is_some());
        self.check_local_port(origin, &result);
        let failed = match result {
            DialResult::Accepted { member: peer, .. }
                if self.me.node > *node && self.has_link_with(&peer) =>
            {
                // Both nodes dialed simultaneously. Both keep the connection dialed by the smaller
                // name.
                self.schedule_redial(node);
                return None;
            }
            DialResult::Accepted {
                member: peer,
                version,
                ..
            } if peer.node == *node => {
                let link = self.register_link(identity, &peer, version);
                // If the peer has a new incarnation, its dialer has been replaced by now.
                if let Some(dialer) = self
                    .dialers
                    .get_mut(node)
                    .filter(|dialer| dialer.state == DialState::Connecting(number))
                {
                    dialer.failing_since = None;
                    dialer.found_instead = None;
                    match &link {
                        Some(link) => dialer.state = DialState::Linked(link.number()),
                        None => self.schedule_redial(node),
                    }
                }
                if link.is_some() && (was_failing || peer.origin() != origin) {
                    self.dial_idle_connection(&peer);
                }
                return link;
            }
            DialResult::Accepted { member: peer, .. }
            | DialResult::Unrelated { member: peer, .. } => {
                Refusal::NotYou { actual: peer.node }.to_string()
            }
            DialResult::Refused(refusal) => {
                if let (Refusal::NotYou { actual }, Some(dialer)) =
                    (&refusal, self.dialers.get_mut(node))
                {
                    dialer.found_instead = Some(actual.clone());
                }
                self.handle_refusal(node, identity, &refusal);
                // A restarted seed refuses a link like this, and without UDP nothing else.
                let has_lost_link =
                    |(member, _): (&Member, _)| self.lost_links.contains(&member.origin());
                if refusal == Refusal::Unready
                    && self.membership.member(node).is_some_and(has_lost_link)
                {
                    self.probe_early();
                }
                refusal.to_string()
            }
            DialResult::PortClosed(reason) | DialResult::Unreachable(reason) => reason,
        };
        self.record_dial_failure(node, &failed);
        self.schedule_redial(node);
        None
    }

    /// Whether this node's own dial has just established a link. A dial from the member that
    /// arrives now was started before the member knew of that link.
    pub(super) fn has_just_dialed(&self, member: &Member) -> bool {
        self.links.get(&member.node).is_some_and(|active| {
            let dialer = self.dialers.get(&member.node);
            let is_mine = dialer
                .is_some_and(|dialer| dialer.state == DialState::Linked(active.link.number()));
            is_mine
                && active.link.peer() == member
                && self.now < active.established_at + SIMULTANEOUS_DIAL_WINDOW
        })
    }

    pub(super) fn has_link_with(&self, peer: &Member) -> bool {
        self.links
            .get(&peer.node)
            .is_some_and(|active| active.link.peer() == peer)
    }

    fn record_dial_failure(&mut self, node: &NodeId, error: &str) {
        let Some(dialer) = self.dialers.get_mut(node) else {
            return;
        };
        let since = *dialer.failing_since.get_or_insert(dialer.attempted_at);
        let (me, member) = (&self.me.node, &dialer.member);
        debug!(node = %me, peer = %member.node, addr = %member.addr, error, "no link yet");
        if self.now >= since + UNLINKED_WARNING_DELAY
            && self.reachability.is_broken(member)
            && !std::mem::replace(&mut dialer.has_warned, true)
        {
            warn!(
                node = %me, peer = %member.node, addr = %member.addr,
                "{} is up according to gossip (UDP), but this node cannot connect to {} (TCP): {error}; messages \
                 and requests cannot pass between the two nodes, and data only through others. Check that node's `advertise` setting, and that its TCP port is \
                 open. This node keeps retrying; this warning is logged once",
                member.node, member.addr
            );
        }
    }

    /// Warns if another node answered at the address of a member that has just dialed this node,
    /// and is therefore alive.
    pub(super) fn warn_of_shared_address(&mut self, member: &Member) {
        let dialer = self
            .dialers
            .get_mut(&member.node)
            .filter(|dialer| dialer.member == *member);
        let Some(actual) = dialer.and_then(|dialer| dialer.found_instead.take()) else {
            return;
        };
        let (peer, refusal) = (&member.node, Refusal::NotYou { actual });
        if self.should_log_refusal(&refusal, format!("{peer} refuses: {refusal}")) {
            warn!(node = %self.me.node, peer = %peer, "{peer} refused this node: {refusal}");
        }
    }

    /// Handles a refusal of this node's identity `identity`.
    fn handle_refusal(&mut self, peer: &dyn fmt::Display, identity: &Member, refusal: &Refusal) {
        match refusal {
            Refusal::Gone => self.request_reincarnation(identity.incarnation, identity.incarnation),
            Refusal::StaleIncarnation { known } => {
                self.request_reincarnation(*known, identity.incarnation);
            }
            Refusal::NameInUse { addr, incarnation } => {
                let by = Member {
                    node: identity.node.clone(),
                    incarnation: *incarnation,
                    addr: *addr,
                };
                if by.incarnation > identity.incarnation
                    && by.addr != identity.addr
                    && self.me == *identity
                {
                    self.handle_superseded(by);
                }
            }
            // Usually a successor has taken the port of a node that died. See
            // `warn_of_shared_address` for the rest.
            Refusal::NotYou { .. } => return,
            Refusal::OtherCluster { .. }
            | Refusal::OtherKey
            | Refusal::OtherSetting { .. }
            | Refusal::IncompatibleVersion { .. }
            | Refusal::ClusterFull
            | Refusal::Unready
            | Refusal::Yourself => {}
        }
        if self.should_log_refusal(refusal, format!("{peer} refuses: {refusal}")) {
            warn!(node = %identity.node, peer = %peer, "{peer} refused this node: {refusal}");
        }
    }

    /// Whether a sent or received refusal should be logged and has not been yet. Refusals during a
    /// graceful leave are expected, and are not logged.
    pub(super) fn should_log_refusal(&mut self, refusal: &Refusal, key: String) -> bool {
        let is_expected = matches!(refusal, Refusal::Unready | Refusal::Yourself);
        self.phase != Phase::Leaving && !is_expected && self.log.should_log_once(key)
    }

    // ---- keeping links

    /// Starts a dialer for each member that this node must dial.
    pub(super) fn sync_dialers(&mut self) {
        if self.phase != Phase::Running {
            return;
        }
        let is_new = |member: &&Member| {
            self.should_dial(&member.node)
                && self
                    .dialers
                    .get(&member.node)
                    .is_none_or(|dialer| dialer.member != **member)
        };
        let new: Vec<Member> = self
            .membership
            .members()
            .map(|(member, _)| member)
            .filter(is_new)
            .cloned()
            .collect();
        for member in new {
            let node = member.node.clone();
            let dialer = Dialer {
                member,
                backoff: Backoff::new(self.config.backoff_min, self.config.backoff_max),
                attempted_at: self.now,
                state: DialState::Waiting(self.now),
                failing_since: None,
                found_instead: None,
                has_warned: false,
            };
            self.dialers.insert(node.clone(), dialer);
            self.dial_member(&node);
        }
    }

    /// Whether this node dials a member: either it has the smaller name, or its wait for the
    /// member's dial timed out. If both always dialed, each connection would replace the other and
    /// lose the frames sent on it.
    fn should_dial(&self, node: &NodeId) -> bool {
        let has_waited = || {
            self.unlinked_since(node)
                .is_some_and(|since| self.now >= since + REVERSE_DIAL_DELAY)
        };
        self.me.node < *node || !self.links.contains_key(node) && has_waited()
    }

    /// Redials immediately when a member comes Up. Gossip recovers within a second after a
    /// partition, and links must not wait for the longest backoff.
    pub(super) fn dial_all_waiting(&mut self) {
        let is_waiting = |dialer: &Dialer| matches!(dialer.state, DialState::Waiting(_));
        let waiting = self.dialers.iter().filter(|(_, dialer)| is_waiting(dialer));
        let waiting: Vec<NodeId> = waiting.map(|(node, _)| node.clone()).collect();
        for node in waiting {
            if let Some(dialer) = self.dialers.get_mut(&node) {
                dialer.backoff.reset();
            }
            self.dial_member(&node);
        }
    }

    pub(super) fn dial_if_due(&mut self, node: &NodeId) {
        if self
            .dialers
            .get(node)
            .is_some_and(|dialer| matches!(dialer.state, DialState::Waiting(at) if self.now >= at))
        {
            self.dial_member(node);
        }
    }

    fn dial_member(&mut self, node: &NodeId) {
        if self.phase != Phase::Running {
            return;
        }
        if !self.should_dial(node) {
            self.dialers.remove(node);
            return;
        }
        let Some(dialer) = self.dialers.get_mut(node) else {
            return;
        };
        if let Some(active) = self.links.get(node) {
            // The peer has established the link.
            dialer.state = DialState::Linked(active.link.number());
            return;
        }
        dialer.attempted_at = self.now;
        // A member that keeps failing gets its idle connection only after its link.
        let (member, is_failing) = (dialer.member.clone(), dialer.failing_since.is_some());
        if !is_failing {
            self.dial_idle_connection(&member);
        }
        let number = self.start_dial(
            member.addr,
            DialPurpose::Link(node.clone()),
            Some(node.clone()),
            None,
        );
        if let Some(dialer) = self.dialers.get_mut(node) {
            dialer.state = DialState::Connecting(number);
        }
    }

    fn schedule_redial(&mut self, node: &NodeId) {
        let Some(dialer) = self.dialers.get_mut(node) else {
            return;
        };
        if self.now >= dialer.attempted_at + HEALTHY_LINK_AGE {
            dialer.backoff.reset();
        }
        let at = self.now + dialer.backoff.next_delay(&mut self.rng);
        dialer.state = DialState::Waiting(at);
        self.timers.insert((at, Timer::Redial(node.clone())));
    }

    /// Stops dialing a member that is Gone.
    pub(super) fn remove_dialer(&mut self, member: &Member) {
        if self
            .dialers
            .get(&member.node)
            .is_some_and(|dialer| dialer.member == *member)
        {
            self.dialers.remove(&member.node);
        }
    }

    /// Schedules a redial if this node's dialer was using the link that ended.
    pub(super) fn redial_after_link_end(&mut self, link: &Link) {
        let node = &link.peer().node;
        if self
            .dialers
            .get(node)
            .is_some_and(|dialer| dialer.state == DialState::Linked(link.number()))
        {
            self.schedule_redial(node);
        }
    }

    // ---- notices

    /// Notifies a live incarnation that is Gone here, or lower than another, that it must take a
    /// new one. Each incarnation has at most one notice in progress.
    pub(super) fn send_gone_notice(&mut self, member: Member) {
        let origin = member.origin();
        if self.notices.insert(origin) {
            let notice = GoneNotice::new(&member, self.membership.highest(&member.node));
            self.start_dial(
                member.addr,
                DialPurpose::Notice(origin),
                Some(member.node),
                Some(notice),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::fixtures::{peer, running_core};
    use crate::link::handshake::PROTOCOL_MAX;

    fn dialing_a_member() -> (Core, Member) {
        let (mut core, member) = (running_core("a"), peer(0));
        core.membership.handle_contact(Duration::ZERO, &member);
        core.process_membership_events();
        (core, member)
    }

    #[test]
    fn a_member_that_refuses_a_link_is_dialed_again() {
        let (mut core, _) = dialing_a_member();
        let refused = DialResult::Refused(Refusal::Unready);
        core.handle_dial_result(Duration::ZERO, core.last_dial, refused);
        let is_dialing = |core: &Core| {
            let mut dials = core.dials.values();
            dials.any(|dial| matches!(dial.purpose, DialPurpose::Link(_)))
        };
        assert!(!is_dialing(&core));
        core.handle_time(Duration::from_secs(1));
        assert!(is_dialing(&core));
    }

    #[test]
    fn another_node_at_a_members_address_is_reported_only_if_the_member_is_alive() {
        for is_alive in [false, true] {
            let (now, (mut core, member)) = (Duration::ZERO, dialing_a_member());
            let refusal = Refusal::NotYou {
                actual: NodeId::new("successor").unwrap(),
            };
            core.handle_dial_result(now, core.last_dial, DialResult::Refused(refusal.clone()));
            if is_alive {
                core.handle_accepted(now, &core.me.clone(), &member, PROTOCOL_MAX);
            }
            let was_logged = !core.log.should_log_once(format!("n0 refuses: {refusal}"));
            assert_eq!(was_logged, is_alive);
        }
    }
}

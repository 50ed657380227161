//! Outbound connections, and the redial loops that keep a link to each member.
//!
//! In each pair, the node with the smaller name dials. It retries with backoff until the member is Gone. If no link
//! results, because it does not know the other node or cannot reach it, the other node dials too. Neither dials while a
//! link exists. A *dial* is one connection attempt with its handshake. It probes a seed, establishes a link, or
//! notifies an incarnation that it is Gone.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use tracing::{debug, warn};

use super::{Core, Output, Phase, Timer};
use crate::backoff::Backoff;
use crate::id::{NodeId, Origin};
use crate::link::Link;
use crate::link::handshake::{Hello, Intent, Notice, Refusal};
use crate::member::Member;
use crate::pace::{GOOD_LINK, NOTICE_PAUSE};

/// How long a member may be Up without a link before a warning is logged. It exceeds the default detection time.
const UNLINKED: Duration = Duration::from_secs(6);

/// How long a node waits for the other node to dial before it dials too.
const WAITS_FOR_CALL: Duration = Duration::from_secs(2);

/// The window in which two nodes' dials to each other count as simultaneous.
const CROSSING: Duration = Duration::from_secs(1);

/// The outcome of a dial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reached {
    /// The remote node accepted this one, with this protocol version.
    Accepted(Member, u16),
    /// The remote node refused this one.
    Refused(Refusal),
    /// No headcount node answered, for this reason.
    Nobody(String),
}

/// A dial in progress.
#[derive(Debug)]
pub(super) struct Call {
    purpose: Purpose,
    to: SocketAddr,
    /// The identity that this node sent in its hello.
    used: Member,
}

/// The purpose of a dial.
#[derive(Debug, Clone)]
pub(super) enum Purpose {
    /// To probe the seed with this index.
    Probe(usize),
    /// To link with a member.
    Link(NodeId),
    /// To notify an incarnation that it is Gone.
    Notice(Origin),
}

/// The redial state for one incarnation of a peer.
#[derive(Debug)]
pub(super) struct Dialer {
    member: Member,
    backoff: Backoff,
    /// When the last attempt began.
    began: Duration,
    state: Dialing,
    failing_since: Option<Duration>,
    /// The other node that last answered at the member's address.
    found_instead: Option<NodeId>,
    /// Whether the failure to link has been logged.
    is_told: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Dialing {
    /// The dial with this number is in progress.
    Calling(u64),
    /// The link with this number is established.
    Linked(u64),
    Waiting(Duration),
}

impl Core {
    /// Starts a dial to a node.
    pub(super) fn call(&mut self, to: SocketAddr, purpose: Purpose, expected: Option<NodeId>, notice: Option<Notice>) {
        let intent = match purpose {
            Purpose::Probe(_) => Intent::Join,
            Purpose::Link(_) => Intent::Link,
            Purpose::Notice(_) => Intent::Notice,
        };
        let (cluster, alike) = (self.config.cluster.clone(), self.config.alike.clone());
        let hello = Hello { cluster, alike, member: self.me.clone(), intent, expected, notice };
        self.last_call += 1;
        let number = self.last_call;
        self.calls.insert(number, Call { purpose, to, used: self.me.clone() });
        self.outputs.push_back(Output::Call { number, to, hello: Box::new(hello) });
    }

    /// Handles the outcome of a dial. Returns the link that the connection now serves, or `None` if the connection must
    /// be closed.
    pub fn handle_called(&mut self, now: Duration, number: u64, reached: Reached) -> Option<Link> {
        self.now = self.now.max(now);
        let Call { purpose, to, used } = self.calls.remove(&number)?;
        match purpose {
            Purpose::Probe(seed) if self.keeps_name_against(to, &reached) => {
                self.told.namesake(to);
                self.probed_namesake(seed, to);
                None
            }
            Purpose::Probe(seed) => {
                if let Reached::Refused(refusal) = &reached {
                    let name = self.seeds.name(seed).to_owned();
                    self.refused(&format_args!("seed {name}"), &used, refusal);
                }
                self.probed(seed, to, reached);
                None
            }
            Purpose::Notice(origin) => {
                if let Reached::Refused(refusal) = &reached {
                    self.refused(&to, &used, refusal);
                }
                self.call_after(NOTICE_PAUSE, Timer::Notice(origin));
                None
            }
            Purpose::Link(node) => self.dialled(number, &node, &used, reached),
        }
    }

    /// Handles the outcome of a dial that requested a link.
    fn dialled(&mut self, number: u64, node: &NodeId, used: &Member, reached: Reached) -> Option<Link> {
        if self.dialers.get(node).is_none_or(|dialer| dialer.state != Dialing::Calling(number)) {
            return None;
        }
        let failed = match reached {
            Reached::Accepted(peer, _) if self.me.node > *node && self.has_link_with(&peer) => {
                // Both nodes dialed simultaneously. Both keep the connection dialed by the smaller name.
                self.wait_to_dial(node);
                return None;
            }
            Reached::Accepted(peer, version) if peer.node == *node => {
                let link = self.link_with(used, &peer, version);
                // If the peer has a new incarnation, its dialer has been replaced by now.
                if let Some(dialer) =
                    self.dialers.get_mut(node).filter(|dialer| dialer.state == Dialing::Calling(number))
                {
                    dialer.failing_since = None;
                    dialer.found_instead = None;
                    match &link {
                        Some(link) => dialer.state = Dialing::Linked(link.number()),
                        None => self.wait_to_dial(node),
                    }
                }
                return link;
            }
            Reached::Accepted(peer, _) => Refusal::NotYou { actual: peer.node }.to_string(),
            Reached::Refused(refusal) => {
                if let (Refusal::NotYou { actual }, Some(dialer)) = (&refusal, self.dialers.get_mut(node)) {
                    dialer.found_instead = Some(actual.clone());
                }
                self.refused(node, used, &refusal);
                refusal.to_string()
            }
            Reached::Nobody(reason) => reason,
        };
        self.note_failure(node, &failed);
        self.wait_to_dial(node);
        None
    }

    /// Whether this node's own dial has just established a link. A dial from the member that arrives now was started
    /// before the member knew of that link.
    pub(super) fn has_just_called(&self, member: &Member) -> bool {
        self.links.get(&member.node).is_some_and(|kept| {
            let dialer = self.dialers.get(&member.node);
            let is_mine = dialer.is_some_and(|dialer| dialer.state == Dialing::Linked(kept.link.number()));
            is_mine && kept.link.peer() == member && self.now < kept.made + CROSSING
        })
    }

    pub(super) fn has_link_with(&self, peer: &Member) -> bool {
        self.links.get(&peer.node).is_some_and(|kept| kept.link.peer() == peer)
    }

    fn note_failure(&mut self, node: &NodeId, error: &str) {
        let Some(dialer) = self.dialers.get_mut(node) else { return };
        let since = *dialer.failing_since.get_or_insert(dialer.began);
        let (me, member) = (&self.me.node, &dialer.member);
        debug!(node = %me, peer = %member.node, addr = %member.addr, error, "no link yet");
        if self.now >= since + UNLINKED && self.reach.is_broken(member) && !std::mem::replace(&mut dialer.is_told, true)
        {
            warn!(
                node = %me, peer = %member.node, addr = %member.addr,
                "{} is up according to gossip (UDP), but this node cannot connect to {} (TCP): {error}; no data is \
                 replicated between the two nodes. Check that node's `advertise` setting, and that its TCP port is \
                 open. This node keeps retrying; this warning is logged once",
                member.node, member.addr
            );
        }
    }

    /// Warns if another node answered at the address of a member that has just dialed this node, and is therefore
    /// alive.
    pub(super) fn warn_of_shared_address(&mut self, member: &Member) {
        let dialer = self.dialers.get_mut(&member.node).filter(|dialer| dialer.member == *member);
        let Some(actual) = dialer.and_then(|dialer| dialer.found_instead.take()) else { return };
        let (peer, refusal) = (&member.node, Refusal::NotYou { actual });
        if self.is_news_of(&refusal, format!("{peer} refuses: {refusal}")) {
            warn!(node = %self.me.node, peer = %peer, "{peer} refused this node: {refusal}");
        }
    }

    /// Handles a refusal of this node's identity `used`.
    fn refused(&mut self, peer: &dyn fmt::Display, used: &Member, refusal: &Refusal) {
        match refusal {
            Refusal::Gone => self.want_incarnation_above(used.incarnation, used.incarnation),
            Refusal::StaleIncarnation { known } => self.want_incarnation_above(*known, used.incarnation),
            Refusal::NameInUse { addr, incarnation } => {
                let by = Member { node: used.node.clone(), incarnation: *incarnation, addr: *addr };
                if by.incarnation > used.incarnation && by.addr != used.addr && self.me == *used {
                    self.superseded(by);
                }
            }
            // Usually a successor has taken the port of a node that died. See `warn_of_shared_address` for the rest.
            Refusal::NotYou { .. } => return,
            Refusal::OtherCluster { .. }
            | Refusal::OtherKey
            | Refusal::OtherSetting { .. }
            | Refusal::IncompatibleVersion { .. }
            | Refusal::ClusterFull
            | Refusal::Unready
            | Refusal::Yourself => {}
        }
        if self.is_news_of(refusal, format!("{peer} refuses: {refusal}")) {
            warn!(node = %used.node, peer = %peer, "{peer} refused this node: {refusal}");
        }
    }

    /// Whether a sent or received refusal should be logged and has not been yet. Refusals during a graceful leave are
    /// expected, and are not logged.
    pub(super) fn is_news_of(&mut self, refusal: &Refusal, news: String) -> bool {
        let is_usual = matches!(refusal, Refusal::Unready | Refusal::Yourself);
        self.phase != Phase::Leaving && !is_usual && self.told.is_news(news)
    }

    // ---- keeping links

    /// Starts a dialer for each member that this node must dial.
    pub(super) fn sync_dialers(&mut self) {
        if self.phase != Phase::Running {
            return;
        }
        let is_new = |member: &&Member| {
            self.has_to_dial(&member.node)
                && self.dialers.get(&member.node).is_none_or(|dialer| dialer.member != **member)
        };
        let new: Vec<Member> = self.membership.members().map(|(member, _)| member).filter(is_new).cloned().collect();
        for member in new {
            let node = member.node.clone();
            let dialer = Dialer {
                member,
                backoff: Backoff::new(self.config.backoff_min, self.config.backoff_max),
                began: self.now,
                state: Dialing::Waiting(self.now),
                failing_since: None,
                found_instead: None,
                is_told: false,
            };
            self.dialers.insert(node.clone(), dialer);
            self.dial(&node);
        }
    }

    /// Whether this node dials a member: either it has the smaller name, or its wait for the member's dial timed out.
    /// If both always dialed, each connection would replace the other and lose the frames sent on it.
    fn has_to_dial(&self, node: &NodeId) -> bool {
        let has_waited = || self.unlinked_since(node).is_some_and(|since| self.now >= since + WAITS_FOR_CALL);
        self.me.node < *node || !self.links.contains_key(node) && has_waited()
    }

    /// Redials immediately when a member comes Up. Gossip recovers within a second after a partition, and links must
    /// not wait for the longest backoff.
    pub(super) fn dial_all_waiting(&mut self) {
        let is_waiting = |dialer: &Dialer| matches!(dialer.state, Dialing::Waiting(_));
        let waiting = self.dialers.iter().filter(|(_, dialer)| is_waiting(dialer));
        let waiting: Vec<NodeId> = waiting.map(|(node, _)| node.clone()).collect();
        for node in waiting {
            if let Some(dialer) = self.dialers.get_mut(&node) {
                dialer.backoff.reset();
            }
            self.dial(&node);
        }
    }

    pub(super) fn dial_if_due(&mut self, node: &NodeId) {
        if self.dialers.get(node).is_some_and(|dialer| matches!(dialer.state, Dialing::Waiting(at) if self.now >= at)) {
            self.dial(node);
        }
    }

    fn dial(&mut self, node: &NodeId) {
        if self.phase != Phase::Running {
            return;
        }
        if !self.has_to_dial(node) {
            self.dialers.remove(node);
            return;
        }
        let Some(dialer) = self.dialers.get_mut(node) else { return };
        if let Some(kept) = self.links.get(node) {
            // The peer has established the link.
            dialer.state = Dialing::Linked(kept.link.number());
            return;
        }
        dialer.began = self.now;
        dialer.state = Dialing::Calling(self.last_call + 1);
        let to = dialer.member.addr;
        self.call(to, Purpose::Link(node.clone()), Some(node.clone()), None);
    }

    fn wait_to_dial(&mut self, node: &NodeId) {
        let Some(dialer) = self.dialers.get_mut(node) else { return };
        if self.now >= dialer.began + GOOD_LINK {
            dialer.backoff.reset();
        }
        let at = self.now + dialer.backoff.next_wait(&mut self.rng);
        dialer.state = Dialing::Waiting(at);
        self.timers.insert((at, Timer::Dial(node.clone())));
    }

    /// Stops dialing a member that is Gone.
    pub(super) fn forget_dialer(&mut self, member: &Member) {
        if self.dialers.get(&member.node).is_some_and(|dialer| dialer.member == *member) {
            self.dialers.remove(&member.node);
        }
    }

    /// Schedules a redial if this node's dialer was using the link that ended.
    pub(super) fn dialled_link_ended(&mut self, link: &Link) {
        let node = &link.peer().node;
        if self.dialers.get(node).is_some_and(|dialer| dialer.state == Dialing::Linked(link.number())) {
            self.wait_to_dial(node);
        }
    }

    // ---- notices

    /// Notifies a live incarnation that is Gone here, or lower than another, that it must take a new one. Each
    /// incarnation has at most one notice in progress.
    pub(super) fn tell_gone(&mut self, member: Member) {
        let origin = member.origin();
        if self.notices.insert(origin) {
            let notice = Notice::to(&member, self.membership.highest(&member.node));
            self.call(member.addr, Purpose::Notice(origin), Some(member.node), Some(notice));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::clock::WallMs;
    use crate::config::ClusterConfig;
    use crate::id::Incarnation;
    use crate::link::handshake::PROTOCOL_MAX;

    #[test]
    fn another_node_at_a_members_address_is_reported_only_if_the_member_is_alive() {
        for lives in [false, true] {
            let (now, name) = (Duration::ZERO, |name| NodeId::new(name).unwrap());
            let config = ClusterConfig::new(name("a"), ([127, 0, 0, 1], 1).into());
            let mut core = Core::new(Rc::new(config), now, WallMs(1), 1);
            core.start();
            core.handle_gossip_begun();
            let member = Member { node: name("b"), incarnation: Incarnation(1), addr: ([127, 0, 0, 1], 2).into() };
            core.membership.handle_contact(now, &member);
            core.follow_membership();
            let refusal = Refusal::NotYou { actual: name("successor") };
            core.handle_called(now, core.last_call, Reached::Refused(refusal.clone()));
            if lives {
                core.handle_answered(now, &core.me.clone(), &member, PROTOCOL_MAX);
            }
            let was_logged = !core.told.is_news(format!("b refuses: {refusal}"));
            assert_eq!(was_logged, lives);
        }
    }
}

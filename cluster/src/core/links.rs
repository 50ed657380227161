//! Link lifecycle: registration, heartbeats and closing.
//!
//! Every `heartbeat_interval`, this node pings each peer for its time, which shows each side that the other is alive. A
//! peer of version 0.1.0 does not answer pings; it is sent a heartbeat whenever nothing else was sent for that
//! interval. A link that receives nothing for `read_timeout` is closed.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use super::told::Level;
use super::{Core, Output, Phase, Reading, Timer};
use crate::event::ClusterEvent;
use crate::id::NodeId;
use crate::link::Link;
use crate::link::frame::ControlFrame;
use crate::link::handshake::PROTOCOL_WITH_PINGS;
use crate::member::Member;

/// Extra time to read buffered data before a silent link is closed. After a pause of this process, its timers fire
/// before it has read what arrived in the meantime.
const LAST_LOOK: Duration = Duration::from_millis(100);

/// A link that falls silent within this time of being established probably loses large packets.
const SOON: Duration = Duration::from_secs(1);

/// The minimum read timeout for a peer of version 0.1.0, which sends one heartbeat a second regardless of this node's
/// detection time.
const READ_TIMEOUT_OF_OLD: Duration = Duration::from_secs(4);

/// A link that is in use.
#[derive(Debug)]
pub(super) struct Kept {
    pub(super) link: Link,
    pub(super) made: Duration,
    pub(super) clock: Option<Reading>,
    /// When the next ping is due.
    asks_at: Duration,
    /// When the read timeout was found to have expired, if it has.
    suspected: Option<Duration>,
}

impl Kept {
    pub(super) fn answers_pings(&self) -> bool {
        self.link.version() >= PROTOCOL_WITH_PINGS
    }
}

impl Core {
    /// The links that are established now, sorted by the peer's name.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.links.values().map(|kept| &kept.link)
    }

    /// Handles an accepted link request after this node has answered it as `as_me`. Returns the link that the
    /// connection now serves, or `None` if the connection must be closed because this node or the peer has changed in
    /// the meantime.
    pub fn handle_answered(&mut self, now: Duration, as_me: &Member, peer: &Member, version: u16) -> Option<Link> {
        self.now = self.now.max(now);
        self.warn_of_shared_address(peer);
        self.link_with(as_me, peer, version)
    }

    pub(super) fn link_with(&mut self, as_me: &Member, peer: &Member, version: u16) -> Option<Link> {
        if self.phase != Phase::Running || self.me != *as_me {
            return None;
        }
        let is_member = self.membership.handle_contact(self.now, peer);
        self.follow_membership();
        if !is_member {
            return None;
        }
        self.last_link += 1;
        let link = Link::new(self.last_link, peer.clone(), version, &self.config, self.now);
        self.lost_links.remove(&peer.origin());
        let kept = Kept { link: link.clone(), made: self.now, clock: None, asks_at: self.now, suspected: None };
        if let Some(Kept { link: replaced, .. }) = self.links.insert(peer.node.clone(), kept) {
            self.stats.links_lost += 1;
            self.stop(&replaced, "the peer has opened a new connection");
        }
        self.stats.links_established += 1;
        self.told.change(self.now, peer, Level::Info, format_args!("linked with {}", peer.node));
        self.tell(ClusterEvent::LinkUp { peer: peer.clone(), link: link.clone() });
        self.outputs.push_back(Output::Greet(peer.addr));
        self.feel_pulse(&peer.node, link.number());
        Some(link)
    }

    /// Sends a gossip message over the link to the node at `node_at`. Returns whether there is a link that supports
    /// gossip.
    pub fn gossip_over_link(&mut self, node_at: SocketAddr, message: Bytes, for_long: bool) -> bool {
        let mut links = self.links.values().filter(|kept| kept.answers_pings());
        let Some(link) = links.find(|kept| kept.link.peer().addr == node_at).map(|kept| kept.link.clone()) else {
            return false;
        };
        if for_long {
            let unsealed = self.config.keyring.as_ref().map_or(0, |keyring| keyring.refused_datagrams());
            self.told.no_datagrams(link.peer(), unsealed);
        }
        link.outbox_mut().push_control(&ControlFrame::Gossip(message));
        self.outputs.push_back(Output::Send(link));
        true
    }

    /// Handles a link whose connection has closed or failed.
    pub fn handle_lost(&mut self, now: Duration, link: &Link, reason: &str) {
        self.now = self.now.max(now);
        if self.is_kept(link) {
            self.lost_links.insert(link.peer().origin());
            let made = self.links.get(&link.peer().node).map_or(self.now, |kept| kept.made);
            if self.now >= link.last_heard() + self.config.read_timeout && link.last_heard() <= made + SOON {
                self.told.silent_from_the_start(self.now, link.peer());
            }
            self.drop_link(&link.peer().node, reason);
        }
    }

    /// Handles a peer's leave frame. The connection stays open until the acknowledgment is sent.
    pub fn handle_goodbye(&mut self, now: Duration, link: &Link) {
        self.now = self.now.max(now);
        link.confirm_goodbye();
        if self.is_kept(link) {
            self.links.remove(&link.peer().node);
            self.tell_link_down(link, "it left gracefully", true);
            self.membership.handle_goodbye(link.peer().origin());
            self.follow_membership();
        }
        let mut outbox = link.outbox_mut();
        outbox.push_control(&ControlFrame::GoodbyeConfirmed);
        outbox.finish();
        drop(outbox);
        self.outputs.push_back(Output::Send(link.clone()));
    }

    /// Closes the link to a node, if there is one.
    pub(super) fn drop_link(&mut self, node: &NodeId, reason: &str) {
        if let Some(Kept { link, .. }) = self.links.remove(node) {
            self.stop(&link, reason);
            self.tell_link_down(&link, reason, false);
        }
    }

    fn is_kept(&self, link: &Link) -> bool {
        self.links.get(&link.peer().node).is_some_and(|kept| kept.link.number() == link.number())
    }

    fn stop(&mut self, link: &Link, reason: &str) {
        link.stop(reason);
        self.outputs.push_back(Output::Close(link.clone()));
        self.dialled_link_ended(link);
    }

    fn tell_link_down(&mut self, link: &Link, reason: &str, is_goodbye: bool) {
        let peer = link.peer().clone();
        self.told.change(self.now, &peer, Level::Info, format_args!("the link with {} ended: {reason}", peer.node));
        self.stats.links_lost += 1;
        self.tell(ClusterEvent::LinkDown { peer, reason: reason.to_owned(), is_goodbye });
    }

    /// Checks a link's read timeout, sends a ping or heartbeat if one is due, and schedules the next check.
    pub(super) fn feel_pulse(&mut self, node: &NodeId, number: u64) {
        let heartbeat_interval = self.config.heartbeat_interval;
        let Some(kept) = self.links.get_mut(node).filter(|kept| kept.link.number() == number) else { return };
        let link = kept.link.clone();
        let least = if kept.answers_pings() { Duration::ZERO } else { READ_TIMEOUT_OF_OLD };
        let read_timeout = self.config.read_timeout.max(least);
        let silent_at = link.last_heard() + read_timeout;
        let next_look = if self.now < silent_at {
            kept.suspected = None;
            silent_at
        } else {
            let since = *kept.suspected.get_or_insert(self.now);
            if self.now >= since + LAST_LOOK {
                self.handle_lost(self.now, &link, &format!("the peer sent nothing for {read_timeout:?}"));
                return;
            }
            since + LAST_LOOK
        };
        let beat = if kept.answers_pings() && self.now >= kept.asks_at {
            kept.asks_at = self.now + heartbeat_interval;
            Some(ControlFrame::Ping(self.now.as_micros() as u64))
        } else {
            let is_silent = !kept.answers_pings() && self.now >= link.last_sent() + heartbeat_interval;
            is_silent.then_some(ControlFrame::Heartbeat)
        };
        let next_beat =
            if kept.answers_pings() { kept.asks_at } else { link.last_sent().max(self.now) + heartbeat_interval };
        if let Some(beat) = beat {
            link.outbox_mut().push_control(&beat);
            link.sent(self.now);
            self.outputs.push_back(Output::Send(link.clone()));
        }
        self.timers.insert((next_look.min(next_beat), Timer::Pulse(node.clone(), number)));
    }
}

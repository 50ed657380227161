//! Link lifecycle: registration, heartbeats and closing.
//!
//! This node pings each peer for its time, which also shows each side that the other is alive. In a
//! small cluster it does so every `heartbeat_interval`. A large cluster would spend most of its idle
//! time on that, so pings become less frequent there. A link on which nothing was sent for the
//! interval gets a heartbeat, which needs no reply. A link that receives nothing for `read_timeout`
//! is closed.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use super::log::Level;
use super::{ClockSample, Core, Output, Phase, Timer};
use crate::config::ClusterConfig;
use crate::event::ClusterEvent;
use crate::link::Link;
use crate::link::frame::ControlFrame;
use crate::primitives::id::NodeId;
use crate::primitives::member::Member;

/// Extra time to read buffered data before a silent link is closed. After a pause of this process,
/// its timers fire before it has read what arrived in the meantime.
const READ_GRACE: Duration = Duration::from_millis(100);

/// A link that falls silent within this time of being established probably loses large packets.
const EARLY_SILENCE_WINDOW: Duration = Duration::from_secs(1);

/// Only so many new links in a gossip round start an exchange of gossip. Each exchange lists all
/// members, so one for each link would make the start of a cluster cubic.
const MAX_GOSSIPS_FOR_LINKS: usize = 4;

/// The most pings that a node sends in a heartbeat interval, on average.
const MAX_PINGS_PER_INTERVAL: usize = 4;

/// With more links than that, pings and heartbeats are sent in so many batches in each interval, so
/// that the links share their wake-ups.
const BATCHES_PER_INTERVAL: u32 = 4;

/// A link that is in use.
#[derive(Debug)]
pub(super) struct ActiveLink {
    pub(super) link: Link,
    pub(super) established_at: Duration,
    pub(super) clock: Option<ClockSample>,
    /// When the next ping is due.
    pub(super) next_ping_at: Duration,
    /// When the read timeout was found to have expired, if it has.
    suspected_at: Option<Duration>,
}

impl ActiveLink {
    /// Whether it has received data the detection time after it was established. That it is still
    /// open proves nothing, because it may be about to time out.
    pub(super) fn is_proven(&self, config: &ClusterConfig) -> bool {
        self.link.last_received() >= self.established_at + config.detection_time()
    }
}

impl Core {
    /// The links that are established now, sorted by the peer's name.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.links.values().map(|active| &active.link)
    }

    /// Handles an accepted link request after this node has answered it as `identity`. Returns the
    /// link that the connection now serves, or `None` if the connection must be closed because this
    /// node or the peer has changed in the meantime.
    pub fn handle_accepted(
        &mut self,
        now: Duration,
        identity: &Member,
        peer: &Member,
        version: u16,
    ) -> Option<Link> {
        self.now = self.now.max(now);
        self.warn_of_shared_address(peer);
        self.register_link(identity, peer, version)
    }

    pub(super) fn register_link(
        &mut self,
        identity: &Member,
        peer: &Member,
        version: u16,
    ) -> Option<Link> {
        if self.phase != Phase::Running || self.me != *identity {
            return None;
        }
        if self.has_link_with(peer) {
            self.record_link_end(peer);
        }
        let is_member = self.record_handshake(peer);
        self.process_membership_events();
        if !is_member {
            return None;
        }
        self.last_link += 1;
        let link = Link::new(
            self.last_link,
            peer.clone(),
            version,
            &self.config,
            self.now,
        );
        self.lost_links.remove(&peer.origin());
        self.stalls.record_opened(peer.origin(), self.now);
        let active = ActiveLink {
            link: link.clone(),
            established_at: self.now,
            clock: None,
            next_ping_at: self.now,
            suspected_at: None,
        };
        if let Some(ActiveLink { link: replaced, .. }) =
            self.links.insert(peer.node.clone(), active)
        {
            self.stats.links_lost += 1;
            self.stop_link(&replaced, "the peer has opened a new connection");
        }
        self.stats.links_established += 1;
        self.log.state_change(
            self.now,
            peer,
            Level::Info,
            format_args!("linked with {}", peer.node),
        );
        self.emit(ClusterEvent::LinkUp {
            peer: peer.clone(),
            link: link.clone(),
        });
        if self.new_links < MAX_GOSSIPS_FOR_LINKS {
            self.outputs.push_back(Output::GossipWith(peer.addr));
        }
        self.new_links += 1;
        self.identity.record_related(peer);
        self.send_identity(&link);
        self.report_founding_obstacle();
        self.check_link(&peer.node, link.number());
        self.update_checks_for_link(&link);
        Some(link)
    }

    /// Makes a peer Up, unless its links stall. Returns whether it is a member.
    fn record_handshake(&mut self, peer: &Member) -> bool {
        if self.is_stalling(peer) && self.membership.postpone_timeout(peer) {
            return true;
        }
        self.membership.end_isolation(peer);
        self.membership.handle_contact(self.now, peer)
    }

    /// Treats received data as a sign of life. After a stall, the first data of a link revives nobody.
    pub(super) fn record_link_traffic(&mut self) {
        for active in self.links.values() {
            let peer = active.link.peer();
            if active.is_proven(&self.config) || self.is_up(&peer.node) || !self.is_stalling(peer) {
                self.membership
                    .handle_received(self.now, peer, active.link.last_received());
            }
        }
    }

    fn record_link_end(&mut self, peer: &Member) {
        self.stalls.record_ended(peer.origin(), self.now);
        self.reachability
            .record_link_end(peer, self.now, &self.config);
    }

    pub(super) fn is_stalling(&self, peer: &Member) -> bool {
        self.stalls.is_stalling(peer.origin(), self.now)
    }

    /// Sends a gossip message over the link to the node at `peer_addr`. Returns whether there is one.
    pub fn gossip_over_link(
        &mut self,
        peer_addr: SocketAddr,
        message: Bytes,
        is_udp_blocked: bool,
    ) -> bool {
        let Some(link) = self.links().find(|it| it.peer().addr == peer_addr).cloned() else {
            return false;
        };
        if is_udp_blocked {
            let undecryptable = self
                .config
                .keyring
                .as_ref()
                .map_or(0, |keyring| keyring.refused_datagrams());
            self.log.warn_udp_blocked(link.peer(), undecryptable);
        }
        link.outbox_mut()
            .push_control(&ControlFrame::Gossip(message));
        self.outputs.push_back(Output::Send(link));
        true
    }

    /// Handles a link whose connection has closed or failed.
    pub fn handle_lost(&mut self, now: Duration, link: &Link, reason: &str) {
        self.now = self.now.max(now);
        if self.is_active_link(link) {
            self.lost_links.insert(link.peer().origin());
            let established_at = self
                .links
                .get(&link.peer().node)
                .map_or(self.now, |active| active.established_at);
            if self.now >= link.last_received() + self.config.read_timeout
                && link.last_received() <= established_at + EARLY_SILENCE_WINDOW
            {
                self.log.record_early_silence(self.now, link.peer());
            }
            self.record_lost_link(link);
            self.drop_link(&link.peer().node, reason);
            self.check_lost_peer(link);
        }
    }

    /// Handles a peer's leave frame. The connection stays open until the acknowledgment is sent.
    pub fn handle_peer_leave(&mut self, now: Duration, link: &Link) {
        self.now = self.now.max(now);
        link.mark_leave_acked();
        if self.is_active_link(link) {
            self.links.remove(&link.peer().node);
            self.report_link_down(link, "it left gracefully", true);
            self.membership.handle_leave(link.peer().origin());
            self.process_membership_events();
        }
        let mut outbox = link.outbox_mut();
        outbox.push_control(&ControlFrame::LeaveAck);
        outbox.finish();
        drop(outbox);
        self.outputs.push_back(Output::Send(link.clone()));
    }

    /// Closes the link to a node, if there is one.
    pub(super) fn drop_link(&mut self, node: &NodeId, reason: &str) {
        if let Some(ActiveLink { link, clock, .. }) = self.links.remove(node) {
            if let Some(clock) = clock {
                self.crash_detection
                    .record_round_trip(link.peer().origin(), clock.round_trip);
            }
            self.record_link_end(link.peer());
            self.stop_link(&link, reason);
            self.report_link_down(&link, reason, false);
        }
    }

    fn is_active_link(&self, link: &Link) -> bool {
        self.links
            .get(&link.peer().node)
            .is_some_and(|active| active.link.number() == link.number())
    }

    fn stop_link(&mut self, link: &Link, reason: &str) {
        link.stop(reason);
        self.outputs.push_back(Output::Close(link.clone()));
        self.redial_after_link_end(link);
    }

    fn report_link_down(&mut self, link: &Link, reason: &str, is_graceful: bool) {
        let peer = link.peer().clone();
        self.log.state_change(
            self.now,
            &peer,
            Level::Info,
            format_args!("the link with {} ended: {reason}", peer.node),
        );
        self.stats.links_lost += 1;
        self.emit(ClusterEvent::LinkDown {
            peer,
            reason: reason.to_owned(),
            is_graceful,
        });
    }

    /// Checks a link's read timeout, sends a ping or heartbeat if one is due, and schedules the
    /// next check.
    pub(super) fn check_link(&mut self, node: &NodeId, number: u64) {
        let intervals_per_ping = self.links.len().div_ceil(MAX_PINGS_PER_INTERVAL) as u32;
        let Some(active) = self
            .links
            .get_mut(node)
            .filter(|active| active.link.number() == number)
        else {
            return;
        };
        let link = active.link.clone();
        let (read_timeout, heartbeat_interval) =
            (self.config.read_timeout, self.config.heartbeat_interval);
        let silent_at = link.last_received() + read_timeout;
        let next_check = if self.now < silent_at {
            active.suspected_at = None;
            silent_at
        } else {
            let since = *active.suspected_at.get_or_insert(self.now);
            if self.now >= since + READ_GRACE {
                self.handle_lost(
                    self.now,
                    &link,
                    &format!("the peer sent nothing for {read_timeout:?}"),
                );
                return;
            }
            since + READ_GRACE
        };
        let batched = |at: Duration| {
            if intervals_per_ping == 1 {
                at
            } else {
                round_down(at, heartbeat_interval / BATCHES_PER_INTERVAL)
            }
        };
        let heartbeat_at = || batched(link.last_sent() + heartbeat_interval);
        // A peer with a longer detection time sends its heartbeats too rarely for this node.
        let is_peer_late = self.now >= link.last_received() + heartbeat_interval * 3 / 2;
        let is_ping_due = self.now >= active.next_ping_at || intervals_per_ping > 1 && is_peer_late;
        let frame = if is_ping_due {
            active.next_ping_at = batched(self.now + heartbeat_interval * intervals_per_ping);
            Some(ControlFrame::Ping(self.now.as_micros() as u64))
        } else {
            (self.now >= heartbeat_at()).then_some(ControlFrame::Heartbeat)
        };
        if let Some(frame) = frame {
            link.outbox_mut().push_control(&frame);
            link.record_sent(self.now);
            self.outputs.push_back(Output::Send(link.clone()));
        }
        let next_heartbeat = heartbeat_at().min(active.next_ping_at);
        self.timers.insert((
            next_check.min(next_heartbeat),
            Timer::CheckLink(node.clone(), number),
        ));
    }
}

fn round_down(time: Duration, step: Duration) -> Duration {
    let excess = time.as_nanos() % step.as_nanos().max(1);
    time.saturating_sub(Duration::from_nanos(excess as u64))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::core::fixtures::{peer, running_core};
    use crate::link::handshake::PROTOCOL_MAX;
    use crate::primitives::clock::WallMs;

    /// Among 400 peers, each is pinged once in 100 seconds.
    const SECONDS: u64 = 210;

    /// What an idle node has done.
    #[derive(Default)]
    struct IdleWork {
        wake_ups: u64,
        pings: BTreeMap<NodeId, u64>,
        longest_silence: Duration,
    }

    fn linked_with(peers: u16) -> Core {
        let mut core = running_core("z");
        for number in 0..peers {
            let now = Duration::from_millis(7) * u32::from(number);
            core.handle_accepted(now, &core.me.clone(), &peer(number), PROTOCOL_MAX);
        }
        core.links().for_each(|it| drop(it.outbox_mut().pop()));
        core
    }

    /// Removes a link's next frame, and returns whether it is a ping.
    fn pop_ping(link: &Link) -> Option<bool> {
        let (_, frame) = link.outbox_mut().pop()?;
        Some(matches!(
            ControlFrame::parse(&frame),
            Ok(ControlFrame::Ping(_))
        ))
    }

    /// Runs a node whose peers never fall silent.
    fn idle_with(peers: u16) -> IdleWork {
        let mut core = linked_with(peers);
        let last_sent = |link: &Link| (link.peer().node.clone(), link.last_sent());
        let mut sent_at: BTreeMap<NodeId, Duration> = core.links().map(last_sent).collect();
        let mut work = IdleWork::default();
        while let Some(now) = core.next_wake().filter(|it| it.as_secs() < SECONDS) {
            work.wake_ups += 1;
            core.links().for_each(|link| link.record_received(now));
            core.handle_time(now);
            for link in core.links() {
                let Some(is_ping) = pop_ping(link) else {
                    continue;
                };
                let node = &link.peer().node;
                *work.pings.entry(node.clone()).or_default() += u64::from(is_ping);
                let before = sent_at.insert(node.clone(), now).unwrap();
                work.longest_silence = work.longest_silence.max(now.saturating_sub(before));
            }
        }
        work
    }

    #[test]
    fn a_small_cluster_pings_each_peer_in_each_interval() {
        let work = idle_with(4);
        assert_eq!(work.pings.len(), 4);
        assert!(work.pings.values().all(|count| *count == SECONDS - 1));
    }

    #[test]
    fn pings_and_wake_ups_do_not_grow_with_the_cluster() {
        for peers in [5, 23, 99, 400] {
            let work = idle_with(peers);
            assert_eq!(work.pings.len(), usize::from(peers));
            assert!(work.pings.values().all(|count| *count >= 2));
            let pings: u64 = work.pings.values().sum();
            assert!(pings <= 4 * SECONDS + u64::from(peers), "{pings} pings");
            assert!(work.wake_ups <= 5 * SECONDS, "{} wake-ups", work.wake_ups);
        }
    }

    #[test]
    fn a_peer_that_only_answers_pings_is_heard_within_the_detection_time() {
        let mut core = linked_with(99);
        while let Some(now) = core.next_wake().filter(|it| it.as_secs() < SECONDS) {
            core.handle_time(now);
            for link in core.links() {
                assert!(now < link.last_received() + core.config.detection_time());
                if pop_ping(link) == Some(true) {
                    link.record_received(now);
                }
            }
        }
        assert_eq!(core.links().count(), 99);
    }

    #[test]
    fn all_clocks_are_read_again_within_an_interval_of_a_clock_step() {
        let mut core = linked_with(99);
        let stepped_at = Duration::from_secs(10);
        let mut pinged = Vec::new();
        for now in (3..=44).map(|quarters| Duration::from_millis(250) * quarters) {
            core.links().for_each(|link| link.record_received(now));
            core.handle_time(now);
            pinged.extend(
                core.links()
                    .filter(|it| pop_ping(it) == Some(true))
                    .map(Link::number),
            );
            if now == stepped_at {
                assert!(core.detect_clock_step(WallMs(60_000)));
                pinged.clear();
            }
        }
        assert_eq!(pinged.len(), 99);
    }

    #[test]
    fn no_link_is_silent_for_longer_than_the_interval() {
        for peers in [1, 4, 5, 99] {
            assert_eq!(idle_with(peers).longest_silence, Duration::from_secs(1));
        }
    }
}

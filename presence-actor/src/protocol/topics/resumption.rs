//! Resumption: messages survive a broken link, and subscribers learn of those that do not.
//!
//! When a link breaks, both ends keep the other's interest, and hold their messages for it. On the
//! next link each reports how many it has received, and gets the rest. A publisher that had to
//! discard messages reports that itself. So a subscriber's node has to infer a loss only if the
//! publisher does not return, or did not know of the subscription. An inferred loss disconnects no
//! Redis subscriber of a healthy node: doing that at each crash would lose more messages than it
//! reports.

use headcount_cluster::{Origin, WallMs};

use super::PubSub;
use crate::protocol::Replica;
use crate::protocol::peers::{Peer, Peers};
use crate::pubsub::message::Delivery;
use crate::telemetry::stalls::StallLength;
use crate::telemetry::stats::Stats;
use crate::types::limits::MAX_INTERRUPTION;

/// Gossip rounds after which messages are acknowledged although no version vector went to their
/// publisher. Five seconds at the default interval.
const RECEIPT_ROUNDS: u64 = 25;

impl PubSub {
    /// Discards the state of a peer's link, and holds its messages for the next one.
    pub(crate) fn reset_link(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        origin: Origin,
    ) {
        let Some(peer) = peers.get_mut(origin) else {
            return;
        };
        if peer.has_been_linked && peer.interrupted_at.is_none() {
            let now = replica.uptime.uptime();
            peer.interrupted_at = Some(now);
            peer.gap_due_at = Some(now.plus(MAX_INTERRUPTION));
        }
        if let Some(late) = self.late_names.get_mut(&origin) {
            late.reset_link();
        }
        stats.messages_dropped += peer.reset_link();
        self.direct.record_loss(origin, Delivery::Transient);
        self.limit_backlogs(replica, peers, stats);
    }

    /// Ends the interruptions that have lasted too long, and sends overdue acknowledgements.
    pub(super) fn resumption_round(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        stats: &mut Stats,
    ) {
        let now = replica.uptime.uptime();
        let is_overdue = |peer: &Peer| {
            let is_long = |since| now.since(since) > MAX_INTERRUPTION;
            !peer.is_linked()
                && peer.outbox().is_holding()
                && peer.interrupted_at.is_some_and(is_long)
        };
        let overdue = peers.values().filter(|peer| is_overdue(peer));
        for origin in overdue.map(|it| it.member.origin()).collect::<Vec<_>>() {
            self.discard_backlog(peers, stats, origin);
        }
        let mut has_gap = false;
        for peer in peers.interrupted_mut() {
            has_gap |= peer.gap_due_at.take_if(|at| now > *at).is_some();
            // A peer that is Up keeps publishing, so one gap does not cover it.
            if peer.up && !peer.has_ended && !peer.is_tool() {
                peer.gap_due_at.get_or_insert(now.plus(MAX_INTERRUPTION));
            }
        }
        if has_gap {
            self.record_gap(replica, Delivery::Resumable);
        }
        if replica.uptime.round().is_multiple_of(RECEIPT_ROUNDS) {
            peers.send_all_receipts();
        }
    }

    /// Stops holding messages for a peer that has crashed, and reports the loss of its own.
    pub(crate) fn handle_member_crashed(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        origin: Origin,
        now: WallMs,
    ) {
        // The last frames of a linked peer are still arriving. It is Gone afterwards.
        if let Some(peer) = peers.get_mut(origin).filter(|peer| !peer.is_linked()) {
            self.report_end(replica, peer, now);
            self.discard_backlog(peers, stats, origin);
        }
    }

    /// Forgets a peer that is Gone.
    pub(crate) fn forget_peer(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        origin: Origin,
        now: WallMs,
    ) {
        self.direct.record_loss(origin, Delivery::Transient);
        self.forget_interest(origin);
        self.late_names.remove(&origin);
        self.drop_buffered(stats, origin);
        self.end_targets(replica, peers, origin);
        if let Some(peer) = peers.get_mut(origin) {
            self.report_end(replica, peer, now);
            self.discard_backlog(peers, stats, origin);
        }
    }

    /// Reports that a peer has ended, unless all its messages are known to have arrived.
    fn report_end(&mut self, replica: &Replica, peer: &mut Peer, now: WallMs) {
        let is_open = peer.is_linked() || peer.interrupted_at.is_some();
        if !is_open || peer.receipts.is_complete || std::mem::replace(&mut peer.has_ended, true) {
            return;
        }
        self.record_gap(replica, Delivery::Resumable);
        if peer.is_linked() {
            self.record_gap(replica, Delivery::Transient);
        }
        // The peer has ended during a pause of this node, probably with a backlog for it.
        if replica.stalls.is_recent(StallLength::Long, now) && !peer.is_tool() {
            self.topics.notify_all_listeners_of_loss();
        }
        peer.gap_due_at = None;
    }

    /// Reports that an origin is Gone, if it has never had a link to this node. It may have been a
    /// short job that published while this node was paused.
    pub(crate) fn report_if_never_linked(
        &mut self,
        replica: &Replica,
        peers: &Peers,
        origin: Origin,
    ) {
        let is_harmless = |peer: &Peer| peer.has_been_linked || peer.is_tool();
        if !peers.get(&origin).is_some_and(is_harmless) {
            self.record_gap(replica, Delivery::Resumable);
        }
    }

    /// Starts counting anew, because peers see this node's new incarnation as another node.
    pub(crate) fn handle_reincarnated(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        stats: &mut Stats,
    ) {
        for peer in peers.values_mut() {
            stats.messages_dropped += peer.restart_messages();
        }
        self.record_gap(replica, Delivery::Resumable);
    }

    /// Discards the largest backlogs until those of all unlinked peers fit into `peer_queue_bytes`.
    pub(super) fn limit_backlogs(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        stats: &mut Stats,
    ) {
        loop {
            let unlinked = peers.iter().filter(|(_, peer)| !peer.is_linked());
            let backlogs = unlinked.map(|(origin, peer)| (peer.outbox().backlog_bytes(), *origin));
            let total_bytes: usize = backlogs.clone().map(|(bytes, _)| bytes).sum();
            match backlogs.max() {
                Some((_, largest)) if total_bytes > replica.limits.peer_queue_bytes => {
                    self.discard_backlog(peers, stats, largest);
                }
                Some(_) | None => return,
            }
        }
    }

    /// Stops holding messages for a peer, and fails the requests among them.
    fn discard_backlog(&mut self, peers: &mut Peers, stats: &mut Stats, origin: Origin) {
        stats.messages_dropped += peers.discard_backlog(origin);
        self.direct.record_loss(origin, Delivery::Resumable);
    }
}

//! Resumption: messages survive a broken link, and subscribers learn of those that do not.
//!
//! When a link breaks, both ends keep the other's interest, and hold their messages for it. On the
//! next link each reports how many it has received, and gets the rest. A publisher that had to
//! discard messages reports that itself. So a subscriber's node has to infer a loss only if the
//! publisher does not return, or did not know of the subscription.

use std::time::Duration;

use headcount_cluster::{Origin, WallMs};

use super::PubSub;
use crate::protocol::Replica;
use crate::protocol::peers::{Interruption, Peer, Peers};
use crate::pubsub::message::Delivery;
use crate::telemetry::stats::Stats;
use crate::types::limits::MAX_INTERRUPTION;

/// If a peer's end is known within this time of the last contact, it had no backlog.
const PROMPT_END: Duration = Duration::from_secs(2);

/// Gossip rounds after which messages are acknowledged although no version vector went to their
/// publisher. Five seconds at the default interval.
const RECEIPT_ROUNDS: u64 = 25;

impl PubSub {
    /// Discards the state of a peer's link, and holds its messages if a later link can resume.
    pub(crate) fn reset_link(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        origin: Origin,
        now: WallMs,
    ) {
        let Some(peer) = peers.get_mut(origin) else {
            return;
        };
        if peer.is_resumable() {
            peer.interruption.get_or_insert(Interruption {
                since: replica.uptime.uptime(),
                began_at: now,
                is_reported: false,
            });
        } else {
            self.interest.forget(origin);
        }
        stats.messages_dropped += peer.reset_link();
        self.direct.record_loss(origin);
        limit_backlogs(replica, peers, stats);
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
            let is_long = |it: Interruption| now.since(it.since) > MAX_INTERRUPTION;
            !peer.is_linked()
                && peer.outbox().is_holding()
                && peer.interruption.is_some_and(is_long)
        };
        let overdue = peers.values().filter(|peer| is_overdue(peer));
        for origin in overdue.map(|it| it.member.origin()).collect::<Vec<_>>() {
            stats.messages_dropped += peers.discard_backlog(origin);
        }
        let mut has_gap = false;
        for interruption in peers.interruptions_mut() {
            has_gap |= now.since(interruption.since) > MAX_INTERRUPTION
                && !std::mem::replace(&mut interruption.is_reported, true);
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
            stats.messages_dropped += peers.discard_backlog(origin);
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
        self.direct.record_loss(origin);
        self.direct.forget(origin);
        self.interest.forget(origin);
        self.drop_buffered(stats, origin);
        if let Some(peer) = peers.get_mut(origin) {
            self.report_end(replica, peer, now);
            stats.messages_dropped += peers.discard_backlog(origin);
        }
    }

    /// Reports that a peer has ended, unless all its messages are known to have arrived.
    fn report_end(&mut self, replica: &Replica, peer: &mut Peer, now: WallMs) {
        let is_open = peer.is_linked() || peer.interruption.is_some();
        if !is_open || peer.receipts.is_complete || std::mem::replace(&mut peer.has_ended, true) {
            return;
        }
        self.record_gap(replica, Delivery::Resumable);
        if peer.is_linked() {
            self.record_gap(replica, Delivery::Transient);
        }
        // Disconnecting every Redis subscriber at each crash would lose more than it reports. So
        // that happens only if the peer may have been running without a link to this node.
        let is_old = |time: WallMs| Duration::from_millis(now.since_ms(time)) > PROMPT_END;
        let had_backlog = !peer.up
            || peer.interruption.is_some_and(|it| is_old(it.began_at))
            || self.stalls.has_ended_recently(replica, now);
        if had_backlog && peer.is_resumable() && !peer.is_tool() {
            self.topics.notify_listeners_of_loss();
        }
        if let Some(interruption) = &mut peer.interruption {
            interruption.is_reported = true;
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
}

/// Discards the largest backlogs until those of all unlinked peers fit into `peer_queue_bytes`.
pub(super) fn limit_backlogs(replica: &Replica, peers: &mut Peers, stats: &mut Stats) {
    loop {
        let unlinked = peers.iter().filter(|(_, peer)| !peer.is_linked());
        let backlogs = unlinked.map(|(origin, peer)| (peer.outbox().backlog_bytes(), *origin));
        let total_bytes: usize = backlogs.clone().map(|(bytes, _)| bytes).sum();
        match backlogs.max() {
            Some((_, largest)) if total_bytes > replica.limits.peer_queue_bytes => {
                stats.messages_dropped += peers.discard_backlog(largest);
            }
            Some(_) | None => return,
        }
    }
}

/// Notices pauses of this process, during which peers may have built up a backlog for it.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    last_round_at: Option<WallMs>,
    last_ended_at: Option<WallMs>,
}

impl Stalls {
    pub(super) fn handle_round(&mut self, replica: &Replica) {
        let now = replica.uptime.last_round_at();
        if self.is_round_overdue(replica, now) {
            self.last_ended_at = Some(now);
        }
        self.last_round_at = Some(now);
    }

    fn has_ended_recently(&self, replica: &Replica, now: WallMs) -> bool {
        let is_recent = |at| Duration::from_millis(now.since_ms(at)) <= PROMPT_END;
        self.is_round_overdue(replica, now) || self.last_ended_at.is_some_and(is_recent)
    }

    fn is_round_overdue(&self, replica: &Replica, now: WallMs) -> bool {
        let limit = PROMPT_END + replica.limits.gossip_interval;
        (self.last_round_at).is_some_and(|at| Duration::from_millis(now.since_ms(at)) > limit)
    }
}

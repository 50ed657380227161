//! Pacing: a busy node holds back the output that no call waits for, so that it shares packets.
//!
//! A change of a roster or of a subscription goes to every peer, and each packet wakes a thread there. While
//! such changes come faster than one for each *hold*, the first is sent at once and the next ones at the end
//! of its hold. Any other output takes the held output for its peer along, in the usual order.
//!
//! A subscription is held only behind an earlier one that the peer has yet to acknowledge, as in Nagle's
//! algorithm, so a loop of subscriptions does not wait for timers.
//!
//! Invariant: the shell ends each hold that it begins. A shell that begins none sends everything at once.

use std::time::Duration;

use headcount_cluster::WallMs;
use headcount_cluster::primitives::knobs::Knob;

use super::outbox::PeerOutbox;
use super::{DirtyPeers, Peer, Peers};

/// A hold lasts this long for each peer, so a node sends about a thousand packets of changes a second.
const HOLD_PER_PEER: Duration = Duration::from_millis(1);

const MAX_HOLD: Duration = Duration::from_millis(8);

/// The rate of changes is measured over this time.
const WINDOW_MS: u64 = 50;

/// A node is busy from this many changes in a hundred holds on. A loop that waits for each of its changes
/// makes at most a hundred, and so does not keep its node busy.
const BUSY_CHANGES_PERCENT: usize = 110;

/// So many operations fill a packet.
const MAX_HELD_OPS: u64 = 256;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    window_start: WallMs,
    changes_in_window: u64,
    is_busy: bool,
    /// Whether there has been a change since the last hold began.
    has_changed: bool,
    is_holding: bool,
    /// No later local operation is urgent.
    last_urgent: u64,
}

impl Pacing {
    /// Records local writes up to `head`. Returns whether they are held.
    #[inline]
    pub(super) fn record_write(&mut self, head: u64, is_urgent: bool) -> bool {
        // A new incarnation numbers its writes from the start.
        if is_urgent || head < self.last_urgent {
            self.last_urgent = head;
        }
        !is_urgent && self.record_change()
    }

    /// Counts a change. Returns whether it is held.
    #[inline]
    fn record_change(&mut self) -> bool {
        self.changes_in_window += 1;
        self.has_changed = true;
        self.is_holding
    }

    /// Whether a peer's pending output can wait, given that `head` is the last local operation.
    pub(super) fn holds(&self, peer: &Peer, head: u64) -> bool {
        self.is_holding
            && !peer.has_control_output()
            && peer.outbox.can_wait(peer.interest_acked)
            && (peer.link.cursor)
                .is_none_or(|next| self.last_urgent < next && head < next + MAX_HELD_OPS)
    }

    fn begin_hold(&mut self, peers: usize, now: WallMs) -> Option<Duration> {
        if self.is_holding || !std::mem::take(&mut self.has_changed) {
            return None;
        }
        let hold = MAX_HOLD.min(HOLD_PER_PEER * peers as u32);
        let elapsed_ms = now.0.abs_diff(self.window_start.0);
        if elapsed_ms >= WINDOW_MS {
            let changes = std::mem::take(&mut self.changes_in_window);
            let percent = 100 * changes * hold.as_millis() as u64 / elapsed_ms;
            self.is_busy = percent >= Knob::BusyChangesPercent.cap(BUSY_CHANGES_PERCENT) as u64;
            self.window_start = now;
        }
        self.is_holding = self.is_busy && peers > 0;
        self.is_holding.then_some(hold)
    }
}

impl Peers {
    /// Queues a change of a subscription for each linked peer.
    pub(crate) fn queue_interest(&mut self, add: impl Fn(&mut PeerOutbox)) {
        let is_holding = self.pacing.record_change();
        self.dirty = DirtyPeers::All;
        for peer in self.by_origin.values_mut().filter(|it| it.is_linked()) {
            add(&mut peer.outbox);
            self.has_output |= !(is_holding && peer.outbox.can_wait(peer.interest_acked));
        }
    }

    /// Begins a hold if the node is busy and has just sent a change. Returns its length.
    pub(crate) fn begin_hold(&mut self, now: WallMs) -> Option<Duration> {
        self.pacing.begin_hold(self.by_origin.len(), now)
    }

    pub(crate) fn end_hold(&mut self) {
        self.pacing.is_holding = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often a node with four peers sends, for changes at these intervals in a second.
    fn sends(interval_us: u64) -> u64 {
        let (mut pacing, mut hold_ends_us, mut sends) = (Pacing::default(), None, 0);
        for now_us in (0..1_000_000).step_by(10) {
            let is_new = now_us % interval_us == 0 && !pacing.record_change();
            if hold_ends_us.take_if(|end| *end <= now_us).is_some() {
                pacing.is_holding = false;
            } else if !is_new {
                continue;
            }
            sends += u64::from(pacing.has_changed);
            let hold = pacing.begin_hold(4, WallMs(now_us / 1_000));
            hold_ends_us = hold.map(|it| now_us + it.as_micros() as u64);
        }
        sends
    }

    #[test]
    fn changes_that_would_share_no_packet_are_sent_at_once() {
        assert_eq!(sends(4_000), 250);
    }

    #[test]
    fn frequent_changes_are_sent_once_for_each_hold_after_the_first_window() {
        assert_eq!(sends(100), 501 + 950 / 4);
    }
}

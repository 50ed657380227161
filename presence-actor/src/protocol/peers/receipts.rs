//! Acknowledgements of received messages, which let a publisher empty its resend buffer.
//!
//! No caller waits for one, so it normally accompanies the version vector of a gossip round, and
//! costs no wake-up. A publisher that has sent much, or is leaving, requests one.

use headcount_cluster::Origin;

use super::Peers;
use crate::format::wire::Frame;

/// How many messages and drop notices have arrived from one incarnation of a peer.
#[derive(Debug, Default)]
pub(crate) struct Receipts {
    received: u64,
    acknowledged: u64,
    /// Whether the peer is leaving, and all its messages have arrived.
    pub(crate) is_complete: bool,
}

impl Receipts {
    pub(crate) fn acknowledge(&mut self) -> Frame {
        self.acknowledged = self.received;
        Frame::Received {
            count: self.received,
        }
    }
}

impl Peers {
    #[inline]
    pub(crate) fn count_received(&mut self, from: Origin, count: u64) {
        // This causes no output, so the peer is not marked.
        if let Some(peer) = self.by_origin.get_mut(&from) {
            peer.receipts.received = peer.receipts.received.saturating_add(count);
            peer.receipts.is_complete = false;
        }
    }

    /// Acknowledges the messages that have arrived since the last acknowledgement, if any.
    pub(crate) fn send_receipt(&mut self, to: Origin) {
        let Some(peer) = self.by_origin.get_mut(&to) else {
            return;
        };
        let receipts = &peer.receipts;
        if peer.is_linked() && receipts.acknowledged < receipts.received {
            let frame = peer.receipts.acknowledge();
            self.send(to, &frame);
        }
    }

    pub(crate) fn send_all_receipts(&mut self) {
        for origin in self.keys().copied().collect::<Vec<_>>() {
            self.send_receipt(origin);
        }
    }

    pub(crate) fn handle_receipt_request(&mut self, from: Origin, is_last: bool) {
        if let Some(peer) = self.get_mut(from) {
            peer.receipts.is_complete = is_last;
        }
        self.send_receipt(from);
    }

    pub(crate) fn handle_receipt(&mut self, from: Origin, count: u64) {
        if let Some(peer) = self.get_mut(from) {
            peer.interrupted_at = None;
            peer.gap_due_at = None;
            peer.outbox.handle_receipt(count);
        }
    }

    /// Makes each queue end with a request for an acknowledgement, because this node is leaving.
    pub(crate) fn finish_messages(&mut self) {
        self.queue_for_each(|_| true, super::PeerOutbox::finish);
    }
}

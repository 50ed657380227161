//! Acknowledgements of applied operations.
//!
//! A standalone acknowledgement wakes the writer's thread, although usually no caller is waiting
//! for it. So the version vector of a gossip round normally serves as one, and a writer that is
//! waiting requests one explicitly.

use headcount_cluster::Origin;

use super::Peers;
use crate::format::wire::Frame;
use crate::protocol::Replica;

/// This many operations are acknowledged without a request, so that a writer's count of unconfirmed
/// ones shows a peer that is falling behind.
const MAX_UNACKED_OPS: u64 = 1_000;

/// Acknowledgement state for both directions of one link.
#[derive(Debug, Default)]
pub(crate) struct LinkAcks {
    /// The peer's last applied operation, if it has not been acknowledged yet.
    pub(crate) pending: Option<u64>,
    sent: u64,
    /// Acknowledgements up to this sequence number are not delayed.
    urgent_through: u64,
    /// The local operation for which a request for acknowledgement still has to be sent.
    to_request: Option<u64>,
}

impl LinkAcks {
    pub(crate) fn is_due(&self) -> bool {
        self.to_request.is_some() || self.is_ack_due()
    }

    fn is_ack_due(&self) -> bool {
        self.pending.is_some_and(|applied| {
            self.sent < self.urgent_through || applied >= self.sent + MAX_UNACKED_OPS
        })
    }

    pub(crate) fn next_frame(&mut self) -> Option<Frame> {
        if !self.is_ack_due() {
            return self.to_request.take().map(|seq| Frame::AckRequest { seq });
        }
        self.sent = self.pending.take()?;
        Some(Frame::Applied { seq: self.sent })
    }
}

impl Peers {
    /// Asks peers to acknowledge all local operations so far without delay.
    pub(crate) fn request_acks(&mut self, replica: &Replica) {
        let head = (replica.origin(), replica.last_seq());
        if self.requested_acks.replace(head) != Some(head) {
            self.repeat_ack_request(replica);
        }
    }

    /// Sends the latest request to the peers that have not answered it. It does not outlast a link.
    pub(crate) fn repeat_ack_request(&mut self, replica: &Replica) {
        if let Some((_, seq)) = self.requested_acks.filter(|it| it.0 == replica.origin()) {
            self.request_acks_of(seq);
        }
    }

    /// Asks the linked peers that have not acknowledged an operation.
    pub(super) fn request_acks_of(&mut self, seq: u64) {
        let mut is_requested = false;
        for peer in self.values_mut() {
            if peer.applied < seq && peer.is_linked() {
                peer.link.acks.to_request = peer.link.acks.to_request.max(Some(seq));
                is_requested = true;
            }
        }
        self.has_output |= is_requested;
    }

    pub(crate) fn handle_ack_request(&mut self, from: Origin, seq: u64) {
        if let Some(peer) = self.get_mut(from) {
            peer.link.acks.urgent_through = peer.link.acks.urgent_through.max(seq);
        }
    }

    pub(crate) fn schedule_ack(&mut self, replica: &Replica, to: Origin) {
        if let Some(peer) = self.get_mut(to) {
            peer.link.acks.pending = Some(replica.origins.applied(to));
        }
    }
}

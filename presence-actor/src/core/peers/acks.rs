//! Delayed acknowledgements of applied operations.
//!
//! A standalone acknowledgement wakes the writer's thread, although usually no caller is waiting
//! for it. So an acknowledgement is delayed until the next frame is sent, or until the shell
//! flushes it a few milliseconds later. A writer that is waiting for an acknowledgement requests it
//! explicitly. Nodes before 0.1.2 cannot make that request and are acknowledged immediately.

use headcount_cluster::Origin;

use super::Peers;
use crate::core::Replica;
use crate::wire::{Frame, LINK_PROTOCOL_WITH_AWAITS};

#[derive(Debug, Default)]
pub(super) struct DelayedAcks {
    /// The last local operation for which acknowledgements were requested.
    requested: Option<(Origin, u64)>,
    has_delayed: bool,
}

/// Acknowledgement state for both directions of one link.
#[derive(Debug, Default)]
pub(crate) struct LinkAcks {
    /// The peer's last applied operation, if it has not been acknowledged yet.
    pub(crate) pending: Option<u64>,
    sent: u64,
    /// Acknowledgements up to this sequence number are not delayed. `None` for a peer that
    /// neither delays nor requests acknowledgements.
    urgent_through: Option<u64>,
    /// The local operation for which a request for acknowledgement still has to be sent.
    to_request: Option<u64>,
}

impl LinkAcks {
    pub(super) fn new(version: u16) -> Self {
        Self {
            urgent_through: (version >= LINK_PROTOCOL_WITH_AWAITS).then_some(0),
            ..Self::default()
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.to_request.is_some()
            || self.pending.is_some() && self.urgent_through.is_none_or(|urgent| self.sent < urgent)
    }

    pub(crate) fn next_frame(&mut self) -> Option<Frame> {
        self.sent = self.pending.unwrap_or(self.sent);
        let applied = self.pending.take().map(|seq| Frame::Applied { seq });
        applied.or_else(|| self.to_request.take().map(|seq| Frame::AckRequest { seq }))
    }

    fn expedite(&mut self, seq: u64) {
        self.urgent_through = self.urgent_through.map(|urgent| urgent.max(seq));
    }
}

impl Peers {
    pub(crate) fn has_delayed_acks(&self) -> bool {
        self.acks.has_delayed
    }

    pub(crate) fn flush_acks(&mut self) {
        if std::mem::take(&mut self.acks.has_delayed) {
            self.wake_shell();
        }
        for acks in self.values_mut().map(|peer| &mut peer.link.acks) {
            acks.expedite(acks.pending.unwrap_or(0));
        }
    }

    /// Asks peers to acknowledge all local operations so far without delay.
    pub(crate) fn request_acks(&mut self, replica: &Replica) {
        let head = (replica.origin(), replica.last_seq());
        if self.acks.requested.replace(head) == Some(head) {
            return;
        }
        let mut is_requested = false;
        for peer in self
            .values_mut()
            .filter(|peer| peer.applied < head.1 && peer.link.acks.urgent_through.is_some())
        {
            peer.link.acks.to_request = Some(head.1);
            is_requested = true;
        }
        if is_requested {
            self.wake_shell();
        }
    }

    pub(crate) fn handle_ack_request(&mut self, from: Origin, seq: u64) {
        if let Some(peer) = self.get_mut(from) {
            peer.link.acks.expedite(seq);
        }
    }

    pub(crate) fn schedule_ack(&mut self, replica: &Replica, to: Origin) {
        if let Some(peer) = self.get_mut(to) {
            peer.link.acks.pending = Some(replica.origins.applied(to));
            let is_delayed = !peer.link.acks.is_due();
            self.acks.has_delayed |= is_delayed;
        }
    }
}

//! A request that has arrived, and the reply that it is owed.
//!
//! Invariant: every request that wants a reply gets one result. A reply that is dropped instead of given says that the
//! handler failed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin};
use tokio::time::Instant;

use super::envelope::Outcome;
use super::exchange::Exchange;

/// A request, or a message that wants no reply.
#[derive(Debug)]
pub(crate) struct Incoming {
    /// The asking node.
    pub(crate) from: NodeId,
    /// When the asking node stops waiting.
    pub(crate) deadline: Instant,
    pub(crate) value: Bytes,
    pub(crate) owed: Owed,
}

/// The reply that a request is owed.
#[derive(Debug)]
pub(crate) struct Owed {
    exchange: Arc<Exchange>,
    /// The peer that asked; `None` for this node itself.
    peer: Option<Origin>,
    /// The number of the request; zero when no reply is wanted, or it was given.
    number: u64,
    /// Whether another node waits for it, so that this one does before it leaves.
    is_awaited: bool,
}

impl Owed {
    pub(super) fn new(exchange: Arc<Exchange>, peer: Option<Origin>, number: u64) -> Self {
        let is_awaited = peer.is_some() && number != 0;
        if is_awaited {
            exchange.owed.fetch_add(1, Ordering::Relaxed);
        }
        Self { exchange, peer, number, is_awaited }
    }

    /// Gives the reply.
    pub(crate) fn give(self, value: Bytes) {
        let (bytes, limit) = (value.len(), self.exchange.limits().max_message_bytes);
        if bytes > limit {
            self.refuse(Outcome::TooLarge { bytes, limit });
        } else {
            self.send(Outcome::Value, value);
        }
    }

    /// Says why there is no reply.
    pub(super) fn refuse(self, outcome: Outcome) {
        self.send(outcome, Bytes::new());
    }

    /// Says nothing, because the asking node has stopped waiting.
    pub(super) fn forget(mut self) {
        self.number = 0;
    }

    fn send(mut self, outcome: Outcome, value: Bytes) {
        let number = std::mem::take(&mut self.number);
        self.exchange.reply(self.peer, number, outcome, value);
    }
}

impl Drop for Owed {
    fn drop(&mut self) {
        self.exchange.reply(self.peer, self.number, Outcome::HandlerFailed, Bytes::new());
        if self.is_awaited {
            self.exchange.owed.fetch_sub(1, Ordering::Release);
        }
    }
}

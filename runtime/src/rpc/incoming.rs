//! Incoming requests and their responders.
//!
//! Invariant: every request that expects a reply gets exactly one result. Dropping a responder without replying reports
//! that the handler failed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin};
use tokio::time::Instant;

use super::dispatcher::Exchange;
use super::envelope::Outcome;

/// A request, or a one-way message.
#[derive(Debug)]
pub(crate) struct Incoming {
    /// The requesting node.
    pub(crate) from: NodeId,
    /// When the requesting node stops waiting.
    pub(crate) deadline: Instant,
    pub(crate) value: Bytes,
    pub(crate) owed: Owed,
}

/// The responder through which a request is answered.
#[derive(Debug)]
pub(crate) struct Owed {
    exchange: Arc<Exchange>,
    /// The requesting peer, or `None` for this node.
    peer: Option<Origin>,
    /// The request number. Zero if no reply is expected or it has been sent.
    number: u64,
    /// Whether another node is waiting for the reply. A graceful leave waits for such replies.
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

    /// Sends the reply, or an error if it exceeds `max_message_bytes`.
    pub(crate) fn give(self, value: Bytes) {
        let (bytes, limit) = (value.len(), self.exchange.limits().max_message_bytes);
        if bytes > limit {
            self.refuse(Outcome::TooLarge { bytes, limit });
        } else {
            self.send(Outcome::Value, value);
        }
    }

    /// Replies with an error.
    pub(super) fn refuse(self, outcome: Outcome) {
        self.send(outcome, Bytes::new());
    }

    /// Sends no reply, because the requesting node has stopped waiting.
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

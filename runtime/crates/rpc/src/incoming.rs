//! Incoming requests and their responders.
//!
//! Invariant: every request that expects a reply gets exactly one result. Dropping a responder
//! without replying reports that the handler failed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin};
use headcount_presence::pubsub::Delivery;
use tokio::time::Instant;

use super::dispatcher::Dispatcher;
use super::envelope::Outcome;

/// A request, or a one-way message.
#[derive(Debug)]
pub struct IncomingRequest {
    /// The requesting node.
    pub from: NodeId,
    /// When the requesting node stops waiting.
    pub deadline: Instant,
    /// The encoded request.
    pub value: Bytes,
    /// Sends the reply.
    pub responder: Responder,
}

/// The responder through which a request is answered.
#[derive(Debug)]
pub struct Responder {
    dispatcher: Arc<Dispatcher>,
    /// The requesting peer, or `None` for this node.
    peer: Option<Origin>,
    /// The request number. Zero if no reply is expected or it has been sent.
    number: u64,
    /// Whether another node is waiting for the reply. A graceful leave waits for such replies.
    is_awaited: bool,
    delivery: Delivery,
}

impl Responder {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, peer: Option<Origin>, number: u64) -> Self {
        let is_awaited = peer.is_some() && number != 0;
        if is_awaited {
            dispatcher.unanswered.fetch_add(1, Ordering::Relaxed);
        }
        Self {
            dispatcher,
            peer,
            number,
            is_awaited,
            delivery: Delivery::Transient,
        }
    }

    /// Makes the reply survive a broken link, as a [resumable](crate::Requests::resumable) request does.
    #[must_use]
    pub fn resumable(mut self) -> Self {
        self.delivery = Delivery::Resumable;
        self
    }

    /// A responder for a one-way message that this request contains.
    #[must_use]
    pub fn one_way(&self) -> Self {
        Self::new(Arc::clone(&self.dispatcher), self.peer, 0)
    }

    /// Whether this is a request rather than a one-way message.
    pub fn expects_reply(&self) -> bool {
        self.number != 0
    }

    /// Sends the reply, or an error if it exceeds `max_message_bytes`.
    pub fn reply(self, value: Bytes) {
        let (bytes, limit) = (value.len(), self.dispatcher.limits().max_message_bytes);
        if bytes > limit {
            self.reject(Outcome::TooLarge { bytes, limit });
        } else {
            self.send(Outcome::Value, value);
        }
    }

    /// Replies with an error.
    pub(super) fn reject(self, outcome: Outcome) {
        self.send(outcome, Bytes::new());
    }

    /// Sends no reply, because the requesting node has stopped waiting.
    pub(super) fn discard(mut self) {
        self.number = 0;
    }

    fn send(mut self, outcome: Outcome, value: Bytes) {
        let number = std::mem::take(&mut self.number);
        self.dispatcher
            .reply(self.peer, number, outcome, value, self.delivery);
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.dispatcher.reply(
            self.peer,
            self.number,
            Outcome::HandlerFailed,
            Bytes::new(),
            self.delivery,
        );
        if self.is_awaited {
            self.dispatcher.unanswered.fetch_sub(1, Ordering::Release);
        }
    }
}

//! Messages of the Redis that wait to be handed out.
//!
//! The `redis` crate queues messages without a bound. So a task of its own empties that queue into this one as they
//! come. Here they wait up to a cap; beyond it the oldest are dropped, and the next reader learns that some are
//! missing.

use std::collections::VecDeque;

use futures::StreamExt;
use parking_lot::Mutex;
use redis::Msg;
use redis::aio::PubSubStream;
use tokio::sync::Notify;

/// What a message takes beside its payload, about.
const OVERHEAD_BYTES: usize = 256;

/// The queue of one connection.
#[derive(Debug)]
pub(super) struct Incoming {
    waiting: Mutex<Waiting>,
    most_bytes: usize,
    come: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    messages: VecDeque<Msg>,
    bytes: usize,
    is_missing_some: bool,
    has_ended: bool,
}

/// What there is next.
#[derive(Debug)]
pub(super) enum Next {
    Message(Msg),
    /// Some messages were dropped here.
    Gap,
    /// The connection has ended.
    End,
}

fn size(message: &Msg) -> usize {
    message.get_payload_bytes().len() + OVERHEAD_BYTES
}

impl Incoming {
    pub(super) fn new(most_bytes: usize) -> Self {
        Self { waiting: Mutex::default(), most_bytes, come: Notify::new() }
    }

    /// Takes messages until the connection ends. It is not made to pause: then they would wait where nothing bounds
    /// them.
    pub(super) async fn fill(&self, mut stream: PubSubStream) {
        let fill = async {
            while let Some(message) = stream.next().await {
                self.push(message);
            }
        };
        tokio::task::unconstrained(fill).await;
        self.waiting.lock().has_ended = true;
        self.come.notify_one();
    }

    fn push(&self, message: Msg) {
        let mut waiting = self.waiting.lock();
        waiting.bytes += size(&message);
        waiting.messages.push_back(message);
        while waiting.bytes > self.most_bytes && waiting.messages.len() > 1 {
            waiting.take();
            waiting.is_missing_some = true;
        }
        drop(waiting);
        self.come.notify_one();
    }

    pub(super) async fn next(&self) -> Next {
        loop {
            if let Some(next) = self.waiting.lock().next() {
                return next;
            }
            self.come.notified().await;
        }
    }
}

impl Waiting {
    fn take(&mut self) -> Option<Msg> {
        let message = self.messages.pop_front()?;
        self.bytes -= size(&message);
        Some(message)
    }

    fn next(&mut self) -> Option<Next> {
        if std::mem::take(&mut self.is_missing_some) {
            return Some(Next::Gap);
        }
        self.take().map(Next::Message).or_else(|| self.has_ended.then_some(Next::End))
    }
}

//! Bounded queue of received pub/sub messages.
//!
//! The `redis` crate buffers messages without a limit, so a dedicated task drains its buffer into this queue. When the
//! queue exceeds its size limit, the oldest messages are dropped and the reader receives a gap.

use std::collections::VecDeque;

use futures::StreamExt;
use parking_lot::Mutex;
use redis::Msg;
use redis::aio::PubSubStream;
use tokio::sync::Notify;

/// The approximate memory overhead of a message, in addition to its payload.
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

/// The next item in the queue.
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

    /// Drains `stream` until the connection ends. It opts out of cooperative yielding, which would leave messages in
    /// the unbounded buffer.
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

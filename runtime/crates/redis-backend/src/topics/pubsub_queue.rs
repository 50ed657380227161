//! Bounded queue of received pub/sub messages.
//!
//! The `redis` crate buffers messages without a limit, so a dedicated task drains its buffer into
//! this queue. When the queue exceeds its size limit, the oldest messages are dropped and the
//! reader receives a gap.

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
pub(crate) struct IncomingQueue {
    state: Mutex<QueueState>,
    max_bytes: usize,
    notify: Notify,
}

#[derive(Debug, Default)]
struct QueueState {
    messages: VecDeque<Msg>,
    bytes: usize,
    has_gap: bool,
    has_ended: bool,
}

/// The next item in the queue.
#[derive(Debug)]
pub(crate) enum IncomingItem {
    Message(Msg),
    /// Some messages were dropped here.
    Gap,
    /// The connection has ended.
    End,
}

fn size(message: &Msg) -> usize {
    message.get_payload_bytes().len() + OVERHEAD_BYTES
}

impl IncomingQueue {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            state: Mutex::default(),
            max_bytes,
            notify: Notify::new(),
        }
    }

    /// Drains `stream` until the connection ends. It opts out of cooperative yielding, which would
    /// leave messages in the unbounded buffer.
    pub(super) async fn fill(&self, mut stream: PubSubStream) {
        let fill = async {
            while let Some(message) = stream.next().await {
                self.push(message);
            }
        };
        tokio::task::unconstrained(fill).await;
        self.state.lock().has_ended = true;
        self.notify.notify_one();
    }

    fn push(&self, message: Msg) {
        let mut state = self.state.lock();
        state.bytes += size(&message);
        state.messages.push_back(message);
        while state.bytes > self.max_bytes && state.messages.len() > 1 {
            state.pop();
            state.has_gap = true;
        }
        drop(state);
        self.notify.notify_one();
    }

    pub(crate) async fn recv(&self) -> IncomingItem {
        loop {
            if let Some(next) = self.state.lock().next_item() {
                return next;
            }
            self.notify.notified().await;
        }
    }
}

impl QueueState {
    fn pop(&mut self) -> Option<Msg> {
        let message = self.messages.pop_front()?;
        self.bytes -= size(&message);
        Some(message)
    }

    fn next_item(&mut self) -> Option<IncomingItem> {
        if std::mem::take(&mut self.has_gap) {
            return Some(IncomingItem::Gap);
        }
        self.pop()
            .map(IncomingItem::Message)
            .or_else(|| self.has_ended.then_some(IncomingItem::End))
    }
}

//! Bounded queue of received pub/sub messages.
//!
//! The `redis` crate buffers messages without a limit, so a dedicated task drains its buffer into
//! this queue. When the queue exceeds its size limit, the oldest messages are dropped and the
//! reader receives a gap.

use std::collections::VecDeque;

use futures::{FutureExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use redis::Msg;
use redis::aio::PubSubStream;
use tokio::sync::{Notify, oneshot};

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
    items: VecDeque<IncomingItem>,
    bytes: usize,
    has_gap: bool,
    has_ended: bool,
}

/// The next item in the queue.
#[derive(Debug)]
pub(crate) enum IncomingItem {
    Message(Msg),
    /// These callers wait for the messages before this point.
    Flush(Vec<oneshot::Sender<()>>),
    /// Some messages were dropped here.
    Gap,
    /// The connection has ended.
    End,
}

fn size(item: &IncomingItem) -> usize {
    match item {
        IncomingItem::Message(message) => message.get_payload_bytes().len() + OVERHEAD_BYTES,
        IncomingItem::Flush(_) | IncomingItem::Gap | IncomingItem::End => OVERHEAD_BYTES,
    }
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
    /// leave messages in the unbounded buffer. Each flush is queued behind the messages that have arrived.
    pub(super) async fn fill(
        &self,
        mut stream: PubSubStream,
        flushes: impl Stream<Item = Vec<oneshot::Sender<()>>>,
    ) {
        let mut flushes = std::pin::pin!(flushes.fuse());
        let fill = async {
            loop {
                tokio::select! {
                    biased;
                    message = stream.next() => match message {
                        Some(message) => self.push(IncomingItem::Message(message)),
                        None => return,
                    },
                    Some(callers) = flushes.next() => {
                        // Another thread may have added some since the stream was polled.
                        while let Some(Some(message)) = stream.next().now_or_never() {
                            self.push(IncomingItem::Message(message));
                        }
                        self.push(IncomingItem::Flush(callers));
                    }
                }
            }
        };
        tokio::task::unconstrained(fill).await;
        self.state.lock().has_ended = true;
        self.notify.notify_one();
    }

    fn push(&self, item: IncomingItem) {
        let mut state = self.state.lock();
        // A flush must not displace a message.
        let is_message = matches!(item, IncomingItem::Message(_));
        state.bytes += size(&item);
        state.items.push_back(item);
        while is_message && state.bytes > self.max_bytes && state.items.len() > 1 {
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
    fn pop(&mut self) -> Option<IncomingItem> {
        let item = self.items.pop_front()?;
        self.bytes -= size(&item);
        Some(item)
    }

    fn next_item(&mut self) -> Option<IncomingItem> {
        if std::mem::take(&mut self.has_gap) {
            return Some(IncomingItem::Gap);
        }
        self.pop()
            .or_else(|| self.has_ended.then_some(IncomingItem::End))
    }
}

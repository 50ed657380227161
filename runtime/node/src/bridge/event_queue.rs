//! The queue of events for JavaScript. Each node and emitter has one.
//!
//! Only the first event of a batch wakes JavaScript. Events that arrive before JavaScript has
//! drained the queue join that batch. An open queue keeps the process running, so that a node stops
//! only when the application stops it.

use std::sync::{Arc, Weak};

use napi::Status;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::bridge::held_events::{HeldEvents, Turn};
use crate::bridge::js_values::{CodedError, ReturnValue};
use crate::bridge::stream_waker::WokenStream;

/// Wakes JavaScript.
pub(crate) type Wake = ThreadsafeFunction<(), (), (), Status, false>;

/// The number that JavaScript assigned to the call or stream that receives an event.
pub(crate) type CallId = i64;

#[derive(Debug)]
pub(crate) enum QueuedEvent {
    /// The result of a call.
    Reply(ReturnValue),
    /// The failure of a call or a stream.
    Failure(CodedError),
    /// The failure of a command that has or may have taken effect, and the value of its error's
    /// `outcome` property.
    FailureWithOutcome(CodedError, &'static str),
    /// An item of a stream.
    Item(ReturnValue),
    /// The end of a stream.
    End,
}

impl QueuedEvent {
    /// The approximate size of its value in memory.
    pub(super) fn memory_size(&self) -> usize {
        match self {
            Self::Reply(value) | Self::Item(value) => value.memory_size(),
            Self::Failure(_) | Self::FailureWithOutcome(..) | Self::End => 0,
        }
    }
}

/// Limits on queued stream items. While the queue is below both, it accepts another item of any
/// size. Beyond them, each stream drops events and reports the gap, as it would for any slow
/// reader.
const MAX_QUEUED_EVENTS: usize = 100_000;
const MAX_QUEUED_BYTES: usize = 64 << 20;

#[derive(Default)]
struct PendingEvents {
    events: Vec<(CallId, QueuedEvent)>,
    bytes: usize,
    held: HeldEvents,
}

impl PendingEvents {
    fn is_full(&self) -> bool {
        self.events.len() + self.held.len() >= MAX_QUEUED_EVENTS
            || self.bytes + self.held.bytes() >= MAX_QUEUED_BYTES
    }

    fn push(&mut self, to: CallId, event: QueuedEvent) {
        self.bytes += event.memory_size();
        self.events.push((to, event));
    }
}

pub(crate) struct EventQueue {
    pending: Mutex<PendingEvents>,
    wake: Mutex<Option<Wake>>,
    /// Notified when JavaScript drains a full queue.
    drained: Notify,
}

impl EventQueue {
    pub(crate) fn new(wake: Wake) -> Arc<Self> {
        Arc::new(Self {
            pending: Mutex::default(),
            wake: Mutex::new(Some(wake)),
            drained: Notify::new(),
        })
    }

    pub(crate) fn is_full(&self) -> bool {
        self.pending.lock().is_full()
    }

    pub(crate) fn push(&self, to: CallId, event: QueuedEvent) {
        self.update(|pending| pending.push(to, event));
    }

    /// Queues an event after those of the streams that have been woken so far.
    pub(crate) fn push_in_turn(&self, to: CallId, event: QueuedEvent) {
        self.update(|pending| pending.held.push(to, event));
    }

    /// Polls the streams that held messages wait for. The caller must not hold the node's lock.
    pub(crate) fn release_held(&self) {
        let streams = self.pending.lock().held.awaited_streams();
        for stream in streams.iter().filter_map(Weak::upgrade) {
            stream.poll_now();
        }
    }

    pub(super) fn begin_turn(&self, stream: Weak<WokenStream>) -> Turn {
        self.pending.lock().held.begin_turn(stream)
    }

    pub(super) fn end_turn(&self, turn: Turn) {
        self.update(|pending| pending.held.end_turn(turn));
    }

    /// Makes a change, releases the events that no longer wait, and wakes JavaScript for a new batch.
    fn update(&self, change: impl FnOnce(&mut PendingEvents)) {
        let mut pending = self.pending.lock();
        let was_empty = pending.events.is_empty();
        change(&mut pending);
        while let Some((to, event)) = pending.held.pop() {
            pending.push(to, event);
        }
        let is_new_batch = was_empty && !pending.events.is_empty();
        drop(pending);
        if is_new_batch && let Some(wake) = &*self.wake.lock() {
            wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
        }
    }

    /// Waits until the queue has room for a stream item.
    pub(crate) async fn wait_for_capacity(&self) {
        loop {
            let drained = self.drained.notified();
            if !self.is_full() {
                return;
            }
            drained.await;
        }
    }

    /// Queues the result or the error of a call.
    pub(crate) fn complete(&self, call: CallId, result: Result<ReturnValue, CodedError>) {
        self.push(
            call,
            result.map_or_else(QueuedEvent::Failure, QueuedEvent::Reply),
        );
    }

    /// Drains the queue. Each event has four elements: its address, its kind and up to two values.
    pub(crate) fn drain(&self) -> Vec<ReturnValue> {
        let mut pending = self.pending.lock();
        let was_full = pending.is_full();
        let events = std::mem::take(&mut pending.events);
        pending.bytes = 0;
        drop(pending);
        if was_full {
            self.drained.notify_waiters();
        }
        let encode = |(to, event): (CallId, QueuedEvent)| {
            let (kind, first, second) = match event {
                QueuedEvent::Reply(result) => (0, result, ReturnValue::Null),
                QueuedEvent::Failure(error) => (
                    1,
                    ReturnValue::Text(error.status),
                    ReturnValue::Text(error.reason),
                ),
                QueuedEvent::Item(item) => (2, item, ReturnValue::Null),
                QueuedEvent::End => (3, ReturnValue::Null, ReturnValue::Null),
                QueuedEvent::FailureWithOutcome(error, outcome) => {
                    let parts = vec![
                        ReturnValue::Text(error.status),
                        ReturnValue::Text(error.reason),
                    ];
                    (
                        4,
                        ReturnValue::List(parts),
                        ReturnValue::Text(outcome.to_owned()),
                    )
                }
            };
            [
                ReturnValue::Number(to as f64),
                ReturnValue::Number(f64::from(kind)),
                first,
                second,
            ]
        };
        events.into_iter().flat_map(encode).collect()
    }

    /// Allows the process to exit. Queued events can still be taken.
    pub(crate) fn close(&self) {
        self.update(|pending| pending.held.end_all_turns());
        self.wake.lock().take();
    }
}

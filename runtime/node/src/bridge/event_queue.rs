//! The queue of events for JavaScript. Each node and emitter has one.
//!
//! Only the first event of a batch wakes JavaScript. Events that arrive before JavaScript has
//! drained the queue join that batch. An open queue keeps the process running, so that a node stops
//! only when the application stops it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use napi::Status;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::bridge::js_values::{CodedError, ReturnValue};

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

/// Limits on queued stream items. While the queue is below both, it accepts another item of any
/// size. Beyond them, each stream drops events and reports the gap, as it would for any slow
/// reader.
const MAX_QUEUED_EVENTS: usize = 100_000;
const MAX_QUEUED_BYTES: usize = 64 << 20;

#[derive(Default)]
struct PendingEvents {
    events: Vec<(CallId, QueuedEvent)>,
    bytes: usize,
}

impl PendingEvents {
    fn is_full(&self) -> bool {
        self.events.len() >= MAX_QUEUED_EVENTS || self.bytes >= MAX_QUEUED_BYTES
    }
}

pub(crate) struct EventQueue {
    pending: Mutex<PendingEvents>,
    wake: Mutex<Option<Wake>>,
    /// Notified when JavaScript drains a full queue.
    drained: Notify,
    /// The streams whose tasks are about to run.
    pub(super) woken_streams: AtomicUsize,
}

impl EventQueue {
    pub(crate) fn new(wake: Wake) -> Arc<Self> {
        Arc::new(Self {
            pending: Mutex::default(),
            wake: Mutex::new(Some(wake)),
            drained: Notify::new(),
            woken_streams: AtomicUsize::new(0),
        })
    }

    pub(crate) fn is_full(&self) -> bool {
        self.pending.lock().is_full()
    }

    pub(crate) fn has_woken_streams(&self) -> bool {
        self.woken_streams.load(Ordering::Acquire) != 0
    }

    pub(crate) fn push(&self, to: CallId, event: QueuedEvent) {
        let mut pending = self.pending.lock();
        if let QueuedEvent::Reply(value) | QueuedEvent::Item(value) = &event {
            pending.bytes += value.memory_size();
        }
        pending.events.push((to, event));
        let is_first = pending.events.len() == 1;
        drop(pending);
        if is_first && let Some(wake) = &*self.wake.lock() {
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
        let pending = std::mem::take(&mut *self.pending.lock());
        if pending.is_full() {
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
        pending.events.into_iter().flat_map(encode).collect()
    }

    /// Allows the process to exit. Queued events can still be taken.
    pub(crate) fn close(&self) {
        self.wake.lock().take();
    }
}

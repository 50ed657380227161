//! Subscriptions to topics and patterns.
//!
//! The thread that delivers a message also moves it to JavaScript's queue. A task would cost a
//! wake-up of the node's thread for each local message. It takes over only if that queue is full.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::task::AtomicWaker;
use headcount::pubsub::Subscription;
use headcount::{Event, Presence as _};
use napi_derive::napi;
use parking_lot::Mutex;

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{CodedError, Data, ReturnValue};
use crate::presence_handles::{Handle, end_deferred, with_handle};
use crate::streams::{end_stream, spawn_stream};

/// A longer message is not worth checking for valid UTF-8.
const MAX_PREFERRED_TEXT_BYTES: usize = 4096;

/// The waker of a subscription. It may run under the state lock, so it copies no payload, and never
/// drops the subscription.
struct Forwarder {
    subscription: Mutex<Option<Subscription>>,
    queue: Arc<EventQueue>,
    stream: CallId,
    is_pattern: bool,
    encoding: Encoding,
    task: AtomicWaker,
}

/// Ends the subscription when it is dropped.
struct Forwarding(Arc<Forwarder>);

/// How JavaScript receives a payload.
#[derive(Clone, Copy)]
enum Encoding {
    Text,
    Buffer,
    /// A string where that loses nothing, because a buffer costs much more.
    PreferText,
}

/// Why forwarding has stopped.
#[derive(PartialEq)]
enum Stop {
    QueueFull,
    Ended,
}

/// Subscribes to a topic or a pattern. The stream's result arrives once every node knows about the
/// subscription, or every responsive node if it `is_internal`. If it `prefers_text`, a raw handle's
/// short messages are strings if they are valid UTF-8.
#[napi]
pub fn subscribe(
    handle_id: u32,
    name: Data,
    is_pattern: bool,
    stream: CallId,
    is_internal: Option<bool>,
    prefers_text: Option<bool>,
) -> Result<(), CodedError> {
    let name = Bytes::from(name);
    with_handle(handle_id, |handle| {
        let Handle {
            presence,
            queue,
            is_raw,
            ..
        } = handle.clone();
        let encoding = match (is_raw, prefers_text) {
            (false, _) => Encoding::Text,
            (true, Some(true)) => Encoding::PreferText,
            (true, _) => Encoding::Buffer,
        };
        // Boxed, so that its memory and the handle, which could keep a session alive, are dropped
        // when it completes.
        let subscribing = Box::pin(async move {
            if let Some(replica) = presence.cluster().filter(|_| is_internal == Some(true)) {
                let subscribed = replica.subscribe_internally(&name, is_pattern).await;
                subscribed.map(|(subscription, _)| subscription)
            } else if is_pattern {
                presence.psubscribe(name).await
            } else {
                presence.subscribe(name).await
            }
        });
        spawn_stream(stream, handle, async move {
            let subscription = Mutex::new(Some(subscribing.await?));
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
            let forwarding = Forwarding(Arc::new(Forwarder {
                subscription,
                queue,
                stream,
                is_pattern,
                encoding,
                task: AtomicWaker::new(),
            }));
            while poll_fn(|context| forwarding.poll(context)).await == Stop::QueueFull {
                forwarding.0.queue.wait_for_capacity().await;
            }
            Ok(())
        });
        Ok(())
    })
}

/// Ends a subscription.
#[napi]
pub fn unsubscribe(handle_id: u32, stream: CallId) {
    end_deferred(handle_id, || end_stream(stream));
}

impl Forwarding {
    fn poll(&self, context: &Context<'_>) -> Poll<Stop> {
        self.0.task.register(context.waker());
        self.0.forward()
    }
}

impl Drop for Forwarding {
    fn drop(&mut self) {
        // Dropping it takes the state lock, whose holder may be waiting for this mutex.
        let subscription = self.0.subscription.lock().take();
        drop(subscription);
    }
}

impl Wake for Forwarder {
    fn wake(self: Arc<Self>) {
        if self.forward().is_ready() {
            self.task.wake();
        }
    }
}

impl Forwarder {
    fn forward(self: &Arc<Self>) -> Poll<Stop> {
        let mut subscription = self.subscription.lock();
        let Some(subscription) = &mut *subscription else {
            return Poll::Ready(Stop::Ended);
        };
        let waker = Waker::from(Arc::clone(self));
        let mut context = Context::from_waker(&waker);
        while !self.queue.is_full() {
            let Some(event) = ready!(subscription.poll_next_unpin(&mut context)) else {
                return Poll::Ready(Stop::Ended);
            };
            let item = QueuedEvent::Item(self.to_value(event));
            self.queue.push_in_turn(self.stream, item);
        }
        Poll::Ready(Stop::QueueFull)
    }

    /// Converts an event to its payload, to payload and topic for a pattern subscription, or to a
    /// number for a gap.
    fn to_value(&self, event: Event) -> ReturnValue {
        match event {
            Event::Message { topic, payload, .. } if self.is_pattern => ReturnValue::List(vec![
                self.encoding.to_value(payload),
                ReturnValue::LossyText(topic),
            ]),
            Event::Message { payload, .. } => self.encoding.to_value(payload),
            Event::Gap { missed } => ReturnValue::Number(missed.map_or(-1.0, |it| it as f64)),
            // No other variant exists yet. Report a future one as a gap of unknown size.
            _ => ReturnValue::Number(-1.0),
        }
    }
}

impl Encoding {
    fn to_value(self, payload: Bytes) -> ReturnValue {
        let is_text = match self {
            Self::Text => true,
            Self::Buffer => false,
            Self::PreferText => {
                payload.len() <= MAX_PREFERRED_TEXT_BYTES && str::from_utf8(&payload).is_ok()
            }
        };
        if is_text {
            ReturnValue::LossyText(payload)
        } else {
            ReturnValue::Buffer(payload)
        }
    }
}

//! The receiving end of a subscription.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use headcount_cluster::platform::executor;

use super::{Mailbox, MailboxEvent};
use crate::simulation::{RecordKind, record};

/// An item of a [`Subscription`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A message.
    Message {
        /// The topic it was published to.
        topic: Bytes,
        /// The pattern that matched, for a subscription by pattern.
        pattern: Option<Bytes>,
        /// The message.
        payload: Bytes,
    },
    /// Messages were missed at this point, because the subscriber was too slow, another node
    /// crashed or was unreachable for more than 30 s, or the backend was unreachable.
    Gap {
        /// The number of missed messages. `None` if it is unknown, in which case it may be
        /// zero.
        missed: Option<u64>,
    },
}

impl MailboxEvent for Event {
    fn gap(missed: u64) -> Self {
        Self::Gap {
            missed: Some(missed),
        }
    }

    #[inline]
    fn bytes(&self) -> usize {
        match self {
            Self::Message { topic, payload, .. } => topic.len() + payload.len(),
            Self::Gap { .. } => 0,
        }
    }
}

/// A stream of [`Event`]s. It ends on [`unsubscribe`](crate::Presence::unsubscribe), or when its
/// session or node ends; events that are already queued are still delivered. Dropping it
/// unsubscribes.
pub struct Subscription {
    mailbox: Arc<Mailbox<Event>>,
    on_drop: Option<Box<dyn FnOnce() + Send + Sync>>,
    /// The topic or pattern, if a simulator records the events.
    recorded_as: Option<Box<[u8]>>,
}

impl Subscription {
    /// Creates the receiver for `mailbox`. `on_drop` unregisters the subscription.
    pub(crate) fn new(
        mailbox: Arc<Mailbox<Event>>,
        on_drop: impl FnOnce() + Send + Sync + 'static,
    ) -> Self {
        Self {
            mailbox,
            on_drop: Some(Box::new(on_drop)),
            recorded_as: None,
        }
    }

    /// Reports each event that is taken from now on to the simulator.
    #[doc(hidden)] // for the simulations
    pub fn record_as(&mut self, name: &[u8]) {
        self.recorded_as = Some(name.into());
    }

    /// Receives the next event, or `None` once the subscription has ended. Cancel safe:
    /// dropping the future loses no event.
    pub async fn recv(&mut self) -> Option<Event> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<Event, TryRecvError> {
        executor::try_recv(self)
    }
}

impl Stream for Subscription {
    type Item = Event;

    #[inline]
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        let polled = self.mailbox.poll_next(context);
        if let (Some(name), Poll::Ready(Some(event))) = (&self.recorded_as, &polled) {
            record_event(name, event);
        }
        polled
    }
}

#[cold]
fn record_event(name: &[u8], event: &Event) {
    match event {
        Event::Message { topic, payload, .. } => {
            let args = [&topic[..], payload];
            record(RecordKind::Delivery, "message", &args, format_args!(""));
        }
        Event::Gap { missed: None } => {
            let outcome = format_args!("messages may have been missed");
            record(RecordKind::Gap, "gap", &[name], outcome);
        }
        Event::Gap {
            missed: Some(count),
        } => record(
            RecordKind::Gap,
            "gap",
            &[name],
            format_args!("{count} missed"),
        ),
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if let Some(on_drop) = self.on_drop.take() {
            on_drop();
        }
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

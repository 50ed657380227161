//! Local subscribers for an external pub/sub backend, such as Redis.
//!
//! Its [`Subscription`]s behave like those of a node: they are bounded, report gaps, and end when
//! dropped, on [`unsubscribe`](Subscribers::unsubscribe) or with their session. The result of
//! [`subscribe`](Subscribers::subscribe) tells the backend when a name gains its first subscriber,
//! and the closure passed to [`new`](Subscribers::new) is called when a name loses its last.

use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use super::subscription_registry::{HandleId, Topics};
use super::{Event, QueueBudget, Reader, Subscription};
use crate::collections::blob::Blob;
use crate::format::dot::Owner;
use crate::format::subscription_kind::SubscriptionKind;
use crate::types::error::Result;
use crate::types::limits::Limits;

/// Called with a name that has lost its last local subscriber.
type OnUnsubscribed = Box<dyn Fn(SubscriptionKind, &[u8]) + Send + Sync>;

/// Subscribers by topic and pattern.
pub struct Subscribers {
    topics: Mutex<Topics>,
    limits: Limits,
    on_unsubscribed: OnUnsubscribed,
}

impl Subscribers {
    /// Creates an empty registry that hashes names with `seed`. `on_unsubscribed` is called under a
    /// lock with each name that loses its last subscriber, and must not call back into the
    /// registry.
    pub fn new(
        limits: Limits,
        seed: u64,
        on_unsubscribed: impl Fn(SubscriptionKind, &[u8]) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            topics: Mutex::new(Topics::new(&limits, seed)),
            limits,
            on_unsubscribed: Box::new(on_unsubscribed),
        })
    }

    /// Adds a subscriber to a name, for a handle (`handle_id`) and its session (zero for none).
    /// `on_added` receives whether this is the name's first subscriber. It runs under the same
    /// lock, so that the backend sees changes in order.
    ///
    /// # Errors
    /// [`Error::TooLarge`](crate::Error::TooLarge), [`Error::TooMany`](crate::Error::TooMany).
    pub fn subscribe<R>(
        self: &Arc<Self>,
        kind: SubscriptionKind,
        name: &[u8],
        handle_id: u64,
        session: u32,
        on_added: impl FnOnce(bool) -> R,
    ) -> Result<(Subscription, R)> {
        self.limits.check_topic(name)?;
        self.subscribe_reserved(kind, name, handle_id, session, on_added)
    }

    /// Like [`subscribe`](Self::subscribe), for a name that the backend itself has chosen.
    ///
    /// # Errors
    /// [`Error::TooMany`](crate::Error::TooMany).
    pub fn subscribe_reserved<R>(
        self: &Arc<Self>,
        kind: SubscriptionKind,
        name: &[u8],
        handle_id: u64,
        session: u32,
        on_added: impl FnOnce(bool) -> R,
    ) -> Result<(Subscription, R)> {
        let mut topics = self.topics.lock();
        self.limits.check_subscriptions(topics.count())?;
        let is_first = topics.subscribers(kind, name) == 0;
        let (id, mailbox) = topics.add(
            kind,
            name,
            HandleId(handle_id),
            owner_of(session),
            Reader::Application,
            self.limits.subscriber_queue,
        );
        let result = on_added(is_first);
        drop(topics);
        let (registry, name): (Weak<Self>, Box<[u8]>) = (Arc::downgrade(self), name.into());
        let subscription = Subscription::new(mailbox, move || {
            if let Some(registry) = registry.upgrade() {
                registry.change(kind, &name, |topics| {
                    usize::from(topics.remove(kind, &name, id))
                });
            }
        });
        Ok((subscription, result))
    }

    /// Ends the subscriptions to a topic that a handle made. Returns how many there were.
    pub fn unsubscribe(&self, topic: &[u8], handle_id: u64) -> usize {
        self.change(SubscriptionKind::Topic, topic, |topics| {
            topics.remove_by_handle(SubscriptionKind::Topic, topic, HandleId(handle_id))
        })
    }

    /// Ends a session's subscriptions.
    pub fn end_session(&self, session: u32) {
        let mut topics = self.topics.lock();
        for (kind, name) in topics.remove_session(owner_of(session)) {
            if topics.subscribers(kind, &name) == 0 {
                (self.on_unsubscribed)(kind, &name);
            }
        }
    }

    /// Ends all subscriptions without notifying the backend.
    pub fn close(&self) {
        let _closed = self.topics.lock().close();
    }

    /// The memory budget of their queues.
    pub fn queue_budget(&self) -> Arc<QueueBudget> {
        Arc::clone(self.topics.lock().budget())
    }

    /// Every name with a subscriber.
    pub fn names(&self) -> Vec<(SubscriptionKind, Bytes)> {
        self.topics
            .lock()
            .names()
            .map(|(kind, name, _)| (kind, Blob::to_bytes(name)))
            .collect()
    }

    /// Hands an event to all subscribers of exactly this topic or pattern.
    pub fn deliver(&self, kind: SubscriptionKind, name: &[u8], event: &Event) {
        self.topics.lock().deliver_to(kind, name, event);
    }

    fn change(
        &self,
        kind: SubscriptionKind,
        name: &[u8],
        change: impl FnOnce(&mut Topics) -> usize,
    ) -> usize {
        let mut topics = self.topics.lock();
        let ended = change(&mut topics);
        if ended > 0 && topics.subscribers(kind, name) == 0 {
            (self.on_unsubscribed)(kind, name);
        }
        ended
    }
}

impl fmt::Debug for Subscribers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscribers")
            .field("topics", &self.topics)
            .finish_non_exhaustive()
    }
}

/// Converts a session number to the owner that identifies it in the topic registry.
fn owner_of(session: u32) -> Owner {
    session.checked_sub(1).map_or(Owner::SHARED, Owner::session)
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::*;

    fn message(payload: &'static str) -> Event {
        Event::Message {
            topic: "t".into(),
            pattern: None,
            payload: payload.into(),
        }
    }

    #[test]
    fn the_backend_is_notified_of_the_first_and_last_subscriber() {
        let abandoned = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&abandoned);
        let registry = Subscribers::new(Limits::default(), 0, move |kind, name| {
            recorded.lock().push((kind, name.to_vec()));
        });
        let (mut first, is_first) = registry
            .subscribe(SubscriptionKind::Topic, b"t", 1, 0, |is_first| is_first)
            .unwrap();
        assert!(is_first);
        let (second, is_first) = registry
            .subscribe(SubscriptionKind::Topic, b"t", 2, 0, |is_first| is_first)
            .unwrap();
        assert!(!is_first);
        registry.deliver(SubscriptionKind::Topic, b"t", &message("m"));
        registry.deliver(SubscriptionKind::Pattern, b"t", &message("not for a topic"));
        assert_eq!(first.next().now_or_never(), Some(Some(message("m"))));
        assert_eq!(first.next().now_or_never(), None);
        drop(second);
        assert_eq!(abandoned.lock().len(), 0);
        assert_eq!(registry.unsubscribe(b"t", 1), 1);
        assert_eq!(
            *abandoned.lock(),
            [(SubscriptionKind::Topic, b"t".to_vec())]
        );
        assert_eq!(
            first.next().now_or_never(),
            Some(None),
            "the subscription has ended"
        );
        drop(first);
        assert_eq!(
            abandoned.lock().len(),
            1,
            "the backend is notified only once"
        );
    }

    #[test]
    fn queued_messages_are_delivered_after_unsubscribe() {
        let registry = Subscribers::new(Limits::default(), 0, |_, _| {});
        let (mut subscription, ()) = registry
            .subscribe(SubscriptionKind::Topic, b"t", 1, 0, |_| ())
            .unwrap();
        registry.deliver(SubscriptionKind::Topic, b"t", &message("before"));
        assert_eq!(registry.unsubscribe(b"t", 1), 1);
        registry.deliver(SubscriptionKind::Topic, b"t", &message("after"));
        assert_eq!(
            subscription.recv().now_or_never(),
            Some(Some(message("before")))
        );
        assert_eq!(subscription.recv().now_or_never(), Some(None));
    }

    #[test]
    fn ending_a_session_ends_only_its_subscriptions() {
        let registry = Subscribers::new(Limits::default(), 0, |_, _| {});
        let (_shared, ()) = registry
            .subscribe(SubscriptionKind::Topic, b"t", 1, 0, |_| ())
            .unwrap();
        let (mut of_session, ()) = registry
            .subscribe(SubscriptionKind::Pattern, b"t*", 2, 7, |_| ())
            .unwrap();
        registry.end_session(7);
        assert_eq!(of_session.next().now_or_never(), Some(None));
        assert_eq!(
            registry.names(),
            [(SubscriptionKind::Topic, Bytes::from("t"))]
        );
    }
}

//! The local subscribers of one topic or pattern.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use headcount_cluster::WallMs;

use super::broadcast_gaps::{Audience, BroadcastGaps};
use super::listener::{ListenerMessage, MessageListener};
use super::subscription_registry::{HandleId, Promise, SubscriptionId};
use super::{Delivery, Event, Mailbox};
use crate::collections::small_map::SmallMap;
use crate::format::dot::Owner;
use crate::format::subscription_kind::SubscriptionKind;

#[derive(Debug)]
pub(super) struct SubscriberGroup {
    /// The name as messages carry it, copied once for all of them.
    pub(super) name: Bytes,
    pub(super) subscribers: SmallMap<SubscriptionId, Subscriber>,
    pub(super) listeners: SmallMap<SubscriptionId, Arc<dyn MessageListener>>,
    /// The interest version with which peers first learn of the name.
    pub(super) version: u64,
    /// When a subscription first finished waiting for the peers.
    pub(super) waited_at: Option<WallMs>,
    /// The number of the last of the [`BroadcastGaps`] that it has received. It is atomic because
    /// messages are delivered through shared references.
    last_gap: AtomicU64,
}

#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) handle_id: HandleId,
    pub(super) session: Owner,
    pub(super) reader: Reader,
    pub(super) mailbox: Arc<Mailbox<Event>>,
}

/// Who reads a subscription, which determines when it gets a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    /// It reloads data after a gap, so gaps are repeated when the missed writes have arrived.
    Application,
    /// One of headcount's protocols, which expects this kind of messages.
    Internal(Delivery),
}

impl Reader {
    fn delivery(self) -> Delivery {
        match self {
            Self::Application => Delivery::Resumable,
            Self::Internal(delivery) => delivery,
        }
    }
}

impl SubscriberGroup {
    pub(super) fn new(name: &[u8], version: u64, gaps: &BroadcastGaps) -> Self {
        Self {
            name: Bytes::copy_from_slice(name),
            subscribers: SmallMap::default(),
            listeners: SmallMap::default(),
            version,
            waited_at: None,
            last_gap: AtomicU64::new(gaps.last()),
        }
    }

    pub(super) fn len(&self) -> u32 {
        (self.subscribers.len() + self.listeners.len()) as u32
    }

    pub(super) fn mailboxes(&self) -> impl Iterator<Item = &Mailbox<Event>> {
        self.subscribers.iter().map(|(_, it)| &*it.mailbox)
    }

    /// Reports the gaps that it has not received yet.
    #[inline]
    pub(super) fn catch_up(&self, gaps: &BroadcastGaps) -> &Self {
        let received = self.last_gap.load(Ordering::Relaxed);
        if received != gaps.last() {
            self.last_gap.store(gaps.last(), Ordering::Relaxed);
            for audience in gaps.after(received) {
                match audience {
                    Audience::Subscribers(delivery) => self.notify_gap(delivery),
                    Audience::Applications => self.repeat_gap(),
                    Audience::Listeners => self.notify_listeners_of_loss(),
                }
            }
        }
        self
    }

    fn notify_gap(&self, delivery: Delivery) {
        self.notify_readers(|reader| reader.delivery() == delivery);
    }

    pub(super) fn repeat_gap(&self) {
        self.notify_readers(|reader| reader == Reader::Application);
    }

    fn notify_readers(&self, is_selected: impl Fn(Reader) -> bool) {
        for (_, subscriber) in &self.subscribers {
            if is_selected(subscriber.reader) {
                subscriber.mailbox.push(Event::Gap { missed: None });
            }
        }
    }

    pub(super) fn notify_listeners_of_loss(&self) {
        for (_, listener) in &self.listeners {
            listener.on_gap();
        }
    }

    /// What the listeners were promised, if there are any.
    pub(super) fn promise(&self, kind: SubscriptionKind) -> Option<Promise> {
        let since = self.waited_at.filter(|_| !self.listeners.is_empty())?;
        Some(((kind, self.name[..].into()), since))
    }

    /// Reports to the subscribers that a peer did not know of the name for a while, and returns the
    /// promise to the listeners. Subscribers of transient messages handle that themselves.
    pub(super) fn notify_unknown_to_peer(&self, kind: SubscriptionKind) -> Option<Promise> {
        self.notify_gap(Delivery::Resumable);
        self.promise(kind)
    }

    pub(super) fn pass_to_listeners(
        &self,
        topic: &[u8],
        pattern: Option<&[u8]>,
        payload: &[u8],
    ) -> usize {
        let mut message = ListenerMessage {
            topic,
            pattern,
            payload,
            encoded: Default::default(),
        };
        for (_, listener) in &self.listeners {
            listener.on_message(&mut message);
        }
        self.listeners.len()
    }
}

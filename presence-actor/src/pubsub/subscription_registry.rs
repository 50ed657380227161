//! The registry of this node's subscriptions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::interest::SubscriptionKind;
use super::listener::{ListenerMessage, MessageListener};
use super::topic_map::TopicMap;
use super::{Event, Mailbox};
use crate::blob::Blob;
use crate::dot::Owner;

/// Identifies a subscription on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionId(u64);

/// Identifies a handle and its clones, which end their subscriptions together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct HandleId(pub(crate) u64);

#[derive(Debug)]
struct Subscriber {
    id: SubscriptionId,
    handle_id: HandleId,
    session: Owner,
    mailbox: Arc<Mailbox<Event>>,
}

/// The subscribers of a name.
#[derive(Debug)]
struct SubscriberGroup {
    /// The name as messages carry it, copied once for all of them.
    name: Bytes,
    subscribers: Vec<Subscriber>,
    listeners: BTreeMap<SubscriptionId, Arc<dyn MessageListener>>,
}

impl SubscriberGroup {
    fn new(name: &[u8]) -> Self {
        Self {
            name: Bytes::copy_from_slice(name),
            subscribers: Vec::new(),
            listeners: BTreeMap::new(),
        }
    }

    fn len(&self) -> u32 {
        (self.subscribers.len() + self.listeners.len()) as u32
    }
}

/// The result of a fan-out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Delivered {
    /// Subscriptions that got the message.
    pub(crate) subscribers: usize,
    /// Older messages that were dropped for it.
    pub(crate) dropped: usize,
}

/// Subscribers by topic and by pattern.
#[derive(Debug)]
pub(crate) struct Topics {
    seed: u64,
    groups: TopicMap<SubscriberGroup>,
    by_session: BTreeMap<(Owner, SubscriptionId), (SubscriptionKind, Blob)>,
    count: usize,
    /// The number of subscriptions that belong to listeners.
    listener_count: usize,
    last_id: u64,
    last_handle_id: u64,
}

impl Topics {
    /// Creates an empty registry that hashes names with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            groups: TopicMap::new(seed),
            by_session: BTreeMap::new(),
            count: 0,
            listener_count: 0,
            last_id: 0,
            last_handle_id: 0,
        }
    }

    /// Allocates the identifier of a new handle.
    pub(crate) fn next_handle_id(&mut self) -> HandleId {
        self.last_handle_id += 1;
        HandleId(self.last_handle_id)
    }

    /// How many subscriptions there are.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn has_listeners(&self) -> bool {
        self.listener_count > 0
    }

    /// Subscribers to a name.
    pub(crate) fn subscribers(&self, kind: SubscriptionKind, name: &[u8]) -> u32 {
        self.groups.get(kind, name).map_or(0, SubscriberGroup::len)
    }

    /// All names with subscribers, with their number.
    pub(crate) fn names(&self) -> impl Iterator<Item = (SubscriptionKind, &Blob, u32)> {
        self.groups
            .iter()
            .map(|(kind, name, group)| (kind, name, group.len()))
    }

    /// Notifies a topic's subscribers that `count` messages were missed. Without a topic, notifies
    /// all subscribers that messages may have been missed.
    pub(crate) fn notify_missed(&self, topic: Option<&[u8]>, count: u64) {
        let Some(topic) = topic else {
            let listeners = self
                .groups
                .iter()
                .flat_map(|(_, _, group)| group.listeners.values());
            listeners.for_each(|listener| listener.on_gap());
            return self.notify_gap();
        };
        for (_, group) in self.matching_groups(topic) {
            for subscriber in &group.subscribers {
                subscriber.mailbox.push(Event::Gap {
                    missed: Some(count),
                });
            }
            group
                .listeners
                .values()
                .for_each(|listener| listener.on_gap());
        }
    }

    /// How many subscribers a message on this topic would reach.
    pub(crate) fn count_matching(&self, topic: &[u8]) -> usize {
        let groups = self.matching_groups(topic);
        groups.map(|(_, group)| group.len() as usize).sum()
    }

    /// The subscriber groups that a message is for, each with its pattern if it has one.
    fn matching_groups<'a>(
        &'a self,
        topic: &'a [u8],
    ) -> impl Iterator<Item = (Option<&'a [u8]>, &'a SubscriberGroup)> {
        let exact = self
            .groups
            .get(SubscriptionKind::Topic, topic)
            .map(|group| (None, group));
        exact.into_iter().chain(
            self.groups
                .matching(topic)
                .map(|group| (Some(&*group.name), group)),
        )
    }

    /// Notifies every subscriber of a gap of unknown size.
    pub(crate) fn notify_gap(&self) {
        for subscriber in self.all_subscribers() {
            subscriber.mailbox.push(Event::Gap { missed: None });
        }
    }

    fn all_subscribers(&self) -> impl Iterator<Item = &Subscriber> {
        self.groups
            .iter()
            .flat_map(|(_, _, group)| &group.subscribers)
    }

    pub(crate) fn add(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        handle_id: HandleId,
        session: Owner,
        mailbox: Arc<Mailbox<Event>>,
    ) -> SubscriptionId {
        self.last_id += 1;
        self.count += 1;
        let id = SubscriptionId(self.last_id);
        if !session.is_shared() {
            self.by_session.insert((session, id), (kind, name.into()));
        }
        let group = self
            .groups
            .get_or_insert_with(kind, name, || SubscriberGroup::new(name));
        group.subscribers.push(Subscriber {
            id,
            handle_id,
            session,
            mailbox,
        });
        id
    }

    pub(crate) fn add_listener(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        listener: Arc<dyn MessageListener>,
    ) -> SubscriptionId {
        self.last_id += 1;
        self.count += 1;
        self.listener_count += 1;
        let id = SubscriptionId(self.last_id);
        self.groups
            .get_or_insert_with(kind, name, || SubscriberGroup::new(name))
            .listeners
            .insert(id, listener);
        id
    }

    /// Ends one subscription. Returns whether there was one.
    pub(crate) fn remove(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        id: SubscriptionId,
    ) -> bool {
        let removed = self
            .groups
            .get_mut(kind, name)
            .and_then(|group| group.listeners.remove(&id));
        let removed = usize::from(removed.is_some());
        self.count -= removed;
        self.listener_count -= removed;
        removed + self.remove_where(kind, name, |subscriber| subscriber.id == id) > 0
    }

    /// Ends the subscriptions to a topic that a handle or its clones made. Returns how many there
    /// were.
    pub(crate) fn remove_by_handle(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        handle_id: HandleId,
    ) -> usize {
        self.remove_where(kind, name, |subscriber| subscriber.handle_id == handle_id)
    }

    /// Ends a session's subscriptions. Returns the names whose number changed.
    pub(crate) fn remove_session(&mut self, session: Owner) -> Vec<(SubscriptionKind, Blob)> {
        let all = (session, SubscriptionId(0))..=(session, SubscriptionId(u64::MAX));
        let changed: Vec<(SubscriptionKind, Blob)> = self
            .by_session
            .range(all)
            .map(|(_, name)| name.clone())
            .collect();
        for (kind, name) in &changed {
            self.remove_where(*kind, name, |subscriber| subscriber.session == session);
        }
        changed
    }

    fn remove_where(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        should_remove: impl Fn(&Subscriber) -> bool,
    ) -> usize {
        let Some(SubscriberGroup {
            subscribers: list,
            listeners,
            ..
        }) = self.groups.get_mut(kind, name)
        else {
            return 0;
        };
        let mut ended = Vec::new();
        list.retain(|subscriber| {
            let keep = !should_remove(subscriber);
            if !keep {
                subscriber.mailbox.close();
                ended.push((subscriber.session, subscriber.id));
            }
            keep
        });
        if list.is_empty() && listeners.is_empty() {
            self.groups.remove(kind, name);
        }
        self.count -= ended.len();
        for session in &ended {
            self.by_session.remove(session);
        }
        ended.len()
    }

    /// Ends all subscriptions.
    pub(crate) fn close(&mut self) {
        for subscriber in self.all_subscribers() {
            subscriber.mailbox.close();
        }
        *self = Self {
            last_id: self.last_id,
            last_handle_id: self.last_handle_id,
            ..Self::new(self.seed)
        };
    }

    /// Hands an event to the subscribers of exactly this topic or this pattern.
    pub(crate) fn deliver_to(&self, kind: SubscriptionKind, name: &[u8], event: &Event) {
        for subscriber in self
            .groups
            .get(kind, name)
            .into_iter()
            .flat_map(|group| &group.subscribers)
        {
            subscriber.mailbox.push(event.clone());
        }
    }

    /// Delivers a message to every matching subscriber. `to_owned` is called at most once to make
    /// an owned payload, which a sole subscriber takes without cloning.
    pub(crate) fn deliver(
        &self,
        topic: &[u8],
        payload: &[u8],
        to_owned: impl FnOnce(&[u8]) -> Bytes,
    ) -> Delivered {
        let exact = self.groups.get(SubscriptionKind::Topic, topic);
        let mut delivered = Delivered::default();
        if self.has_listeners() {
            delivered.subscribers = self.notify_listeners(topic, payload);
        }
        let mut matching = Vec::new();
        if self.groups.has_patterns() {
            matching.extend(
                self.groups
                    .matching(topic)
                    .filter(|it| !it.subscribers.is_empty()),
            );
        }
        let subscribers = exact.map_or(&[][..], |group| &group.subscribers);
        if subscribers.is_empty() && matching.is_empty() {
            return delivered;
        }
        let topic = exact.map_or_else(|| Bytes::copy_from_slice(topic), |group| group.name.clone());
        let payload = to_owned(payload);
        let mut push = |mailbox: &Mailbox<Event>, topic, pattern, payload| {
            delivered.subscribers += 1;
            delivered.dropped += mailbox.push(Event::Message {
                topic,
                pattern,
                payload,
            });
        };
        if let ([only], []) = (subscribers, &*matching) {
            push(&only.mailbox, topic, None, payload);
            return delivered;
        }
        for one in subscribers {
            push(&one.mailbox, topic.clone(), None, payload.clone());
        }
        for group in matching {
            for one in &group.subscribers {
                push(
                    &one.mailbox,
                    topic.clone(),
                    Some(group.name.clone()),
                    payload.clone(),
                );
            }
        }
        delivered
    }

    /// Passes a message to every matching listener, and returns their number.
    fn notify_listeners(&self, topic: &[u8], payload: &[u8]) -> usize {
        let notify = |(pattern, group): (_, &SubscriberGroup)| {
            let mut message = ListenerMessage {
                topic,
                pattern,
                payload,
                encoded: Default::default(),
            };
            group
                .listeners
                .values()
                .for_each(|listener| listener.on_message(&mut message));
            group.listeners.len()
        };
        self.matching_groups(topic).map(notify).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_listener_is_notified_of_lost_messages_with_unknown_topics() {
        #[derive(Debug, Default)]
        struct GapListener(AtomicBool);

        impl MessageListener for GapListener {
            fn on_message(&self, _: &mut ListenerMessage<'_>) {}

            fn on_gap(&self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }

        let (mut topics, listener) = (Topics::new(0), Arc::new(GapListener::default()));
        topics.add_listener(SubscriptionKind::Topic, b"news", Arc::clone(&listener) as _);
        topics.notify_missed(Some(b"other"), 1);
        topics.notify_gap();
        assert!(!listener.0.load(Ordering::Relaxed));
        topics.notify_missed(None, 1);
        assert!(listener.0.load(Ordering::Relaxed));
    }
}

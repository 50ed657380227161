//! The registry of this node's subscriptions.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::WallMs;

use super::listener::{GAP_CHANNEL, ListenerMessage, MessageListener};
use super::topic_map::TopicMap;
use super::{Delivery, Event, Mailbox, MailboxEvent as _, QueueBudget};
use crate::collections::blob::Blob;
use crate::collections::small_map::SmallMap;
use crate::format::dot::Owner;
use crate::format::subscription_kind::SubscriptionKind;
use crate::types::limits::Limits;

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
    /// The kind of messages that it expects, which determines when it gets a gap.
    delivery: Delivery,
    mailbox: Arc<Mailbox<Event>>,
}

/// The subscribers of a name.
#[derive(Debug)]
struct SubscriberGroup {
    /// The name as messages carry it, copied once for all of them.
    name: Bytes,
    subscribers: Vec<Subscriber>,
    listeners: SmallMap<SubscriptionId, Arc<dyn MessageListener>>,
    /// The interest version with which peers first learn of the name.
    version: u64,
    /// When a subscription first finished waiting for the peers.
    waited_at: Option<WallMs>,
}

/// A name, and the time since which its receivers count on every message.
pub(crate) type Promise = ((SubscriptionKind, Blob), WallMs);

impl SubscriberGroup {
    fn new(name: &[u8], version: u64) -> Self {
        Self {
            name: Bytes::copy_from_slice(name),
            subscribers: Vec::new(),
            listeners: SmallMap::default(),
            version,
            waited_at: None,
        }
    }

    fn len(&self) -> u32 {
        (self.subscribers.len() + self.listeners.len()) as u32
    }

    fn notify_gap(&self, delivery: Delivery) {
        for subscriber in self.subscribers.iter().filter(|it| it.delivery == delivery) {
            subscriber.mailbox.push(Event::Gap { missed: None });
        }
    }

    fn notify_listeners_of_loss(&self) {
        for (_, listener) in &self.listeners {
            listener.on_gap();
        }
    }

    /// What the listeners were promised, if there are any.
    fn promise(&self, kind: SubscriptionKind) -> Option<Promise> {
        let since = self.waited_at.filter(|_| !self.listeners.is_empty())?;
        Some(((kind, self.name[..].into()), since))
    }

    /// Reports to the subscribers that a peer did not know of the name for a while, and returns the
    /// promise to the listeners. Subscribers of transient messages handle that themselves.
    fn notify_unknown_to_peer(&self, kind: SubscriptionKind) -> Option<Promise> {
        self.notify_gap(Delivery::Resumable);
        self.promise(kind)
    }

    fn pass_to_listeners(&self, topic: &[u8], pattern: Option<&[u8]>, payload: &[u8]) -> usize {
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
    budget: Arc<QueueBudget>,
    /// Counts the changes of the subscriptions. Peers acknowledge it.
    interest_version: u64,
    /// The names whose wait ended before all peers had confirmed them, by their version.
    unconfirmed: BTreeMap<u64, (SubscriptionKind, Blob)>,
    by_session: BTreeMap<(Owner, SubscriptionId), (SubscriptionKind, Blob)>,
    count: usize,
    /// The number of subscriptions that belong to listeners.
    listener_count: usize,
    last_id: u64,
    last_handle_id: u64,
}

impl Topics {
    /// Creates an empty registry that hashes names with `seed`.
    pub(crate) fn new(limits: &Limits, seed: u64) -> Self {
        Self {
            seed,
            groups: TopicMap::new(seed),
            budget: QueueBudget::new(limits.max_subscriber_memory_bytes),
            interest_version: 0,
            unconfirmed: BTreeMap::new(),
            by_session: BTreeMap::new(),
            count: 0,
            listener_count: 0,
            last_id: 0,
            last_handle_id: 0,
        }
    }

    pub(crate) fn budget(&self) -> &Arc<QueueBudget> {
        &self.budget
    }

    pub(crate) fn interest_version(&self) -> u64 {
        self.interest_version
    }

    /// Allocates the version of a change that is sent to the peers. A new name gets the next one.
    pub(crate) fn next_interest_version(&mut self) -> u64 {
        self.interest_version += 1;
        self.interest_version
    }

    /// The version that peers must acknowledge for a name, unless a subscription has waited for it.
    pub(crate) fn pending_version(&self, kind: SubscriptionKind, name: &[u8]) -> Option<u64> {
        let group = self.groups.get(kind, name)?;
        group.waited_at.is_none().then_some(group.version)
    }

    /// Records that a subscription has stopped waiting, when all peers had acknowledged `acked`.
    pub(crate) fn end_wait(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        acked: u64,
        now: WallMs,
    ) {
        if let Some(group) = self.groups.get_mut(kind, name) {
            group.waited_at.get_or_insert(now);
            if group.version > acked {
                self.unconfirmed.insert(group.version, (kind, name.into()));
            }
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
            self.notify_all_listeners_of_loss();
            self.notify_gap(Delivery::Resumable);
            return self.notify_gap(Delivery::Transient);
        };
        for (_, group) in self.matching_groups(topic) {
            for subscriber in &group.subscribers {
                subscriber.mailbox.push(Event::Gap {
                    missed: Some(count),
                });
            }
            group.notify_listeners_of_loss();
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

    /// Notifies the subscribers of one kind of message of a gap of unknown size.
    pub(crate) fn notify_gap(&self, delivery: Delivery) {
        for (.., group) in self.groups.iter() {
            group.notify_gap(delivery);
        }
        if delivery == Delivery::Resumable
            && let Some(group) = self.groups.get(SubscriptionKind::Topic, GAP_CHANNEL)
        {
            group.pass_to_listeners(GAP_CHANNEL, None, b"");
        }
    }

    pub(crate) fn notify_all_listeners_of_loss(&self) {
        for (.., group) in self.groups.iter() {
            group.notify_listeners_of_loss();
        }
    }

    pub(crate) fn notify_listeners_of_loss(&self, kind: SubscriptionKind, name: &[u8]) {
        if let Some(group) = self.groups.get(kind, name) {
            group.notify_listeners_of_loss();
        }
    }

    /// The promises to all listeners.
    pub(crate) fn promises(&self) -> Vec<Promise> {
        let groups = self.groups.iter();
        groups
            .filter_map(|(kind, _, group)| group.promise(kind))
            .collect()
    }

    /// Reports a gap to the subscribers of the names whose versions are after `known` and at most
    /// `last`, because a peer had no link when they were subscribed. Returns the promises to their
    /// listeners.
    pub(crate) fn notify_subscribed_between(&self, known: u64, last: u64) -> Vec<Promise> {
        (self.groups.iter())
            .filter(|(.., group)| known < group.version && group.version <= last)
            .filter_map(|(kind, _, group)| group.notify_unknown_to_peer(kind))
            .collect()
    }

    /// Like [`notify_subscribed_between`](Self::notify_subscribed_between), for the names whose wait
    /// ended without a linked peer's confirmation.
    pub(crate) fn notify_confirmed_late(&self, known: u64, last: u64) -> Vec<Promise> {
        let late = (self.unconfirmed).range((Bound::Excluded(known), Bound::Unbounded));
        late.take_while(|(version, _)| **version <= last)
            .filter_map(|(_, (kind, name))| {
                self.groups.get(*kind, name)?.notify_unknown_to_peer(*kind)
            })
            .collect()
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
        delivery: Delivery,
        capacity: usize,
    ) -> (SubscriptionId, Arc<Mailbox<Event>>) {
        self.last_id += 1;
        self.count += 1;
        let id = SubscriptionId(self.last_id);
        if !session.is_shared() {
            self.by_session.insert((session, id), (kind, name.into()));
        }
        let mailbox = Mailbox::with_budget(capacity, &self.budget);
        let subscribers = &mut self.group_mut(kind, name).subscribers;
        // Most topics have one, and a first push would allocate room for four.
        subscribers.reserve_exact(usize::from(subscribers.is_empty()));
        subscribers.push(Subscriber {
            id,
            handle_id,
            session,
            delivery,
            mailbox: Arc::clone(&mailbox),
        });
        (id, mailbox)
    }

    fn group_mut(&mut self, kind: SubscriptionKind, name: &[u8]) -> &mut SubscriberGroup {
        let version = self.interest_version + 1;
        self.groups
            .get_or_insert_with(kind, name, || SubscriberGroup::new(name, version))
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
        self.group_mut(kind, name)
            .listeners
            .insert_new(id, listener);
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
            version,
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
            self.unconfirmed.remove(version);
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
        self.groups = TopicMap::new(self.seed);
        self.unconfirmed.clear();
        self.by_session.clear();
        self.count = 0;
        self.listener_count = 0;
    }

    /// Hands an event to the subscribers of exactly this topic or this pattern.
    pub(crate) fn deliver_to(&self, kind: SubscriptionKind, name: &[u8], event: &Event) {
        let Some(group) = self.groups.get(kind, name) else {
            return;
        };
        let charge = self.budget.share(event.bytes());
        for subscriber in &group.subscribers {
            subscriber.mailbox.push_shared(event.clone(), &charge);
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
        if let ([only], []) = (subscribers, &*matching) {
            delivered.subscribers += 1;
            delivered.dropped += only.mailbox.push(Event::Message {
                topic,
                pattern: None,
                payload,
            });
            return delivered;
        }
        let charge = self.budget.share(topic.len() + payload.len());
        let mut push = |mailbox: &Mailbox<Event>, topic, pattern, payload| {
            let event = Event::Message {
                topic,
                pattern,
                payload,
            };
            delivered.subscribers += 1;
            delivered.dropped += mailbox.push_shared(event, &charge);
        };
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
        self.matching_groups(topic)
            .map(|(pattern, group)| group.pass_to_listeners(topic, pattern, payload))
            .sum()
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

        let (mut topics, listener) = (
            Topics::new(&Limits::default(), 0),
            Arc::new(GapListener::default()),
        );
        topics.add_listener(SubscriptionKind::Topic, b"news", Arc::clone(&listener) as _);
        topics.notify_missed(Some(b"other"), 1);
        topics.notify_gap(Delivery::Resumable);
        assert!(!listener.0.load(Ordering::Relaxed));
        topics.notify_missed(None, 1);
        assert!(listener.0.load(Ordering::Relaxed));
    }
}

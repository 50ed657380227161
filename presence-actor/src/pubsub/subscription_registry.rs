//! The registry of this node's subscriptions.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_cluster::primitives::knobs::Knob;

use super::broadcast_gaps::{Audience, BroadcastGaps};
use super::listener::{GAP_CHANNEL, MessageListener};
use super::subscriber_group::{Reader, Subscriber, SubscriberGroup};
use super::topic_map::{ScanCursor, TopicMap};
use super::{Delivery, Event, Mailbox, MailboxEvent as _, QueueBudget};
use crate::collections::blob::Blob;
use crate::format::dot::Owner;
use crate::format::subscription_kind::SubscriptionKind;
use crate::types::limits::{Limits, SLICE_ENTRIES};

/// Identifies a subscription on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionId(u64);

/// Identifies a handle and its clones, which end their subscriptions together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct HandleId(pub(crate) u64);

/// A name, and the time since which its receivers count on every message.
pub(crate) type Promise = ((SubscriptionKind, Blob), WallMs);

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
    gaps: BroadcastGaps,
    budget: Arc<QueueBudget>,
    /// Counts the changes of the subscriptions. Peers acknowledge it.
    interest_version: u64,
    /// The names whose wait ended before all peers had confirmed them, by their version.
    unconfirmed: BTreeMap<u64, (SubscriptionKind, Blob)>,
    /// The names with a subscriber that did not wait for all peers to be asked, by their version.
    unawaited: BTreeMap<u64, Promise>,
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
            gaps: BroadcastGaps::default(),
            budget: QueueBudget::new(limits.max_subscriber_memory_bytes),
            interest_version: 0,
            unconfirmed: BTreeMap::new(),
            unawaited: BTreeMap::new(),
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

    /// Records that a subscription has stopped waiting, when all peers had confirmed that version.
    pub(crate) fn end_wait(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        confirmed: u64,
        now: WallMs,
    ) {
        if let Some(group) = self.groups.get_mut(kind, name) {
            group.waited_at.get_or_insert(now);
            if group.version > confirmed {
                self.unconfirmed.insert(group.version, (kind, name.into()));
            }
        }
    }

    /// Records the same for all names that were waited for, and are later than that version.
    pub(crate) fn mark_unconfirmed(&mut self, confirmed: u64) {
        for (kind, name, group) in self.groups.iter() {
            if group.waited_at.is_some() && group.version > confirmed {
                self.unconfirmed.insert(group.version, (kind, name.clone()));
            }
        }
    }

    /// Records that a subscriber counts on every message from now on, unless one has waited for the name.
    pub(crate) fn skip_wait(&mut self, kind: SubscriptionKind, name: &[u8], now: WallMs) {
        if let Some(version) = self.pending_version(kind, name) {
            (self.unawaited.entry(version)).or_insert(((kind, name.into()), now));
        }
    }

    /// Those promises whose versions are after `known` and at most `last`.
    pub(crate) fn unawaited(&self, known: u64, last: u64) -> impl Iterator<Item = &Promise> {
        let later = (self.unawaited).range((Bound::Excluded(known), Bound::Unbounded));
        later.map_while(move |(version, promise)| (*version <= last).then_some(promise))
    }

    /// Forgets those that all peers have acknowledged.
    pub(crate) fn forget_unawaited(&mut self, acked: impl FnOnce() -> u64) {
        if !self.unawaited.is_empty() {
            self.unawaited = self.unawaited.split_off(&acked().saturating_add(1));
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

    /// Like [`names`](Self::names), for one segment of a [scan](TopicMap::scan).
    pub(crate) fn scan_names(
        &self,
        cursor: ScanCursor,
        mut visit: impl FnMut(SubscriptionKind, &Blob, u32),
    ) -> Option<ScanCursor> {
        (self.groups).scan(cursor, |kind, name, group| visit(kind, name, group.len()))
    }

    /// Notifies a topic's subscribers that `count` messages were missed. Without a topic, notifies
    /// all subscribers that messages may have been missed.
    pub(crate) fn notify_missed(&mut self, topic: Option<&[u8]>, count: u64) {
        let Some(topic) = topic else {
            self.notify_all_listeners_of_loss();
            self.notify_gap(Delivery::Resumable);
            return self.notify_gap(Delivery::Transient);
        };
        for (_, group) in self.matching_groups(topic) {
            for mailbox in group.mailboxes() {
                mailbox.push(Event::Gap {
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

    /// The subscriber groups that a message is for, each with its pattern if it has one. They have
    /// received all gaps.
    fn matching_groups<'a>(
        &'a self,
        topic: &'a [u8],
    ) -> impl Iterator<Item = (Option<&'a [u8]>, &'a SubscriberGroup)> {
        let exact = self
            .groups
            .get(SubscriptionKind::Topic, topic)
            .map(|group| (None, group));
        let patterns = (self.groups.matching(topic)).map(|group| (Some(&*group.name), group));
        (exact.into_iter().chain(patterns))
            .map(|(pattern, group)| (pattern, group.catch_up(&self.gaps)))
    }

    /// Notifies the subscribers of one kind of message of a gap of unknown size.
    pub(crate) fn notify_gap(&mut self, delivery: Delivery) {
        self.broadcast_gap(Audience::Subscribers(delivery));
        if delivery == Delivery::Resumable
            && let Some(group) = self.groups.get(SubscriptionKind::Topic, GAP_CHANNEL)
        {
            group.pass_to_listeners(GAP_CHANNEL, None, b"");
        }
    }

    /// Makes all applications reload.
    pub(crate) fn repeat_broadcast_gap(&mut self) {
        self.broadcast_gap(Audience::Applications);
    }

    /// Makes applications reload if they subscribe to one of these topics, or to a name whose wait had
    /// ended before one of these interest versions was confirmed.
    pub(crate) fn repeat_gaps(&self, topics: &[Blob], confirmed: Range<u64>) {
        let missed = topics.iter().flat_map(|topic| self.matching_groups(topic));
        let late = (self.unconfirmed.range(confirmed))
            .filter_map(|(_, (kind, name))| self.groups.get(*kind, name));
        let mut has_listeners = false;
        for group in missed.map(|(_, group)| group).chain(late) {
            group.repeat_gap();
            has_listeners |= !group.listeners.is_empty();
        }
        if has_listeners {
            self.notify_gap_channel();
        }
    }

    /// Makes listeners reload without disconnecting them.
    pub(crate) fn notify_gap_channel(&self) {
        if let Some(group) = self.groups.get(SubscriptionKind::Topic, GAP_CHANNEL) {
            group.repeat_gap();
        }
    }

    pub(crate) fn notify_all_listeners_of_loss(&mut self) {
        self.broadcast_gap(Audience::Listeners);
    }

    fn broadcast_gap(&mut self, audience: Audience) {
        self.gaps.add(audience);
        self.sweep_gaps(Knob::SliceEntries.cap(SLICE_ENTRIES));
    }

    /// Reports their pending gaps to about `budget` subscribers. Returns whether more may have some.
    pub(crate) fn sweep_gaps(&mut self, budget: usize) -> bool {
        let mut visited = 0;
        while visited < budget
            && let Some(cursor) = self.gaps.cursor()
        {
            let next = self.groups.scan(cursor, |_, _, group| {
                visited += group.catch_up(&self.gaps).len() as usize;
            });
            self.gaps.advance(next);
        }
        self.gaps.cursor().is_some()
    }

    /// Makes the applications that subscribe to a name reload.
    pub(crate) fn notify_applications(&self, kind: SubscriptionKind, name: &[u8]) {
        if let Some(group) = self.groups.get(kind, name) {
            group.repeat_gap();
        }
    }

    pub(crate) fn notify_listeners_of_loss(&self, kind: SubscriptionKind, name: &[u8]) {
        if let Some(group) = self.groups.get(kind, name) {
            group.notify_listeners_of_loss();
        }
    }

    /// Visits the promises to the listeners of one segment's names, up to an interest version.
    pub(crate) fn scan_promises(
        &self,
        cursor: ScanCursor,
        version: u64,
        mut visit: impl FnMut(Promise),
    ) -> Option<ScanCursor> {
        self.groups.scan(cursor, |kind, _, group| {
            if let Some(promise) = group.promise(kind).filter(|_| group.version <= version) {
                visit(promise);
            }
        })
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

    pub(crate) fn add(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        handle_id: HandleId,
        session: Owner,
        reader: Reader,
        capacity: usize,
    ) -> (SubscriptionId, Arc<Mailbox<Event>>) {
        self.last_id += 1;
        self.count += 1;
        let id = SubscriptionId(self.last_id);
        if !session.is_shared() {
            self.by_session.insert((session, id), (kind, name.into()));
        }
        let mailbox = Mailbox::with_budget(capacity, &self.budget);
        let subscriber = Subscriber {
            handle_id,
            session,
            reader,
            mailbox: Arc::clone(&mailbox),
        };
        (self.group_mut(kind, name).subscribers).insert_new(id, subscriber);
        (id, mailbox)
    }

    fn group_mut(&mut self, kind: SubscriptionKind, name: &[u8]) -> &mut SubscriberGroup {
        let new_group = || SubscriberGroup::new(name, self.interest_version + 1, &self.gaps);
        let group = self.groups.get_or_insert_with(kind, name, new_group);
        group.catch_up(&self.gaps);
        group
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
        let Some(group) = self.groups.get_mut(kind, name) else {
            return false;
        };
        group.catch_up(&self.gaps);
        if let Some(subscriber) = group.subscribers.remove(&id) {
            subscriber.mailbox.close();
            self.by_session.remove(&(subscriber.session, id));
        } else if group.listeners.remove(&id).is_some() {
            self.listener_count -= 1;
        } else {
            return false;
        }
        self.count -= 1;
        if group.len() == 0 {
            self.unconfirmed.remove(&group.version);
            self.unawaited.remove(&group.version);
            self.groups.remove(kind, name);
        }
        true
    }

    /// Ends the subscriptions to a topic that a handle or its clones made. Returns how many there
    /// were.
    pub(crate) fn remove_by_handle(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        handle_id: HandleId,
    ) -> usize {
        let subscribers = (self.groups.get(kind, name).into_iter()).flat_map(|it| &it.subscribers);
        let ids: Vec<SubscriptionId> = subscribers
            .filter_map(|(id, subscriber)| (subscriber.handle_id == handle_id).then_some(*id))
            .collect();
        for id in &ids {
            self.remove(kind, name, *id);
        }
        ids.len()
    }

    /// Ends a session's subscriptions. Returns the names whose number changed.
    pub(crate) fn remove_session(&mut self, session: Owner) -> Vec<(SubscriptionKind, Blob)> {
        let all = (session, SubscriptionId(0))..=(session, SubscriptionId(u64::MAX));
        let (ids, changed): (Vec<_>, Vec<_>) = (self.by_session.range(all))
            .map(|((_, id), name)| (*id, name.clone()))
            .unzip();
        for (id, (kind, name)) in ids.into_iter().zip(&changed) {
            self.remove(*kind, name, id);
        }
        changed
    }

    /// Removes all subscriptions. Their streams end when the result is dropped.
    pub(crate) fn close(&mut self) -> ClosedTopics {
        self.count = 0;
        self.listener_count = 0;
        self.unconfirmed.clear();
        self.unawaited.clear();
        ClosedTopics {
            groups: std::mem::replace(&mut self.groups, TopicMap::new(self.seed)),
            gaps: std::mem::take(&mut self.gaps),
            _by_session: std::mem::take(&mut self.by_session),
        }
    }

    /// Hands an event to the subscribers of exactly this topic or this pattern.
    pub(crate) fn deliver_to(&self, kind: SubscriptionKind, name: &[u8], event: &Event) {
        let Some(group) = self.groups.get(kind, name) else {
            return;
        };
        let charge = self.budget.share(event.bytes());
        for mailbox in group.catch_up(&self.gaps).mailboxes() {
            mailbox.push_shared(event.clone(), &charge);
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
        let exact = exact.map(|group| group.catch_up(&self.gaps));
        let mut delivered = Delivered::default();
        if self.has_listeners() {
            delivered.subscribers = self.notify_listeners(topic, payload);
        }
        let mut matching = Vec::new();
        if self.groups.has_patterns() {
            matching.extend(
                self.groups
                    .matching(topic)
                    .filter(|it| !it.subscribers.is_empty())
                    .map(|it| it.catch_up(&self.gaps)),
            );
        }
        let exact_count = exact.map_or(0, |group| group.subscribers.len());
        if exact_count == 0 && matching.is_empty() {
            return delivered;
        }
        let topic = exact.map_or_else(|| Bytes::copy_from_slice(topic), |group| group.name.clone());
        let payload = to_owned(payload);
        if exact_count == 1
            && matching.is_empty()
            && let Some((_, only)) = exact.and_then(|group| group.subscribers.first_key_value())
        {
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
        for mailbox in exact.into_iter().flat_map(SubscriberGroup::mailboxes) {
            push(mailbox, topic.clone(), None, payload.clone());
        }
        for group in matching {
            for mailbox in group.mailboxes() {
                let pattern = Some(group.name.clone());
                push(mailbox, topic.clone(), pattern, payload.clone());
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

/// The subscriptions of a closed registry.
#[derive(Debug)]
pub(crate) struct ClosedTopics {
    groups: TopicMap<SubscriberGroup>,
    gaps: BroadcastGaps,
    _by_session: BTreeMap<(Owner, SubscriptionId), (SubscriptionKind, Blob)>,
}

impl Drop for ClosedTopics {
    fn drop(&mut self) {
        for (.., group) in self.groups.iter() {
            group.catch_up(&self.gaps);
            group.mailboxes().for_each(Mailbox::close);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::pubsub::listener::ListenerMessage;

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

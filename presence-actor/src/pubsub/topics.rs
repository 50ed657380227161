//! The registry of this node's subscriptions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::interest::Kind;
use super::listener::{Listener, Passing};
use super::names::Names;
use super::{Event, Mailbox};
use crate::blob::Blob;
use crate::dot::Owner;

/// Identifies a subscription on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionId(u64);

/// Identifies a handle and its clones, which end their subscriptions together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Family(pub(crate) u64);

#[derive(Debug)]
struct Subscriber {
    id: SubscriptionId,
    family: Family,
    session: Owner,
    mailbox: Arc<Mailbox<Event>>,
}

/// The subscribers of a name.
#[derive(Debug)]
struct Audience {
    /// The name as messages carry it, copied once for all of them.
    name: Bytes,
    subscribers: Vec<Subscriber>,
    listeners: BTreeMap<SubscriptionId, Arc<dyn Listener>>,
}

impl Audience {
    fn of(name: &[u8]) -> Self {
        Self { name: Bytes::copy_from_slice(name), subscribers: Vec::new(), listeners: BTreeMap::new() }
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
    audiences: Names<Audience>,
    by_session: BTreeMap<(Owner, SubscriptionId), (Kind, Blob)>,
    count: usize,
    /// The number of subscriptions that belong to listeners.
    listening: usize,
    last_id: u64,
    last_family: u64,
}

impl Topics {
    /// Creates an empty registry that hashes names with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            audiences: Names::new(seed),
            by_session: BTreeMap::new(),
            count: 0,
            listening: 0,
            last_id: 0,
            last_family: 0,
        }
    }

    /// Allocates the identifier of a new handle.
    pub(crate) fn open_family(&mut self) -> Family {
        self.last_family += 1;
        Family(self.last_family)
    }

    /// How many subscriptions there are.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Subscribers to a name.
    pub(crate) fn subscribers(&self, kind: Kind, name: &[u8]) -> u32 {
        self.audiences.get(kind, name).map_or(0, Audience::len)
    }

    /// All names with subscribers, with their number.
    pub(crate) fn names(&self) -> impl Iterator<Item = (Kind, &Blob, u32)> {
        self.audiences.iter().map(|(kind, name, audience)| (kind, name, audience.len()))
    }

    /// Notifies a topic's subscribers that `count` messages were missed. Without a topic, notifies all subscribers that
    /// messages may have been missed.
    pub(crate) fn tell_missed(&self, topic: Option<&[u8]>, count: u64) {
        let Some(topic) = topic else {
            let listeners = self.audiences.iter().flat_map(|(_, _, audience)| audience.listeners.values());
            listeners.for_each(|listener| listener.miss());
            return self.tell_gap();
        };
        for (_, audience) in self.audiences_of(topic) {
            for subscriber in &audience.subscribers {
                subscriber.mailbox.push(Event::Gap { missed: Some(count) });
            }
            audience.listeners.values().for_each(|listener| listener.miss());
        }
    }

    /// The subscriber groups that a message is for, each with its pattern if it has one.
    fn audiences_of<'a>(&'a self, topic: &'a [u8]) -> impl Iterator<Item = (Option<&'a [u8]>, &'a Audience)> {
        let exact = self.audiences.get(Kind::Topic, topic).map(|audience| (None, audience));
        exact.into_iter().chain(self.audiences.matching(topic).map(|audience| (Some(&*audience.name), audience)))
    }

    /// Notifies every subscriber of a gap of unknown size.
    pub(crate) fn tell_gap(&self) {
        for subscriber in self.subscribers_of_all() {
            subscriber.mailbox.push(Event::Gap { missed: None });
        }
    }

    fn subscribers_of_all(&self) -> impl Iterator<Item = &Subscriber> {
        self.audiences.iter().flat_map(|(_, _, audience)| &audience.subscribers)
    }

    pub(crate) fn add(
        &mut self,
        kind: Kind,
        name: &[u8],
        family: Family,
        session: Owner,
        mailbox: Arc<Mailbox<Event>>,
    ) -> SubscriptionId {
        self.last_id += 1;
        self.count += 1;
        let id = SubscriptionId(self.last_id);
        if !session.is_shared() {
            self.by_session.insert((session, id), (kind, name.into()));
        }
        let audience = self.audiences.get_or_insert_with(kind, name, || Audience::of(name));
        audience.subscribers.push(Subscriber { id, family, session, mailbox });
        id
    }

    pub(crate) fn add_listener(&mut self, kind: Kind, name: &[u8], listener: Arc<dyn Listener>) -> SubscriptionId {
        self.last_id += 1;
        self.count += 1;
        self.listening += 1;
        let id = SubscriptionId(self.last_id);
        self.audiences.get_or_insert_with(kind, name, || Audience::of(name)).listeners.insert(id, listener);
        id
    }

    /// Ends one subscription. Returns whether there was one.
    pub(crate) fn remove(&mut self, kind: Kind, name: &[u8], id: SubscriptionId) -> bool {
        let listened = self.audiences.get_mut(kind, name).and_then(|audience| audience.listeners.remove(&id));
        let listened = usize::from(listened.is_some());
        self.count -= listened;
        self.listening -= listened;
        listened + self.remove_where(kind, name, |subscriber| subscriber.id == id) > 0
    }

    /// Ends the subscriptions to a topic that a handle or its clones made. Returns how many there were.
    pub(crate) fn remove_family(&mut self, kind: Kind, name: &[u8], family: Family) -> usize {
        self.remove_where(kind, name, |subscriber| subscriber.family == family)
    }

    /// Ends a session's subscriptions. Returns the names whose number changed.
    pub(crate) fn remove_session(&mut self, session: Owner) -> Vec<(Kind, Blob)> {
        let all = (session, SubscriptionId(0))..=(session, SubscriptionId(u64::MAX));
        let changed: Vec<(Kind, Blob)> = self.by_session.range(all).map(|(_, name)| name.clone()).collect();
        for (kind, name) in &changed {
            self.remove_where(*kind, name, |subscriber| subscriber.session == session);
        }
        changed
    }

    fn remove_where(&mut self, kind: Kind, name: &[u8], doomed: impl Fn(&Subscriber) -> bool) -> usize {
        let Some(Audience { subscribers: list, listeners, .. }) = self.audiences.get_mut(kind, name) else { return 0 };
        let mut ended = Vec::new();
        list.retain(|subscriber| {
            let keep = !doomed(subscriber);
            if !keep {
                subscriber.mailbox.close();
                ended.push((subscriber.session, subscriber.id));
            }
            keep
        });
        if list.is_empty() && listeners.is_empty() {
            self.audiences.remove(kind, name);
        }
        self.count -= ended.len();
        for session in &ended {
            self.by_session.remove(session);
        }
        ended.len()
    }

    /// Ends all subscriptions.
    pub(crate) fn close(&mut self) {
        for subscriber in self.subscribers_of_all() {
            subscriber.mailbox.close();
        }
        *self = Self { last_id: self.last_id, last_family: self.last_family, ..Self::new(self.seed) };
    }

    /// Hands an event to the subscribers of exactly this topic or this pattern.
    pub(crate) fn deliver_to(&self, kind: Kind, name: &[u8], event: &Event) {
        for subscriber in self.audiences.get(kind, name).into_iter().flat_map(|audience| &audience.subscribers) {
            subscriber.mailbox.push(event.clone());
        }
    }

    /// Delivers a message to every matching subscriber. `to_owned` is called at most once to make an owned payload,
    /// which the last subscriber takes without cloning.
    pub(crate) fn deliver(&self, topic: &[u8], payload: &[u8], keep: impl FnOnce(&[u8]) -> Bytes) -> Delivered {
        let exact = self.audiences.get(Kind::Topic, topic);
        let mut recipients = exact
            .into_iter()
            .map(|audience| (None, audience))
            .chain(self.audiences.matching(topic).map(|audience| (Some(&audience.name), audience)))
            .flat_map(|(pattern, audience)| audience.subscribers.iter().map(move |one| (pattern, &one.mailbox)))
            .peekable();
        let mut delivered = Delivered::default();
        if self.listening > 0 {
            delivered.subscribers = self.pass(topic, payload);
        }
        if recipients.peek().is_none() {
            return delivered;
        }
        let topic = exact.map_or_else(|| Bytes::copy_from_slice(topic), |audience| audience.name.clone());
        let mut copy = (topic, keep(payload));
        while let Some((pattern, mailbox)) = recipients.next() {
            let (topic, payload) = if recipients.peek().is_some() { copy.clone() } else { std::mem::take(&mut copy) };
            delivered.subscribers += 1;
            delivered.dropped += mailbox.push(Event::Message { topic, pattern: pattern.cloned(), payload });
        }
        delivered
    }

    /// Passes a message to every matching listener, and returns their number.
    fn pass(&self, topic: &[u8], payload: &[u8]) -> usize {
        let pass = |(pattern, audience): (_, &Audience)| {
            let mut message = Passing { topic, pattern, payload, encoded: Default::default() };
            audience.listeners.values().for_each(|listener| listener.hear(&mut message));
            audience.listeners.len()
        };
        self.audiences_of(topic).map(pass).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_listener_is_notified_of_lost_messages_with_unknown_topics() {
        #[derive(Debug, Default)]
        struct Ear(AtomicBool);

        impl Listener for Ear {
            fn hear(&self, _: &mut Passing<'_>) {}

            fn miss(&self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }

        let (mut topics, ear) = (Topics::new(0), Arc::new(Ear::default()));
        topics.add_listener(Kind::Topic, b"news", Arc::clone(&ear) as _);
        topics.tell_missed(Some(b"other"), 1);
        topics.tell_gap();
        assert!(!ear.0.load(Ordering::Relaxed));
        topics.tell_missed(None, 1);
        assert!(ear.0.load(Ordering::Relaxed));
    }
}

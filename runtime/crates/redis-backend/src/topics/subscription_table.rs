//! The subscriptions that this process wants, compared with those that Redis has confirmed.
//!
//! Invariant: a name has at most one command in flight. Commands for different names can therefore
//! be pipelined in any order, and the latest call for a name always wins.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount_presence::pubsub::SubscriptionKind;
use tokio::sync::oneshot;

use crate::error::RedisFault;

pub(super) type TopicKey = (SubscriptionKind, Bytes);
pub(super) type ConfirmSender = oneshot::Sender<Result<(), RedisFault>>;

#[derive(Debug, Default)]
pub(super) struct SubscriptionTable {
    entries: BTreeMap<TopicKey, Entry>,
    /// The names that need a command.
    due: BTreeSet<TopicKey>,
    /// The wanted names that Redis has refused, because of its ACL or because it was full.
    refused: BTreeSet<TopicKey>,
}

#[derive(Debug, Default)]
struct Entry {
    is_wanted: bool,
    in_redis: InRedis,
    continuity: Continuity,
    /// The callers who wait for a confirmation.
    callers: Vec<ConfirmSender>,
}

/// A name's state on the current connection.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum InRedis {
    #[default]
    Absent,
    CommandInFlight,
    Subscribed,
}

/// What a name's subscribers may have missed.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Continuity {
    /// They have received neither a confirmation nor a message.
    #[default]
    NotStarted,
    Receiving,
    /// The connection was lost, so they get a gap before their next message.
    Interrupted,
    /// Like `Interrupted`, and they have had a gap because Redis refused to resubscribe.
    Refused,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Request {
    Subscribe,
    Unsubscribe,
}

#[derive(Debug)]
pub(super) enum Reply {
    Subscribed,
    Unsubscribed,
    Refused(RedisFault),
}

/// Who must learn of a reply.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Whether the name's subscribers get a gap.
    pub(super) has_gap: bool,
    pub(super) callers: Vec<ConfirmSender>,
}

impl SubscriptionTable {
    pub(super) fn subscribe(&mut self, name: TopicKey, caller: ConfirmSender) {
        let entry = self.entries.entry(name.clone()).or_default();
        entry.is_wanted = true;
        if entry.in_redis == InRedis::Subscribed {
            entry.continuity = Continuity::Receiving;
            // The caller may have stopped waiting.
            let _ = caller.send(Ok(()));
        } else {
            // Callers time out during an outage.
            if entry.callers.len() == entry.callers.capacity() {
                entry.callers.retain(|it| !it.is_closed());
            }
            entry.callers.push(caller);
        }
        self.schedule(name);
    }

    /// Subscribes without a caller who waits for it.
    pub(super) fn want(&mut self, name: TopicKey) {
        self.entries.entry(name.clone()).or_default().is_wanted = true;
        self.schedule(name);
    }

    pub(super) fn has_refused(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Makes the refused names due again, and returns their number.
    pub(super) fn retry_refused(&mut self) -> usize {
        let count = self.refused.len();
        self.due.append(&mut self.refused);
        count
    }

    /// Records that a name has lost its last subscriber.
    pub(super) fn unsubscribe(&mut self, name: TopicKey) {
        let Some(entry) = self.entries.get_mut(&name) else {
            return;
        };
        entry.is_wanted = false;
        entry.continuity = Continuity::NotStarted;
        for caller in entry.callers.drain(..) {
            // Its subscription has ended, so there is nothing left to wait for.
            let _ = caller.send(Ok(()));
        }
        self.schedule(name);
    }

    /// The next command to send.
    pub(super) fn poll_request(&mut self) -> Option<(TopicKey, Request)> {
        let name = self.due.pop_first()?;
        let entry = (self.entries.get_mut(&name)).expect("a due name has an entry");
        entry.in_redis = InRedis::CommandInFlight;
        let request = if entry.is_wanted {
            Request::Subscribe
        } else {
            Request::Unsubscribe
        };
        Some((name, request))
    }

    pub(super) fn handle_reply(&mut self, name: &TopicKey, reply: &Reply) -> Outcome {
        let Some(entry) = self.entries.get_mut(name) else {
            return Outcome::default();
        };
        let mut outcome = Outcome::default();
        entry.in_redis = InRedis::Absent;
        match reply {
            Reply::Unsubscribed => {}
            Reply::Subscribed => {
                entry.in_redis = InRedis::Subscribed;
                outcome.has_gap = entry.resume();
                outcome.callers = std::mem::take(&mut entry.callers);
            }
            Reply::Refused(_) => {
                if entry.continuity == Continuity::Interrupted {
                    entry.continuity = Continuity::Refused;
                    outcome.has_gap = true;
                }
                outcome.callers = std::mem::take(&mut entry.callers);
                if entry.is_wanted {
                    self.due.remove(name);
                    self.refused.insert(name.clone());
                    return outcome;
                }
            }
        }
        self.schedule(name.clone());
        outcome
    }

    /// Returns whether a gap must precede the message. The client passes on messages and replies
    /// separately, so a message can overtake its subscription's confirmation.
    pub(super) fn handle_message(&mut self, name: &TopicKey) -> bool {
        self.entries.get_mut(name).is_some_and(Entry::resume)
    }

    /// Makes all wanted names due again. Their callers keep waiting.
    pub(super) fn handle_disconnect(&mut self) {
        self.entries.retain(|_, entry| entry.is_wanted);
        for entry in self.entries.values_mut() {
            entry.in_redis = InRedis::Absent;
            if entry.continuity == Continuity::Receiving {
                entry.continuity = Continuity::Interrupted;
            }
        }
        self.refused.clear();
        self.due = self.entries.keys().cloned().collect();
    }

    /// The names whose subscribers expect every message.
    pub(super) fn receiving(&self) -> impl Iterator<Item = &TopicKey> {
        (self.entries.iter())
            .filter(|(_, entry)| entry.continuity == Continuity::Receiving)
            .map(|(name, _)| name)
    }

    fn schedule(&mut self, name: TopicKey) {
        self.refused.remove(&name);
        let entry = &self.entries[&name];
        match (entry.is_wanted, entry.in_redis) {
            (true, InRedis::Absent) | (false, InRedis::Subscribed) => {
                self.due.insert(name);
            }
            (true, InRedis::Subscribed) | (_, InRedis::CommandInFlight) => {
                self.due.remove(&name);
            }
            (false, InRedis::Absent) => {
                self.due.remove(&name);
                self.entries.remove(&name);
            }
        }
    }
}

impl Entry {
    /// Records that Redis sends this name's messages. Returns whether some may have been lost.
    fn resume(&mut self) -> bool {
        self.is_wanted
            && match std::mem::replace(&mut self.continuity, Continuity::Receiving) {
                Continuity::NotStarted | Continuity::Receiving => false,
                Continuity::Interrupted | Continuity::Refused => true,
            }
    }
}

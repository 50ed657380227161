//! One client's channel, pattern and shard channel subscriptions, which end on drop.
//!
//! Each is registered as a subscription of the node, so every node counts it and publishes to it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headcount_presence::door::{Listener, SHARD_PREFIX, SubscriptionId};
use headcount_presence::limits::SLICE_ROWS;
use headcount_presence::pubsub::Kind;

use super::Door;
use super::clients::Client;
use super::context::Args;
use super::error::Outcome;
use super::replies::Replies;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sort {
    Channel,
    Pattern,
    Shard,
}

pub(super) struct Subscriptions {
    door: Arc<Door>,
    client: Arc<Client>,
    /// Indexed by [`Sort`], then by the name that the client uses.
    all: [BTreeMap<Box<[u8]>, SubscriptionId>; 3],
}

impl Sort {
    const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];

    /// The internal topic name for a client's channel name.
    pub(super) fn topic(self, name: &[u8]) -> Cow<'_, [u8]> {
        if self == Self::Shard { [SHARD_PREFIX, name].concat().into() } else { name.into() }
    }

    /// Rejects a channel name that would collide with a shard channel.
    pub(super) fn check(self, name: &[u8]) -> Outcome {
        if self == Self::Channel && name.starts_with(SHARD_PREFIX) {
            return Err(
                "ERR channels that begin with a zero byte and \"shard:\" are reserved; choose another name".into()
            );
        }
        Ok(())
    }

    fn kind(self) -> Kind {
        if self == Self::Pattern { Kind::Pattern } else { Kind::Topic }
    }

    /// The names of the subscribe and unsubscribe confirmations.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Channel => ("subscribe", "unsubscribe"),
            Self::Pattern => ("psubscribe", "punsubscribe"),
            Self::Shard => ("ssubscribe", "sunsubscribe"),
        }
    }
}

impl Subscriptions {
    pub(super) fn new(door: &Arc<Door>, client: &Arc<Client>) -> Self {
        Self { door: Arc::clone(door), client: Arc::clone(client), all: Default::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.iter().all(BTreeMap::is_empty)
    }

    /// Subscribes to all names or to none, and confirms each. Returns the version of the node's subscription set that
    /// peers must have received before the confirmations are sent.
    pub(super) fn add(&mut self, sort: Sort, names: Args<'_>, out: &mut Replies) -> Outcome<u64> {
        names.iter().try_for_each(|name| sort.check(name))?;
        let is_new = |name: &&[u8]| !self.all[sort as usize].contains_key(*name);
        let new: BTreeSet<&[u8]> = names.iter().copied().filter(is_new).collect();
        let topics: Vec<Cow<'_, [u8]>> = new.iter().map(|name| sort.topic(name)).collect();
        let topics: Vec<&[u8]> = topics.iter().map(|topic| &**topic).collect();
        let listener: Arc<dyn Listener> = self.client.clone();
        let (ids, version) = self.door.node.shared.on_topics(|state| state.listen(sort.kind(), &topics, &listener))?;
        let mut ids: BTreeMap<&[u8], SubscriptionId> = new.into_iter().zip(ids).collect();
        for name in names {
            self.all[sort as usize].extend(ids.remove(name).map(|id| ((*name).into(), id)));
            confirm(out, sort.words().0, Some(name), self.count(sort));
        }
        self.tell_counts();
        Ok(version)
    }

    /// Unsubscribes from `names`, or from everything of this sort if it is empty. Each confirmation follows that
    /// subscription's last message.
    pub(super) fn remove(&mut self, sort: Sort, names: Args<'_>, out: &mut Replies) {
        let (mut count, of_sort) = (self.count(sort), &mut self.all[sort as usize]);
        let ended: Vec<(Box<[u8]>, Option<SubscriptionId>)> = if names.is_empty() {
            std::mem::take(of_sort).into_iter().map(|(name, id)| (name, Some(id))).collect()
        } else {
            names.iter().map(|name| ((*name).into(), of_sort.remove(*name))).collect()
        };
        self.end(sort, &ended.iter().filter_map(|(name, id)| Some((&**name, (*id)?))).collect::<Vec<_>>());
        self.client.collect(out);
        for (name, id) in &ended {
            count -= usize::from(id.is_some());
            confirm(out, sort.words().1, Some(name), count);
        }
        if ended.is_empty() {
            confirm(out, sort.words().1, None, count);
        }
        self.tell_counts();
    }

    /// Ends all subscriptions without confirmations.
    pub(super) fn clear(&mut self) {
        for (sort, all) in Sort::ALL.into_iter().zip(std::mem::take(&mut self.all)) {
            self.end(sort, &all.iter().map(|(name, id)| (&**name, *id)).collect::<Vec<_>>());
        }
        self.tell_counts();
    }

    fn end(&self, sort: Sort, ended: &[(&[u8], SubscriptionId)]) {
        for slice in ended.chunks(SLICE_ROWS) {
            self.door.node.shared.write_in_turn(|state, _| {
                for (name, id) in slice {
                    state.unsubscribe(sort.kind(), &sort.topic(name), *id);
                }
            });
        }
    }

    /// As in Redis, shard channels are counted separately.
    fn count(&self, sort: Sort) -> usize {
        let [channels, patterns, shards] = &self.all;
        if sort == Sort::Shard { shards.len() } else { channels.len() + patterns.len() }
    }

    fn tell_counts(&self) {
        self.client.about.lock().subscriptions = self.all.each_ref().map(BTreeMap::len);
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.clear();
    }
}

fn confirm(out: &mut Replies, word: &str, name: Option<&[u8]>, count: usize) {
    let mark = out.mark();
    let outcome = out.push(3).put(word).and_then(|()| out.flat([(name, count)]));
    out.settle(mark, outcome);
}

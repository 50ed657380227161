//! One client's channel, pattern and shard channel subscriptions, which end on drop.
//!
//! Each is registered as a subscription of the node, so every node counts it and publishes to it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio_util::task::AbortOnDropHandle;

use super::presence_channels::PresenceChannels;
use super::{failover_events, gap_events, status_channels};
use crate::acl::Permissions;
use crate::connection::clients::Client;
use crate::execution::context::Args;
use crate::protocol::error::RespResult;
use crate::protocol::replies::ReplyWriter;
use crate::store::{
    MessageListener, SHARD_PREFIX, SLICE_ENTRIES, SubscriptionId, SubscriptionKind,
};
use crate::{ServerState, commands};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChannelKind {
    Channel,
    Pattern,
    Shard,
}

pub(crate) struct Subscriptions {
    server: Arc<ServerState>,
    client: Arc<Client>,
    /// How many names of each [`ChannelKind`] the client has.
    counts: [usize; 3],
    /// The total length of those names.
    name_bytes: usize,
    presence: PresenceChannels,
}

/// A client's subscriptions, indexed by [`ChannelKind`], then by the name that the client uses.
/// Another thread reads them when the users are reloaded.
#[derive(Debug, Default)]
pub(crate) struct SubscribedNames([BTreeMap<Box<[u8]>, Registration>; 3]);

/// How a subscription is registered with the node.
#[derive(Debug)]
enum Registration {
    Listener(SubscriptionId),
    Gaps(AbortOnDropHandle<()>),
}

impl ChannelKind {
    const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];

    /// The internal topic name for a client's channel name.
    pub(crate) fn topic(self, name: &[u8]) -> Cow<'_, [u8]> {
        if self == Self::Shard {
            [SHARD_PREFIX, name].concat().into()
        } else {
            name.into()
        }
    }

    /// Rejects a channel name that would collide with a shard channel.
    pub(crate) fn check(self, name: &[u8]) -> RespResult {
        if self == Self::Channel && name.starts_with(SHARD_PREFIX) {
            return Err(
                "ERR channels that begin with a zero byte and \"shard:\" are reserved; choose \
                 another name"
                    .into(),
            );
        }
        Ok(())
    }

    pub(crate) fn subscription_kind(self) -> SubscriptionKind {
        if self == Self::Pattern {
            SubscriptionKind::Pattern
        } else {
            SubscriptionKind::Topic
        }
    }

    /// The names of the subscribe and unsubscribe confirmations.
    fn reply_names(self) -> (&'static str, &'static str) {
        match self {
            Self::Channel => ("subscribe", "unsubscribe"),
            Self::Pattern => ("psubscribe", "punsubscribe"),
            Self::Shard => ("ssubscribe", "sunsubscribe"),
        }
    }
}

impl SubscribedNames {
    /// Whether a user with these permissions could subscribe to all of them.
    pub(crate) fn are_allowed(&self, permissions: &Permissions) -> bool {
        ChannelKind::ALL.into_iter().all(|kind| {
            let command = commands::find(kind.reply_names().0.as_bytes());
            let command = command.expect("a confirmation is named after its command");
            self.0[kind as usize].keys().all(|name| {
                permissions.check(command, &[name]).is_ok()
                    && (kind != ChannelKind::Channel
                        || status_channels::check_permissions(permissions, &[name]).is_ok())
            })
        })
    }
}

impl Subscriptions {
    pub(crate) fn new(server: &Arc<ServerState>, client: &Arc<Client>) -> Self {
        Self {
            server: Arc::clone(server),
            client: Arc::clone(client),
            counts: [0; 3],
            name_bytes: 0,
            presence: PresenceChannels::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts == [0; 3]
    }

    /// The names are stored here and in the node's table. `max_subscriptions` bounds the rest.
    pub(crate) fn memory_bytes(&self) -> usize {
        2 * self.name_bytes
    }

    /// Subscribes to all names or to none, and confirms each.
    pub(crate) fn add(
        &mut self,
        kind: ChannelKind,
        names: Args<'_>,
        out: &mut ReplyWriter,
    ) -> RespResult {
        names.iter().try_for_each(|name| kind.check(name))?;
        let subscribed = self.client.subscribed.lock();
        let is_new = |name: &&[u8]| !subscribed.0[kind as usize].contains_key(*name);
        let mut new: BTreeSet<&[u8]> = names.iter().copied().filter(is_new).collect();
        drop(subscribed);
        let presence = if kind == ChannelKind::Channel {
            self.presence.open(&self.server, &new)?
        } else {
            PresenceChannels::default()
        };
        let name_bytes: usize = new.iter().map(|name| name.len()).sum();
        let mut added = BTreeMap::new();
        if kind == ChannelKind::Channel && new.remove(gap_events::CHANNEL) {
            let task = gap_events::forward(&self.server, &self.client)?;
            added.insert(gap_events::CHANNEL, Registration::Gaps(task));
        }
        let topics: Vec<Cow<'_, [u8]>> = new.iter().map(|name| kind.topic(name)).collect();
        let topics: Vec<&[u8]> = topics.iter().map(|topic| &**topic).collect();
        let listener: Arc<dyn MessageListener> = self.client.clone();
        let ids = self
            .server
            .store
            .write_topics(|store| store.listen(kind.subscription_kind(), &topics, &listener))?;
        self.name_bytes += name_bytes;
        self.presence.join(&self.client, presence);
        if kind == ChannelKind::Channel && new.contains(failover_events::CHANNEL) {
            self.client.follows_failovers.store(true, Ordering::Relaxed);
        }
        let listeners = ids.into_iter().map(Registration::Listener);
        added.extend(new.into_iter().zip(listeners));
        let of_kind = &mut self.client.subscribed.lock().0[kind as usize];
        for name in names {
            of_kind.extend(added.remove(name).map(|it| ((*name).into(), it)));
            self.counts[kind as usize] = of_kind.len();
            confirm(out, kind.reply_names().0, Some(name), self.count(kind));
        }
        self.update_client_info();
        Ok(())
    }

    /// Unsubscribes from `names`, or from everything of this sort if it is empty. Each confirmation
    /// follows that subscription's last message.
    pub(crate) fn remove(&mut self, kind: ChannelKind, names: Args<'_>, out: &mut ReplyWriter) {
        let mut count = self.count(kind);
        let mut subscribed = self.client.subscribed.lock();
        let of_kind = &mut subscribed.0[kind as usize];
        let removed: Vec<(Box<[u8]>, Option<Registration>)> = if names.is_empty() {
            std::mem::take(of_kind)
                .into_iter()
                .map(|(name, id)| (name, Some(id)))
                .collect()
        } else {
            names
                .iter()
                .map(|name| ((*name).into(), of_kind.remove(*name)))
                .collect()
        };
        self.counts[kind as usize] = of_kind.len();
        drop(subscribed);
        self.unregister(
            kind,
            &removed
                .iter()
                .filter_map(|(name, id)| Some((&**name, id.as_ref()?)))
                .collect::<Vec<_>>(),
        );
        self.client.drain_messages(out);
        for (name, id) in &removed {
            count -= usize::from(id.is_some());
            confirm(out, kind.reply_names().1, Some(name), count);
        }
        if removed.is_empty() {
            confirm(out, kind.reply_names().1, None, count);
        }
        self.update_client_info();
    }

    /// Ends all subscriptions without confirmations.
    pub(crate) fn clear(&mut self) {
        let subscribed = std::mem::take(&mut *self.client.subscribed.lock());
        self.counts = [0; 3];
        for (kind, all) in ChannelKind::ALL.into_iter().zip(subscribed.0) {
            self.unregister(
                kind,
                &all.iter()
                    .map(|(name, id)| (&**name, id))
                    .collect::<Vec<_>>(),
            );
        }
        self.update_client_info();
    }

    fn unregister(&mut self, kind: ChannelKind, removed: &[(&[u8], &Registration)]) {
        self.name_bytes -= removed.iter().map(|(name, _)| name.len()).sum::<usize>();
        if kind == ChannelKind::Channel {
            for (name, _) in removed {
                self.presence.leave(&self.client, name);
                if *name == failover_events::CHANNEL {
                    self.client
                        .follows_failovers
                        .store(false, Ordering::Relaxed);
                }
            }
        }
        for batch in removed.chunks(SLICE_ENTRIES) {
            self.server.store.write_fair(|store| {
                for (name, registration) in batch {
                    match registration {
                        Registration::Listener(id) => {
                            store.unsubscribe(kind.subscription_kind(), &kind.topic(name), *id);
                        }
                        Registration::Gaps(task) => task.abort(),
                    }
                }
            });
        }
    }

    /// As in Redis, shard channels are counted separately.
    fn count(&self, kind: ChannelKind) -> usize {
        let [channels, patterns, shards] = self.counts;
        if kind == ChannelKind::Shard {
            shards
        } else {
            channels + patterns
        }
    }

    fn update_client_info(&self) {
        self.client.info.lock().subscriptions = self.counts;
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.clear();
    }
}

fn confirm(out: &mut ReplyWriter, action: &str, name: Option<&[u8]>, count: usize) {
    let mark = out.mark();
    let result = out
        .push(3)
        .put(action)
        .and_then(|()| out.put_flat([(name, count)]));
    out.finish(mark, result);
}

//! Presence channels, on which a subscriber receives a topic's joins and leaves, or the counts of
//! the topics with a prefix, as JSON. [Status channels](status_channels) are delivered in the same way.
//!
//! Nothing is published between nodes. Each channel has one stream on the local replica, so it
//! reports the same changes as `watch_presences`, including those of failed nodes. A task encodes
//! each item once, for all subscribers. Lock order: a channel's subscribers, then the node's state.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use serde::Serialize;
use tokio_util::task::AbortOnDropHandle;

use super::status_channels::{self};
use crate::ServerState;
use crate::connection::clients::Client;
use crate::protocol::error::RespResult;
use crate::store::reserved_keys::STATUS_CHANNEL_PREFIX;
use crate::store::{
    COUNTS_CHANNEL_PREFIX, CountUpdates, DIFFS_CHANNEL_PREFIX, Error, ListenerMessage,
    PresenceDiffs, Tracking as _,
};

/// The presence channels that one client subscribes to, by name.
#[derive(Default)]
pub(crate) struct PresenceChannels(BTreeMap<Box<[u8]>, Arc<Channel>>);

/// The node's presence channels that have a subscriber, by name.
#[derive(Default)]
pub(crate) struct ChannelRegistry(Mutex<BTreeMap<Box<[u8]>, Weak<Channel>>>);

struct Channel {
    server: Arc<ServerState>,
    name: Box<[u8]>,
    subscribers: Arc<Mutex<Subscribers>>,
    _delivery: AbortOnDropHandle<()>,
}

/// A channel's clients, by id.
#[derive(Default)]
struct Subscribers {
    /// Those that still need a snapshot.
    new: BTreeMap<u64, Arc<Client>>,
    current: BTreeMap<u64, Arc<Client>>,
    delivery: Option<Waker>,
}

/// A channel's task.
struct Delivery {
    name: Box<[u8]>,
    subscribers: Arc<Mutex<Subscribers>>,
    source: Source,
    /// The payload for new subscribers, until the topic changes.
    snapshot: Option<Box<[u8]>>,
}

enum Source {
    Diffs(PresenceDiffs),
    Counts(CountUpdates),
    Statuses {
        changes: BoxStream<'static, String>,
        latest: String,
    },
}

#[inline]
pub(super) fn is_presence_channel(name: &[u8]) -> bool {
    name.starts_with(DIFFS_CHANNEL_PREFIX)
        || name.starts_with(COUNTS_CHANNEL_PREFIX)
        || name.starts_with(STATUS_CHANNEL_PREFIX)
}

impl PresenceChannels {
    /// Opens each presence channel among `new`, and returns them for [`join`](Self::join).
    pub(crate) fn open(
        &self,
        server: &Arc<ServerState>,
        new: &BTreeSet<&[u8]>,
    ) -> RespResult<Self> {
        let channels = (new.iter().copied()).filter(|name| is_presence_channel(name));
        let count = self.0.len() + channels.clone().count();
        let limit = server.settings.max_presence_subscriptions;
        if count > limit {
            return Err(Error::TooMany {
                what: "presence subscriptions of one connection",
                count,
                limit,
                name: "resp.max_presence_subscriptions",
            }
            .into());
        }
        let mut opened = Self::default();
        for name in channels {
            opened.0.insert(name.into(), Channel::open(server, name)?);
        }
        Ok(opened)
    }

    pub(crate) fn join(&mut self, client: &Arc<Client>, opened: Self) {
        for channel in opened.0.values() {
            let mut subscribers = channel.subscribers.lock();
            subscribers.new.insert(client.id, Arc::clone(client));
            if let Some(delivery) = subscribers.delivery.take() {
                delivery.wake();
            }
        }
        self.0.extend(opened.0);
    }

    /// No message of the channel reaches the client's inbox afterwards.
    pub(super) fn leave(&mut self, client: &Client, name: &[u8]) {
        if let Some(channel) = self.0.remove(name) {
            let mut subscribers = channel.subscribers.lock();
            subscribers.new.remove(&client.id);
            subscribers.current.remove(&client.id);
        }
    }
}

impl Channel {
    fn open(server: &Arc<ServerState>, name: &[u8]) -> RespResult<Arc<Self>> {
        let mut channels = server.presence_channels.0.lock();
        if let Some(channel) = channels.get(name).and_then(Weak::upgrade) {
            return Ok(channel);
        }
        let opening = Source::open(server, name)?;
        let subscribers = Arc::default();
        let delivery = Delivery::run(
            Arc::clone(server),
            name.into(),
            Arc::clone(&subscribers),
            opening,
        );
        let channel = Arc::new(Self {
            server: Arc::clone(server),
            name: name.into(),
            subscribers,
            _delivery: AbortOnDropHandle::new(tokio::task::spawn_local(delivery)),
        });
        // A status has the time left of a ready check, so a later subscriber needs its own.
        if !name.starts_with(STATUS_CHANNEL_PREFIX) {
            channels.insert(name.into(), Arc::downgrade(&channel));
        }
        Ok(channel)
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        let mut channels = self.server.presence_channels.0.lock();
        // Another thread may have opened the channel again.
        if channels
            .get(&self.name)
            .is_some_and(|it| it.strong_count() == 0)
        {
            channels.remove(&self.name);
        }
    }
}

impl Delivery {
    async fn run(
        server: Arc<ServerState>,
        name: Box<[u8]>,
        subscribers: Arc<Mutex<Subscribers>>,
        opening: Opening,
    ) {
        // A node that is still loading would report an empty topic.
        if !server.node.ready().await {
            return;
        }
        let Ok(source) = opening.await else {
            return; // the node has stopped
        };
        let mut delivery = Self {
            name,
            subscribers,
            source,
            snapshot: None,
        };
        while poll_fn(|context| delivery.poll(context)).await {
            // A topic that changes constantly must not keep the thread from its connections.
            tokio::task::yield_now().await;
        }
    }

    /// Delivers the next item, and then the snapshots, which so include their subscribers' earlier
    /// writes. Returns `false` once the node has stopped.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        let mut subscribers = self.subscribers.lock();
        subscribers.delivery = Some(context.waker().clone());
        let next = self.source.poll_json(context);
        if let Poll::Ready(Some(payload)) = &next {
            self.snapshot = None;
            send(&subscribers.current, &self.name, payload);
        }
        let new = std::mem::take(&mut subscribers.new);
        if !new.is_empty() {
            let snapshot = self
                .snapshot
                .get_or_insert_with(|| self.source.snapshot_json().into());
            send(&new, &self.name, snapshot);
            subscribers.current.extend(new);
        }
        next.map(|payload| payload.is_some())
    }
}

fn send(clients: &BTreeMap<u64, Arc<Client>>, channel: &[u8], payload: &[u8]) {
    let mut message = ListenerMessage {
        topic: channel,
        pattern: None,
        payload,
        encoded: Default::default(),
    };
    for client in clients.values() {
        client.deliver(&mut message);
    }
}

/// A source that may still wait for the node's presence index.
type Opening = BoxFuture<'static, Result<Source, Error>>;

impl Source {
    /// Fails at once if the node refuses the stream.
    fn open(server: &ServerState, channel: &[u8]) -> RespResult<Opening> {
        if channel.starts_with(STATUS_CHANNEL_PREFIX) {
            let mut changes = status_channels::open(server, channel)?;
            return Ok(Box::pin(async move {
                let latest = changes.next().await.ok_or(Error::Closed)?;
                Ok(Self::Statuses { changes, latest })
            }));
        }
        let (presence, channel) = (server.presence.clone(), Bytes::copy_from_slice(channel));
        let mut opening = async move {
            if let Some(prefix) = channel.strip_prefix(COUNTS_CHANNEL_PREFIX) {
                return presence
                    .watch_presence_counts(prefix)
                    .await
                    .map(Self::Counts);
            }
            let topic = &channel[DIFFS_CHANNEL_PREFIX.len()..];
            presence.watch_presences(topic).await.map(Self::Diffs)
        }
        .boxed();
        Ok(match (&mut opening).now_or_never().transpose()? {
            Some(source) => std::future::ready(Ok(source)).boxed(),
            None => opening,
        })
    }

    fn poll_json(&mut self, context: &mut Context<'_>) -> Poll<Option<Vec<u8>>> {
        match self {
            Self::Diffs(diffs) => diffs.map(|it| encode(&it)).poll_next_unpin(context),
            Self::Counts(counts) => counts.map(|it| encode(&it)).poll_next_unpin(context),
            Self::Statuses { changes, latest } => {
                let changes = changes.inspect(|it| latest.clone_from(it));
                changes.map(String::into_bytes).poll_next_unpin(context)
            }
        }
    }

    fn snapshot_json(&self) -> Vec<u8> {
        match self {
            Self::Diffs(diffs) => encode(&diffs.snapshot()),
            Self::Counts(counts) => encode(&counts.snapshot()),
            Self::Statuses { latest, .. } => latest.clone().into_bytes(),
        }
    }
}

fn encode(item: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(item).expect("all keys are strings")
}

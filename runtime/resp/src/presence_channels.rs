//! Presence channels, on which a subscriber receives a topic's joins and leaves as JSON.
//!
//! Nothing is published between nodes. Each channel has one diff stream on the local replica, so it
//! reports the same changes as `watch_presences`, including those of failed nodes. A task encodes
//! each diff once, for all subscribers. Lock order: a channel's subscribers, then the node's state.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use serde::Serialize;
use tokio_util::task::AbortOnDropHandle;

use super::ServerState;
use super::clients::Client;
use super::error::RespResult;
use crate::store::{
    Diff, Error, ListenerMessage, MessageListener as _, PresenceDiffs, Presences, Tracking as _,
};

/// The prefix of a presence channel. The topic follows it.
const CHANNEL_PREFIX: &[u8] = b"headcount:presence:";

/// The presence channels that one client subscribes to, by name.
#[derive(Default)]
pub(super) struct PresenceChannels(BTreeMap<Box<[u8]>, Arc<Channel>>);

/// The node's presence channels that have a subscriber, by name.
#[derive(Default)]
pub(super) struct ChannelRegistry(Mutex<BTreeMap<Box<[u8]>, Weak<Channel>>>);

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
    diffs: PresenceDiffs,
    /// The payload for new subscribers, until the topic changes.
    snapshot: Option<Box<[u8]>>,
}

impl PresenceChannels {
    /// Opens each presence channel among `new`, and returns them for [`join`](Self::join).
    pub(super) fn open(
        &self,
        server: &Arc<ServerState>,
        new: &BTreeSet<&[u8]>,
    ) -> RespResult<Self> {
        let channels = new
            .iter()
            .filter_map(|channel| Some((*channel, channel.strip_prefix(CHANNEL_PREFIX)?)));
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
        for (name, topic) in channels {
            opened
                .0
                .insert(name.into(), Channel::open(server, name, topic)?);
        }
        Ok(opened)
    }

    pub(super) fn join(&mut self, client: &Arc<Client>, opened: Self) {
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
    fn open(server: &Arc<ServerState>, name: &[u8], topic: &[u8]) -> RespResult<Arc<Self>> {
        let mut channels = server.presence_channels.0.lock();
        if let Some(channel) = channels.get(name).and_then(Weak::upgrade) {
            return Ok(channel);
        }
        let diffs = server.presence.watch_presences(topic).now_or_never();
        let delivery = Delivery {
            name: name.into(),
            subscribers: Arc::default(),
            diffs: diffs.expect("starting a watch waits for nothing")?,
            snapshot: None,
        };
        let channel = Arc::new(Self {
            server: Arc::clone(server),
            name: name.into(),
            subscribers: Arc::clone(&delivery.subscribers),
            _delivery: AbortOnDropHandle::new(tokio::task::spawn_local(
                delivery.run(Arc::clone(server)),
            )),
        });
        channels.insert(name.into(), Arc::downgrade(&channel));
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
    async fn run(mut self, server: Arc<ServerState>) {
        // A node that is still loading would report an empty topic.
        if !server.node.ready().await {
            return;
        }
        while poll_fn(|context| self.poll(context)).await {
            // A topic that changes constantly must not keep the thread from its connections.
            tokio::task::yield_now().await;
        }
    }

    /// Delivers the next diff, and then the snapshots, which so include their subscribers' earlier
    /// writes. Returns `false` once the node has stopped.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        let mut subscribers = self.subscribers.lock();
        subscribers.delivery = Some(context.waker().clone());
        let next = self.diffs.poll_next_unpin(context);
        if let Poll::Ready(Some(diff)) = &next {
            self.snapshot = None;
            if !subscribers.current.is_empty() {
                send(&subscribers.current, &self.name, &encode(diff, false));
            }
        }
        let new = std::mem::take(&mut subscribers.new);
        if !new.is_empty() {
            let snapshot = self
                .snapshot
                .get_or_insert_with(|| encode(&self.diffs.snapshot(), true).into());
            send(&new, &self.name, snapshot);
            subscribers.current.extend(new);
        }
        next.map(|diff| diff.is_some())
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
        client.on_message(&mut message);
    }
}

#[derive(Serialize)]
struct DiffJson<'a> {
    arrived: Vec<Cow<'a, str>>,
    gone: Vec<Cow<'a, str>>,
    joins: PresencesJson<'a>,
    leaves: PresencesJson<'a>,
    snapshot: bool,
}

type PresencesJson<'a> = BTreeMap<Cow<'a, str>, Vec<SessionJson<'a>>>;

#[derive(Serialize)]
struct SessionJson<'a> {
    meta: Cow<'a, str>,
    reference: String,
}

fn encode(diff: &Diff, is_snapshot: bool) -> Vec<u8> {
    let json = DiffJson {
        arrived: encode_keys(&diff.arrived),
        gone: encode_keys(&diff.gone),
        joins: encode_presences(&diff.joins),
        leaves: encode_presences(&diff.leaves),
        snapshot: is_snapshot,
    };
    serde_json::to_vec(&json).expect("all keys are strings")
}

fn encode_keys(keys: &[Bytes]) -> Vec<Cow<'_, str>> {
    keys.iter()
        .map(|key| String::from_utf8_lossy(key))
        .collect()
}

fn encode_presences(presences: &Presences) -> PresencesJson<'_> {
    let mut by_key = PresencesJson::new();
    for (key, sessions) in presences {
        let sessions = sessions.iter().map(|session| SessionJson {
            meta: String::from_utf8_lossy(&session.meta),
            reference: session.reference.to_string(),
        });
        let key = String::from_utf8_lossy(key);
        by_key.entry(key).or_default().extend(sessions);
    }
    by_key
}

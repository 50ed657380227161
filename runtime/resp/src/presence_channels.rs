//! Presence channels, on which a subscriber receives a topic's joins and leaves as JSON.
//!
//! Nothing is published between nodes. Each subscription has its own diff stream on the local
//! replica, so it reports the same changes as `watch_presences`, including those of failed nodes.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;

use super::ServerState;
use super::clients::Client;
use super::error::RespResult;
use crate::store::{
    Diff, Error, ListenerMessage, MessageListener as _, PresenceDiffs, Presences, Tracking as _,
};

/// The prefix of a presence channel. The topic follows it.
const CHANNEL_PREFIX: &[u8] = b"headcount:presence:";

/// The tasks that deliver the diffs to one client, by channel.
#[derive(Default)]
pub(super) struct PresenceChannels(BTreeMap<Box<[u8]>, AbortOnDropHandle<()>>);

impl PresenceChannels {
    /// Starts a task for each presence channel among `new`, and returns them for
    /// [`append`](Self::append). They deliver nothing before the current command has replied.
    pub(super) fn start(
        &self,
        server: &Arc<ServerState>,
        client: &Arc<Client>,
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
        let mut started = Self::default();
        for (channel, topic) in channels {
            let diffs = server.presence.watch_presences(topic).now_or_never();
            let diffs = diffs.expect("starting a watch waits for nothing")?;
            let task = deliver(
                Arc::clone(server),
                Arc::clone(client),
                channel.into(),
                diffs,
            );
            let task = AbortOnDropHandle::new(tokio::task::spawn_local(task));
            started.0.insert(channel.into(), task);
        }
        Ok(started)
    }

    pub(super) fn append(&mut self, started: Self) {
        self.0.extend(started.0);
    }

    pub(super) fn remove(&mut self, channel: &[u8]) {
        self.0.remove(channel);
    }
}

async fn deliver(
    server: Arc<ServerState>,
    client: Arc<Client>,
    channel: Box<[u8]>,
    mut diffs: PresenceDiffs,
) {
    // A node that is still loading would report an empty topic.
    if !server.node.ready().await {
        return;
    }
    let mut is_snapshot = true;
    while let Some(diff) = diffs.recv().await {
        client.on_message(&mut ListenerMessage {
            topic: &channel,
            pattern: None,
            payload: encode(&diff, is_snapshot).as_bytes(),
            encoded: Default::default(),
        });
        is_snapshot = false;
        // A topic that changes constantly must not keep the thread from its connections.
        tokio::task::yield_now().await;
    }
}

fn encode(diff: &Diff, is_snapshot: bool) -> String {
    json!({
        "snapshot": is_snapshot,
        "arrived": encode_keys(&diff.arrived),
        "gone": encode_keys(&diff.gone),
        "joins": encode_presences(&diff.joins),
        "leaves": encode_presences(&diff.leaves),
    })
    .to_string()
}

fn encode_keys(keys: &[Bytes]) -> Vec<Cow<'_, str>> {
    keys.iter()
        .map(|key| String::from_utf8_lossy(key))
        .collect()
}

fn encode_presences(presences: &Presences) -> BTreeMap<Cow<'_, str>, Vec<Value>> {
    let mut by_key: BTreeMap<_, Vec<Value>> = BTreeMap::new();
    for (key, sessions) in presences {
        let sessions = sessions.iter().map(|session| {
            json!({
                "reference": session.reference.to_string(),
                "meta": String::from_utf8_lossy(&session.meta),
            })
        });
        let key = String::from_utf8_lossy(key);
        by_key.entry(key).or_default().extend(sessions);
    }
    by_key
}

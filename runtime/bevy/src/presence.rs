//! The node as a resource, and its tracked players and receivers as components.

use std::ops::Deref;

use bevy_ecs::prelude::*;
use headcount::presence::Arg;
use headcount::pubsub::Subscription;
use headcount::tracking::PresenceDiffs;
use headcount::{Bytes, Error, Event, ImmediatePresence, Node, Tracked};

use crate::messages::{PlayerJoined, PlayerLeft, PlayerUpdated, TopicGap, TopicMessage};

/// The most messages that one subscription yields in a frame, so that a fast publisher cannot keep
/// the frame from ending. The others stay queued.
const MAX_FRAME_MESSAGES: usize = 16_384;

/// The node. It dereferences to [`ImmediatePresence`], whose commands never wait for the network.
#[derive(Resource, Debug)]
pub struct Headcount {
    node: Node,
    presence: ImmediatePresence,
}

/// Keeps a player present. See [`Headcount::track`].
#[derive(Component, Debug)]
#[must_use = "the player leaves unless this is added to an entity"]
pub struct TrackedPlayer(pub Tracked);

/// Causes [`TopicMessage`] and [`TopicGap`]. See [`Headcount::subscribe`].
///
/// It yields at most 16,384 messages in a frame, and the others stay queued.
#[derive(Component, Debug)]
#[must_use = "the subscription ends unless this is added to an entity"]
pub struct Subscribed(pub Subscription);

/// Causes [`PlayerJoined`], [`PlayerUpdated`] and [`PlayerLeft`]. See
/// [`Headcount::watch_presences`].
#[derive(Component, Debug)]
#[must_use = "the watch ends unless this is added to an entity"]
pub struct PresenceWatch {
    topic: Bytes,
    diffs: PresenceDiffs,
}

impl Headcount {
    pub(crate) fn new(node: Node) -> Self {
        let presence = node.immediate();
        Self { node, presence }
    }

    /// The node, for locks, matchmaking and the other calls that are [`Pending`](crate::Pending).
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Makes the player `key` present in a topic for as long as the component exists.
    pub fn track(
        &self,
        topic: impl Arg,
        key: impl Arg,
        meta: impl Arg,
    ) -> Result<TrackedPlayer, Error> {
        self.presence.track(topic, key, meta).map(TrackedPlayer)
    }

    /// Reports a topic's players, starting with those who are already present.
    pub fn watch_presences(&self, topic: impl Arg) -> Result<PresenceWatch, Error> {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        let diffs = self.presence.watch_presences(&topic)?;
        Ok(PresenceWatch { topic, diffs })
    }

    /// Subscribes to a topic, as [`ImmediatePresence::subscribe`] does.
    pub fn subscribe(&self, topic: impl Arg) -> Result<Subscribed, Error> {
        self.presence.subscribe(topic).map(Subscribed)
    }

    /// Subscribes to the topics that match a pattern.
    pub fn psubscribe(&self, pattern: impl Arg) -> Result<Subscribed, Error> {
        self.presence.psubscribe(pattern).map(Subscribed)
    }
}

impl Deref for Headcount {
    type Target = ImmediatePresence;

    fn deref(&self) -> &ImmediatePresence {
        &self.presence
    }
}

pub(crate) fn receive_messages(
    subscribers: Query<(Entity, &mut Subscribed)>,
    mut messages: MessageWriter<TopicMessage>,
    mut gaps: MessageWriter<TopicGap>,
) {
    for (subscriber, mut subscribed) in subscribers {
        let events = std::iter::from_fn(|| subscribed.0.try_recv().ok());
        for event in events.take(MAX_FRAME_MESSAGES) {
            if let Event::Message { topic, payload, .. } = event {
                messages.write(TopicMessage {
                    subscriber,
                    topic,
                    payload,
                });
            } else if let Event::Gap { missed } = event {
                // Gaps are a separate message type, which an app may never read.
                if let Some(missed) = missed {
                    tracing::warn!(%subscriber, missed, "a subscriber has missed messages; if frames are slow, raise `subscriber_queue`");
                }
                gaps.write(TopicGap { subscriber, missed });
            }
        }
    }
}

/// Takes one diff in a frame. A player then has at most one message, so the order in which systems
/// read the three types does not matter.
pub(crate) fn receive_players(
    watchers: Query<(Entity, &mut PresenceWatch)>,
    mut joins: MessageWriter<PlayerJoined>,
    mut updates: MessageWriter<PlayerUpdated>,
    mut leaves: MessageWriter<PlayerLeft>,
) {
    for (watcher, mut watch) in watchers {
        let Ok(diff) = watch.diffs.try_recv() else {
            continue;
        };
        for (key, mut sessions) in diff.joins {
            let topic = watch.topic.clone();
            let meta = sessions.pop().map(|it| it.meta).unwrap_or_default();
            if diff.arrived.binary_search(&key).is_ok() {
                joins.write(PlayerJoined {
                    watcher,
                    topic,
                    key,
                    meta,
                });
            } else {
                updates.write(PlayerUpdated {
                    watcher,
                    topic,
                    key,
                    meta,
                });
            }
        }
        for key in diff.gone {
            let topic = watch.topic.clone();
            leaves.write(PlayerLeft {
                watcher,
                topic,
                key,
            });
        }
    }
}

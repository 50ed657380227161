//! The Bevy messages that the plugin writes.

use std::error::Error;

use bevy_ecs::prelude::*;
use headcount::Bytes;
use headcount::membership::MemberEvent;

/// A player's first session has joined a watched topic, on any node.
#[derive(Message, Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlayerJoined {
    /// The entity with the [`PresenceWatch`](crate::PresenceWatch).
    pub watcher: Entity,
    /// The topic.
    pub topic: Bytes,
    /// The player.
    pub key: Bytes,
    /// The session's metadata.
    pub meta: Bytes,
}

/// A player who was already present has new metadata, or another session.
#[derive(Message, Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlayerUpdated {
    /// The entity with the [`PresenceWatch`](crate::PresenceWatch).
    pub watcher: Entity,
    /// The topic.
    pub topic: Bytes,
    /// The player.
    pub key: Bytes,
    /// The new metadata.
    pub meta: Bytes,
}

/// A player's last session has left a watched topic, or its node has failed.
#[derive(Message, Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlayerLeft {
    /// The entity with the [`PresenceWatch`](crate::PresenceWatch).
    pub watcher: Entity,
    /// The topic.
    pub topic: Bytes,
    /// The player.
    pub key: Bytes,
}

/// A message that was published on any node.
#[derive(Message, Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicMessage {
    /// The entity that is [`Subscribed`](crate::Subscribed).
    pub subscriber: Entity,
    /// The topic.
    pub topic: Bytes,
    /// The message.
    pub payload: Bytes,
}

/// A subscriber has or may have missed messages. See [`headcount::Event::Gap`].
#[derive(Message, Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicGap {
    /// The entity that is [`Subscribed`](crate::Subscribed).
    pub subscriber: Entity,
    /// The number of messages, if it is known.
    pub missed: Option<u64>,
}

/// Another node has become Up, Down or Gone.
#[derive(Message, Debug, Clone, PartialEq, Eq)]
pub struct MemberChanged(pub MemberEvent);

/// A [`Pending`](crate::Pending) call has finished.
#[derive(Message, Debug)]
#[non_exhaustive]
pub struct CallFinished {
    /// The call's entity. Unless the call failed, it now has the [`Output`](crate::Output).
    pub entity: Entity,
    /// Why the call failed. `downcast_ref` returns the method's own error type.
    pub error: Option<Box<dyn Error + Send + Sync>>,
}

//! Pub/sub channels: subscriptions, and the channels on which the server itself publishes.

pub(crate) mod failover_events;
mod gap_events;
pub(crate) mod notifications;
pub(crate) mod presence_channels;
pub(crate) mod reserved;
pub(crate) mod status_channels;
pub(crate) mod subscriptions;

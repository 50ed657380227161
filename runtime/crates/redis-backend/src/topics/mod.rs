//! Everything that uses Redis pub/sub: subscriptions, requests and watched presence topics.

pub(crate) mod pubsub;
mod pubsub_queue;
pub(crate) mod topic_mirror;
pub(crate) mod transport;

//! Subscriptions and requests over Redis pub/sub.

mod promptness;
pub(crate) mod pubsub;
mod pubsub_queue;
mod subscription_table;
pub(crate) mod transport;

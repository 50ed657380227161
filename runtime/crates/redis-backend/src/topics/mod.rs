//! Everything that uses Redis pub/sub: subscriptions, requests and watched presence topics.

mod hash_reads;
pub(crate) mod pubsub;
mod pubsub_queue;
mod subscription_table;
pub(crate) mod topic_mirror;
pub(crate) mod transport;

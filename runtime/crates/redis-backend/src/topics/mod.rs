//! Subscriptions and requests over Redis pub/sub, and the reading and watching of presence topics.

mod hash_reads;
pub(crate) mod prefix_mirror;
mod promptness;
pub(crate) mod pubsub;
mod pubsub_queue;
pub(crate) mod shared_reads;
mod subscription_table;
pub(crate) mod topic_mirror;
pub(crate) mod transport;

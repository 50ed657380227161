//! Subscriptions and requests over Redis pub/sub, and the reading and watching of presence topics.

mod hash_reads;
mod notifications;
pub(crate) mod prefix_mirror;
mod promptness;
pub(crate) mod pubsub;
mod pubsub_queue;
pub(crate) mod shared_reads;
mod subscription_table;
mod successors;
pub(crate) mod topic_mirror;
pub(crate) mod transport;

use bytes::Bytes;

use self::prefix_mirror::PrefixMirror;
use self::topic_mirror::TopicMirror;
use crate::backend::Backend;

/// Makes the next query of a topic's copies wait for a change that this node has made. Redis' own
/// notification may arrive later than the reply.
pub(crate) fn invalidate_copies(backend: &Backend, hash_key: &[u8], field: &Bytes) {
    TopicMirror::invalidate(backend, hash_key, field);
    PrefixMirror::invalidate(backend, hash_key, field);
}

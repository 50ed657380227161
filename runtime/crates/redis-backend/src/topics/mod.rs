//! Subscriptions and requests over Redis pub/sub, and the reading and watching of presence topics.

mod hash_reads;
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

/// Makes the local copies of a topic read a field that this node has changed. Redis' own
/// notification may arrive only after the next query.
pub(crate) fn invalidate_copies(backend: &Backend, hash_key: &[u8], field: &Bytes) {
    TopicMirror::invalidate(backend, hash_key, field);
    PrefixMirror::invalidate(backend, hash_key, field);
}

//! Reserved channels: those on which the node reports its own events.
//!
//! Invariant: no published message on one of them reaches a Redis client. `PUBLISH` refuses them,
//! but any node can still publish to a topic of the same name. The subscriber's node therefore
//! drops those messages, and adds its events directly to the client's inbox.

use std::sync::atomic::{AtomicBool, Ordering};

use headcount_cluster::NodeId;

use super::{failover_events, gap_events, presence_channels};
use crate::protocol::error::{RespResult, excerpt};
use crate::store::SHARD_PREFIX;

/// The other events with which a Redis Sentinel reports its topology. A node sends none of them,
/// but client libraries would act on them.
const OTHER_SENTINEL_EVENTS: [&[u8]; 14] = [
    b"+sdown",
    b"-sdown",
    b"+odown",
    b"-odown",
    b"+slave",
    b"+sentinel",
    b"-dup-sentinel",
    b"+reset-master",
    b"+elected-leader",
    b"+failover-end",
    b"+convert-to-slave",
    b"+role-change",
    b"+slave-reconf-done",
    b"+replica-reconf-done",
];

/// Whether only the node may send messages on this channel.
#[inline]
pub fn is_reserved_channel(name: &[u8]) -> bool {
    if matches!(name, [b'+' | b'-', ..]) {
        return name == failover_events::CHANNEL || OTHER_SENTINEL_EVENTS.contains(&name);
    }
    name == gap_events::CHANNEL || presence_channels::is_presence_channel(name)
}

#[inline]
pub(crate) fn check_publish(channel: &[u8]) -> RespResult {
    if is_reserved_channel(channel) {
        return Err(format!(
            "ERR the channel '{}' is reserved for the node's own events; publish on another",
            excerpt(channel)
        )
        .into());
    }
    Ok(())
}

/// Decides which published messages a node's clients receive.
#[derive(Debug)]
pub(crate) struct PublishFilter {
    node: NodeId,
    has_logged: AtomicBool,
}

impl PublishFilter {
    pub(crate) fn new(node: NodeId) -> Self {
        let has_logged = AtomicBool::new(false);
        Self { node, has_logged }
    }

    #[inline]
    pub(crate) fn admits(&self, topic: &[u8]) -> bool {
        let channel = topic.strip_prefix(SHARD_PREFIX).unwrap_or(topic);
        let is_reserved = is_reserved_channel(channel);
        if is_reserved {
            self.log_rejection(channel);
        }
        !is_reserved
    }

    /// Only the first is logged.
    #[cold]
    pub(super) fn log_rejection(&self, channel: &[u8]) {
        if !self.has_logged.swap(true, Ordering::Relaxed) {
            tracing::warn!(node = %self.node, "a message that was published on the reserved channel {:?} was not \
                delivered to Redis clients; publish on another topic", excerpt(channel));
        }
    }
}

//! Listeners: subscribers that receive messages by callback, without a queue for each subscription.
//!
//! Redis protocol connections subscribe this way, which keeps their messages in order across
//! topics.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

/// The topic prefix of shard channels. No pattern matches such a topic, and `channels` does not
/// list it.
pub const SHARD_PREFIX: &[u8] = b"\0shard:";

/// The channel on which listeners get an empty message whenever subscriptions get a gap of unknown
/// size.
pub(crate) const GAP_CHANNEL: &[u8] = b"__headcount__:gap";

/// A callback subscriber. It is called under the state lock, so it must not block or access the
/// state.
pub trait MessageListener: Debug + Send + Sync {
    /// Receives a message.
    fn on_message(&self, message: &mut ListenerMessage<'_>);

    /// Reports that messages for this listener were lost.
    fn on_gap(&self);
}

/// A message being delivered to the listeners of one topic or pattern.
#[derive(Debug)]
pub struct ListenerMessage<'a> {
    /// The topic that it was published to.
    pub topic: &'a [u8],
    /// The pattern that has matched, for listeners by pattern.
    pub pattern: Option<&'a [u8]>,
    /// The message.
    pub payload: &'a [u8],
    /// Cached encodings, which one listener fills and the next reuses.
    pub encoded: [Option<Arc<dyn Any + Send + Sync>>; 2],
}

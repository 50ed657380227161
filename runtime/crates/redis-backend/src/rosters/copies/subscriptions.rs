//! The channels that copies subscribe to. Several copies can share one.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use headcount_cluster::platform::executor::timeout;
use headcount_presence::pubsub::SubscriptionKind;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::backend::Backend;
use crate::error::RedisFault;
use crate::rosters::keys::Channel;

/// The number of guards of each channel.
#[derive(Debug, Default)]
pub(super) struct Subscriptions(Mutex<HashMap<Bytes, usize>>);

/// Keeps a subscription, from its first [`confirm`](Self::confirm) on.
#[derive(Debug)]
pub(super) struct Subscription {
    backend: Weak<Backend>,
    channel: Bytes,
}

pub(super) type Confirmation = oneshot::Receiver<Result<(), RedisFault>>;

impl Subscription {
    pub(super) fn new(backend: &Arc<Backend>, channel: &Channel) -> Self {
        let channel = channel.name();
        let mut guards = backend.rosters.copies.subscriptions.0.lock();
        *guards.entry(channel.clone()).or_default() += 1;
        Self {
            backend: Arc::downgrade(backend),
            channel,
        }
    }

    /// Subscribes, unless that is in place. After the confirmation, a loss of messages is reported as a gap.
    pub(super) fn confirm(&self, backend: &Backend) -> Confirmation {
        backend
            .topics
            .subscribe(SubscriptionKind::Topic, &self.channel)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let Some(backend) = self.backend.upgrade() else {
            return;
        };
        // Under the lock, so that it precedes the next guard's subscription.
        let mut guards = backend.rosters.copies.subscriptions.0.lock();
        if let Some(count @ 2..) = guards.get_mut(&self.channel) {
            *count -= 1;
        } else {
            guards.remove(&self.channel);
            backend.topics.unsubscribe(&self.channel);
        }
    }
}

/// Waits for each confirmation for up to a command timeout.
pub(super) async fn await_confirmed(
    backend: &Backend,
    confirmations: impl IntoIterator<Item = Confirmation>,
) -> Result<(), RedisFault> {
    for confirmation in confirmations {
        let confirmed = timeout(backend.timeouts.command, confirmation).await;
        (confirmed.ok().and_then(Result::ok)).unwrap_or_else(|| Err(backend.pubsub_fault()))?;
    }
    Ok(())
}

//! The replica's part in keyspace notifications: it stores their flags, and records the expired
//! keys that this node removes.

use headcount_cluster::WallMs;

use crate::format::dot::Owner;
use crate::replica::Replica;
use crate::types::error::Result;
use crate::types::notification_flags::NotificationFlags;
use crate::types::reserved_keys::FLAGS_KEY;

impl Replica {
    /// The cluster's `notify-keyspace-events`. While it is empty, this costs no lookup.
    #[inline]
    pub fn notification_flags(&self) -> NotificationFlags {
        if self.keyspace.ledger.has_notification_flags() {
            self.stored_notification_flags()
        } else {
            NotificationFlags::default()
        }
    }

    fn stored_notification_flags(&self) -> NotificationFlags {
        // The key has no deadline, so any time will do.
        let letters = self.value(FLAGS_KEY, WallMs(0)).ok().flatten();
        letters
            .and_then(|letters| NotificationFlags::parse(&letters).ok())
            .unwrap_or_default()
    }

    /// Sets `notify-keyspace-events` for the cluster.
    pub fn set_notification_flags(&mut self, flags: NotificationFlags, now: WallMs) -> Result<()> {
        if flags.is_empty() {
            return self.del(&[FLAGS_KEY], now).map(drop);
        }
        let letters = flags.to_string();
        self.set(Owner::SHARED, FLAGS_KEY, letters.as_bytes(), None, now)
    }

    /// Records a key that is about to be removed or replaced, if it has expired.
    #[inline]
    pub(in crate::replica) fn record_if_expired(&mut self, key: &[u8], now: WallMs) {
        if self.keyspace.ledger.has_notification_flags()
            && let Some(key_state) = self.keyspace.keys.get(key)
            // `is_expired` would miss the last deadline, which the timer has taken off the queue.
            && let Some(deadline) = key_state.deadline(&self.origins)
            && deadline.at <= now
            && key_state.visible_type(&self.origins).is_some()
        {
            self.removed_expired.push(key.into());
        }
    }
}

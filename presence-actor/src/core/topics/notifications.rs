//! Publication of keyspace notifications. An event is an ordinary message from the one node that
//! caused it, so it reaches each subscriber after the write that it reports.

use crate::core::State;
use crate::database::Database;
use crate::notification_flags::NotificationFlags;

impl State {
    /// Publishes an event about a stored key, if its class is enabled. headcount's own keys have no
    /// events.
    pub fn notify_keyspace_event(&mut self, class: NotificationFlags, event: &str, key: &[u8]) {
        // A command that found the key expired has removed it before its own write.
        self.notify_removed_expired();
        self.publish_event(class, event, key);
    }

    /// Publishes `expired` for the keys that this node has removed since the last call.
    #[inline]
    pub(crate) fn notify_removed_expired(&mut self) {
        if !self.removed_expired.is_empty() {
            self.publish_expired();
        }
    }

    #[cold]
    fn publish_expired(&mut self) {
        for key in std::mem::take(&mut self.replica.removed_expired) {
            self.publish_event(NotificationFlags::EXPIRED, "expired", &key);
        }
    }

    fn publish_event(&mut self, class: NotificationFlags, event: &str, stored: &[u8]) {
        let flags = self.notification_flags();
        let Some(database) = Database::of(stored).filter(|_| flags.contains(class)) else {
            return;
        };
        let key = database.client_key(stored);
        let number = database.number();
        if flags.contains(NotificationFlags::KEYSPACE_CHANNELS) {
            let channel = [format!("__keyspace@{number}__:").as_bytes(), key].concat();
            self.fan_out(&channel, event.as_bytes(), None);
        }
        if flags.contains(NotificationFlags::KEYEVENT_CHANNELS) {
            let channel = format!("__keyevent@{number}__:{event}");
            self.fan_out(channel.as_bytes(), key, None);
        }
    }
}

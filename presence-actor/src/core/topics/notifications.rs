//! Publication of keyspace notifications. An event is an ordinary message from the one node that
//! caused it, so it reaches each subscriber after the write that it reports.

use super::PubSub;
use crate::core::Replica;
use crate::core::event::Events;
use crate::core::peers::Peers;
use crate::database::Database;
use crate::notification_flags::NotificationFlags;
use crate::stats::Stats;

impl PubSub {
    pub(crate) fn publish_event(
        &mut self,
        replica: &mut Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        events: &mut Events,
        class: NotificationFlags,
        event: &str,
        stored: &[u8],
    ) {
        let flags = replica.notification_flags();
        let Some(database) = Database::of(stored).filter(|_| flags.contains(class)) else {
            return;
        };
        let key = database.client_key(stored);
        let number = database.number();
        if flags.contains(NotificationFlags::KEYSPACE_CHANNELS) {
            let channel = [format!("__keyspace@{number}__:").as_bytes(), key].concat();
            self.fan_out(
                replica,
                peers,
                stats,
                events,
                &channel,
                event.as_bytes(),
                None,
            );
        }
        if flags.contains(NotificationFlags::KEYEVENT_CHANNELS) {
            let channel = format!("__keyevent@{number}__:{event}");
            self.fan_out(replica, peers, stats, events, channel.as_bytes(), key, None);
        }
    }
}

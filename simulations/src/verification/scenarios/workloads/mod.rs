//! Scenarios of particular workloads.

pub(super) mod big_room;
pub(super) mod deleted_counters;
pub(super) mod flood;
pub(super) mod game_servers;
pub(super) mod reply_channel;
pub(super) mod slow_subscriber;
pub(super) mod snapshot_under_fire;

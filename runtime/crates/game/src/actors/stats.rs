//! Statistics by kind of actor, for the metrics and the dashboard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use serde::Serialize;

use super::instance::failed;
use super::placement::kind::unescape;
pub use crate::matchmaking::ServerStats;
use crate::services::NodeServices;

/// The values of one kind on this node, except that `asleep` and `failed` count the whole cluster.
#[derive(Debug, Default, Serialize)]
pub struct KindStats {
    pub actors: u64,
    pub asleep: u64,
    pub unreadable: u64,
    pub queued: u64,
    pub restarts: u64,
    pub dropped: u64,
    pub slow_handlers: u64,
    pub failed: u64,
}

/// Returns the statistics of each kind that this node has hosted, or that has failed actors.
pub fn by_kind(services: &Arc<NodeServices>) -> BTreeMap<String, KindStats> {
    let mut kinds = BTreeMap::new();
    for (name, counters) in services.kind_counters.lock().iter() {
        let stats = KindStats {
            actors: counters.actors.load(Relaxed),
            asleep: counters.asleep.load(Relaxed),
            unreadable: counters.unreadable.load(Relaxed),
            queued: counters.queued.load(Relaxed),
            restarts: counters.restarts.load(Relaxed),
            dropped: counters.dropped.load(Relaxed),
            slow_handlers: counters.slow_handlers.load(Relaxed),
            failed: 0,
        };
        kinds.insert(unescape(name), stats);
    }
    for actor in failed::list(services) {
        kinds.entry(actor.kind).or_default().failed += 1;
    }
    kinds
}

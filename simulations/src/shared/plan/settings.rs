//! Node settings in a plan: those that affect a history and are worth varying.

use std::time::Duration;

use headcount::Config;
use serde::{Deserialize, Serialize};

/// The configuration of a plan's nodes. All other settings have their production defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    /// The grace period, during which an unreachable node can still return.
    pub grace_ms: u64,
    /// The gossip interval.
    pub gossip_ms: u64,
    /// Whether a side without a majority proceeds after 30 s. A saved plan that omits it means `any`.
    #[serde(default = "HomeRequires::of_saved_plans")]
    pub home_requires: HomeRequires,
    /// The size limit of the operation logs. A low limit makes snapshots frequent.
    pub oplog_bytes: usize,
    /// The queue capacity of each subscriber and each watcher.
    pub subscriber_queue: usize,
    /// The size limit of the messages queued for one peer.
    pub peer_queue_bytes: usize,
    /// The memory limit for keys and entries.
    pub max_memory_bytes: usize,
    /// The maximum number of subscriptions on one node.
    pub max_subscriptions: usize,
    /// The maximum number of pending atomic commands on one node.
    #[serde(alias = "max_homed_calls")] // in saved plans
    pub max_atomic_calls: usize,
    /// The maximum number of blocked pops on one node.
    pub max_blocked_pops: usize,
    /// The normal range of latency between two machines, in milliseconds.
    pub latency_ms: (u32, u32),
}

/// A serializable copy of [`headcount::HomeRequires`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum HomeRequires {
    Any,
    Majority,
}

impl HomeRequires {
    fn of_saved_plans() -> Self {
        Self::Any
    }
}

impl Default for Settings {
    fn default() -> Self {
        let config = Config::default();
        Self {
            grace_ms: config.grace.as_millis() as u64,
            gossip_ms: config.gossip_interval.as_millis() as u64,
            home_requires: HomeRequires::Majority,
            oplog_bytes: config.limits.oplog_bytes,
            // It also limits watchers, and another value would change the run of every seed.
            subscriber_queue: config.limits.watcher_queue,
            peer_queue_bytes: config.limits.peer_queue_bytes,
            max_memory_bytes: config.limits.max_memory_bytes,
            max_subscriptions: config.limits.max_subscriptions,
            max_atomic_calls: config.limits.max_atomic_calls(),
            max_blocked_pops: config.limits.max_blocked_pops,
            latency_ms: (1, 10),
        }
    }
}

impl Settings {
    /// Returns a node configuration with these settings.
    pub fn config(&self) -> Config {
        let mut config = Config::default();
        config.grace = Duration::from_millis(self.grace_ms);
        config.gossip_interval = Duration::from_millis(self.gossip_ms);
        config.home_requires = match self.home_requires {
            HomeRequires::Any => headcount::HomeRequires::Any,
            HomeRequires::Majority => headcount::HomeRequires::Majority,
        };
        config.limits.oplog_bytes = self.oplog_bytes;
        config.limits.subscriber_queue = self.subscriber_queue;
        config.limits.watcher_queue = self.subscriber_queue;
        config.limits.peer_queue_bytes = self.peer_queue_bytes;
        config.limits.max_memory_bytes = self.max_memory_bytes;
        config.limits.max_subscriptions = self.max_subscriptions;
        config.limits.set_max_atomic_calls(self.max_atomic_calls);
        config.limits.max_blocked_pops = self.max_blocked_pops;
        config
    }
}

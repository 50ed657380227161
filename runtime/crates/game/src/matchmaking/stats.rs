//! Queue statistics. Each matchmaker publishes its own as an ephemeral entry.

use std::collections::VecDeque;
use std::time::Duration;

use headcount_locks::store::Store;
use headcount_presence::types::reserved_keys::QUEUES_KEY;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Ticket;
use crate::actors::json;
use crate::actors::placement::kind::{ActorKind, unescape};
use crate::services::NodeServices;

/// The interval between updates while the queue keeps its length.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// The number of matched tickets in the average.
const RECENT_TICKETS: usize = 100;

/// The length and the waiting times of a pool's queue. Its times serialize as milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct QueueStats {
    /// The waiting parties, including those in a ready check.
    pub tickets: usize,
    /// The players in those parties.
    pub players: usize,
    /// How long the oldest ticket has waited.
    #[serde(with = "milliseconds")]
    pub longest_wait: Duration,
    /// How long the last 100 matched tickets had waited on average. It starts again at zero when
    /// the matchmaker fails over, or after a minute without tickets.
    #[serde(with = "milliseconds")]
    pub average_wait: Duration,
}

pub(super) struct StatsPublisher {
    session: Store,
    field: String,
    published: QueueStats,
    published_at: Instant,
    recent_waits: VecDeque<Duration>,
}

impl QueueStats {
    pub(super) fn read(kind: &ActorKind, pool: &str) -> Self {
        let stored = kind.services.store.hget(QUEUES_KEY, field(kind, pool));
        serde_json::from_slice(&stored.ok().flatten().unwrap_or_default()).unwrap_or_default()
    }

    /// Returns the kind, the pool and the statistics of each queue in the cluster.
    #[doc(hidden)] // for the metrics
    pub fn all(services: &NodeServices) -> Vec<(String, String, Self)> {
        let mut fields = services.store.hgetall(QUEUES_KEY).unwrap_or_default();
        fields.sort();
        let queues = fields.iter().filter_map(|(field, json)| {
            let (kind, pool) = str::from_utf8(field).ok()?.split_once(':')?;
            Some((
                unescape(kind),
                pool.to_owned(),
                serde_json::from_slice(json).ok()?,
            ))
        });
        queues.collect()
    }
}

impl StatsPublisher {
    pub(super) fn new(kind: &ActorKind, pool: &str) -> Self {
        Self {
            session: kind.services.store.session(),
            field: field(kind, pool),
            published: QueueStats::default(),
            published_at: Instant::now(),
            recent_waits: VecDeque::new(),
        }
    }

    pub(super) fn record_match(&mut self, tickets: &[Ticket]) {
        let waits = &mut self.recent_waits;
        waits.extend(tickets.iter().map(|it| it.waited));
        waits.drain(..waits.len().saturating_sub(RECENT_TICKETS));
    }

    /// `parties` has the size and the waiting time of each.
    pub(super) fn publish(&mut self, parties: impl Iterator<Item = (usize, Duration)>) {
        let count = self.recent_waits.len() as u32;
        let average_wait = self.recent_waits.iter().map(|wait| *wait / count).sum();
        let mut stats = QueueStats {
            average_wait,
            ..QueueStats::default()
        };
        for (players, waited) in parties {
            stats.tickets += 1;
            stats.players += players;
            stats.longest_wait = stats.longest_wait.max(waited);
        }
        let is_due = stats.players != self.published.players
            || self.published_at.elapsed() >= PUBLISH_INTERVAL;
        if is_due
            && stats != self.published
            && self
                .session
                .hset(QUEUES_KEY, &self.field, json::record(&stats))
                .is_ok()
        {
            self.published = stats;
            self.published_at = Instant::now();
        }
    }
}

fn field(kind: &ActorKind, pool: &str) -> String {
    [&kind.name, ":", pool].concat()
}

/// The serde format of a duration for JavaScript and Redis clients.
pub(super) mod milliseconds {
    use std::time::Duration;

    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        time: &Duration,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(time.as_millis().try_into().unwrap_or(u64::MAX))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Duration, D::Error> {
        u64::deserialize(deserializer).map(Duration::from_millis)
    }
}

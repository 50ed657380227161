//! Lost origins: those that timed out or were removed with `FORGET`, and may still be running.
//!
//! Such a node may continue its contributions to counters, and fold others differently. A fold would
//! then count them twice. So for ten days neither its contributions are folded, nor any that were
//! written in that time. This holds no origin in the version vectors, and so costs no traffic.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Hlc, Origin, WallMs};

use crate::telemetry::uptime::Uptime;
use crate::types::limits::TOMBSTONE_RETENTION;

/// For how many times the [`TOMBSTONE_RETENTION`] a lost origin delays folds.
const FOLD_DELAY_FACTOR: u32 = 10;

/// Each lost origin, and until when it delays folds.
#[derive(Debug, Default)]
pub(crate) struct LostOrigins(BTreeMap<Origin, Uptime>);

impl LostOrigins {
    pub(crate) fn record(&mut self, origin: Origin, now: Uptime) {
        self.0.entry(origin).or_insert(now.plus(fold_delay()));
    }

    /// The origin has returned.
    pub(crate) fn remove(&mut self, origin: Origin) {
        self.0.remove(&origin);
    }

    pub(crate) fn expire(&mut self, now: Uptime) {
        self.0.retain(|_, until| *until > now);
    }

    /// Each with its remaining milliseconds, for a joining node.
    pub(crate) fn report(&self, now: Uptime) -> Vec<(Origin, u64)> {
        let remaining =
            |(origin, until): (&Origin, &Uptime)| (*origin, until.since(now).as_millis() as u64);
        self.0.iter().map(remaining).collect()
    }

    /// Continues the periods of a peer's [`report`](Self::report).
    pub(crate) fn inherit(&mut self, report: &[(Origin, u64)], now: Uptime) {
        for (origin, ms) in report {
            let until = now.plus(Duration::from_millis(*ms).min(fold_delay()));
            let known = self.0.entry(*origin).or_insert(until);
            *known = until.min(*known);
        }
    }

    /// Whether a contribution of this origin, last incremented at `stamp`, must not be folded yet.
    pub(super) fn delays_fold(&self, origin: Origin, stamp: Hlc, now: WallMs) -> bool {
        let age = Duration::from_millis(now.0.saturating_sub(stamp.wall().0));
        self.0.contains_key(&origin) || !self.0.is_empty() && age < fold_delay()
    }
}

fn fold_delay() -> Duration {
    Knob::TombstoneRetentionSeconds.cap_seconds(TOMBSTONE_RETENTION) * FOLD_DELAY_FACTOR
}

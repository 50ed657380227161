//! The faults of Redis itself, each with a server that may be late.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;

use super::history::IncidentKind;
use super::plan::between;

/// What happens to Redis.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)]
pub struct RedisFault {
    pub kind: RedisFaultKind,
    pub late: Option<LateServer>,
}

/// A loss of data, or a lack of memory.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)]
pub enum RedisFaultKind {
    EmptyRestart,
    /// Redis restarts from a file that it has saved so much earlier.
    OldSnapshot {
        age: Duration,
    },
    FlushAll,
    /// Each bit selects one of the backend's keys, in the order of their names.
    Eviction {
        selection: u64,
    },
    /// The new primary has missed the writes of this last period.
    Failover {
        lag: Duration,
    },
    Full {
        length: Duration,
    },
}

/// A server that is absent from just before a fault.
#[derive(Debug, Clone, Copy)]
pub struct LateServer {
    /// Its index.
    pub server: usize,
    /// A `Pause` if it reconnects, and a `Crash` or a `Leave` if it starts again.
    pub absence: IncidentKind,
    /// When it returns, counted from the loss or from the moment at which Redis is full.
    pub delay: Duration,
}

impl RedisFault {
    /// The kinds take turns, so that a few seeds have them all.
    pub(super) fn new(turn: u64, servers: usize, dice: &mut SmallRng) -> Self {
        use IncidentKind::{Crash, Leave, Pause};
        let kind = match turn % 6 {
            0 => RedisFaultKind::EmptyRestart,
            1 => RedisFaultKind::FlushAll,
            2 => RedisFaultKind::OldSnapshot {
                age: between(dice, 1_000, 4_000),
            },
            3 => RedisFaultKind::Eviction {
                selection: dice.random(),
            },
            4 => RedisFaultKind::Full {
                length: between(dice, 2_000, 6_000),
            },
            _ => RedisFaultKind::Failover {
                lag: between(dice, 300, 2_000),
            },
        };
        let max_delay_ms = match kind {
            RedisFaultKind::Full { length } => length.as_millis() as u64,
            // It returns before or after the others have settled.
            RedisFaultKind::EmptyRestart
            | RedisFaultKind::OldSnapshot { .. }
            | RedisFaultKind::FlushAll
            | RedisFaultKind::Eviction { .. }
            | RedisFaultKind::Failover { .. } => 6_000,
        };
        let late = dice.random_bool(0.5).then(|| LateServer {
            server: dice.random_range(0..servers),
            absence: *[Pause, Pause, Crash, Leave].choose(dice).unwrap(),
            delay: between(dice, 0, max_delay_ms),
        });
        Self { kind, late }
    }

    pub(super) fn length(self) -> Duration {
        let delay = self.late.map_or(Duration::ZERO, |it| it.delay);
        if let RedisFaultKind::Full { length } = self.kind {
            return length;
        }
        self.preparation() + delay.max(Duration::from_secs(2))
    }

    /// The time from its start until the servers are affected.
    pub(super) fn preparation(self) -> Duration {
        match self.kind {
            RedisFaultKind::OldSnapshot { age } => age,
            RedisFaultKind::Failover { lag } => lag,
            RedisFaultKind::EmptyRestart
            | RedisFaultKind::FlushAll
            | RedisFaultKind::Eviction { .. }
            | RedisFaultKind::Full { .. } => Duration::ZERO,
        }
    }
}

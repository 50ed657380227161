//! Which servers were on a side that may lose the heal of a partition: one with at most half of the
//! running nodes. The injected faults decide that, and not what the nodes believe.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_simulations::World;

use super::ledger::ledger;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// Sides that have declared each other Gone need this long after the faults to meet again.
const HEAL_TIME: Duration = Duration::from_secs(3);

/// Time is divided into periods, each of which ends at a sample without a partition.
#[derive(Default)]
pub(super) struct Sides {
    period: usize,
    outnumbered: BTreeSet<Side>,
    sampled_at: Duration,
    healed_at: Duration,
    is_faulty: bool,
}

/// The side that a server was on in one period.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Side {
    period: usize,
    pub(super) server: String,
}

impl Sides {
    pub(super) fn of(&self, server: &str) -> Side {
        Side {
            period: self.period,
            server: server.to_owned(),
        }
    }

    pub(super) fn may_lose(&self, side: &Side) -> bool {
        self.outnumbered.contains(side)
    }

    /// Whether some running servers cannot talk to each other now.
    pub(super) fn is_faulty(&self) -> bool {
        self.is_faulty
    }

    pub(super) fn now(&self) -> Duration {
        self.sampled_at
    }

    fn sample(&mut self, world: &World) {
        self.sampled_at = world.now();
        self.is_faulty = false;
        let mut servers = world.running();
        servers.retain(|it| world.is_ready(it));
        for server in &servers {
            let is_on_side = |other: &&&str| *other == server || world.is_connected(server, other);
            let size = servers.iter().filter(is_on_side).count();
            if size < servers.len() {
                self.is_faulty = true;
                self.healed_at = world.now() + HEAL_TIME;
            }
            if 2 * size <= servers.len() {
                self.outnumbered.insert(self.of(server));
            }
        }
        if world.now() >= self.healed_at {
            self.period += 1;
        }
    }
}

pub(super) fn observe(world: &World) {
    if world.now() >= ledger(|it| it.sides.sampled_at) + SAMPLE_INTERVAL {
        ledger(|it| it.sides.sample(world));
    }
}

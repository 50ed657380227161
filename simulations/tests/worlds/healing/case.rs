//! The cluster and the outage of a seed.

use std::time::Duration;

use headcount_simulations::{Simulation, World};

use crate::inspect::secs;

pub(super) const NODES: [&str; 3] = ["n0", "n1", "n2"];

/// The node that has the outage.
pub(super) const ABSENT: &str = "n2";
pub(super) const OTHERS: [&str; 2] = ["n0", "n1"];

/// What each node can receive.
pub(super) const BYTES_PER_SECOND: u64 = 100_000;

/// The `grace` of [`Outage::BeyondGrace`].
const SHORT_GRACE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    pub(super) seed: u64,
    pub(super) outage: Outage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    /// A control, in which no client may get a gap.
    None,
    /// Long enough for the node to be Down, but its links may survive.
    Brief,
    /// Its messages are held.
    Short,
    /// Its messages are discarded.
    Long,
    /// It returns with a new incarnation.
    BeyondGrace,
    /// The logs are too short, so both sides load a snapshot.
    BeyondLogs,
    /// Its messages exceed `peer_queue_bytes`.
    BeyondQueues,
    /// Only `n0` receives its last writes, and is cut off from `n1` while it crashes.
    Crash,
}

pub(super) const OUTAGES: [Outage; 8] = [
    Outage::None,
    Outage::Brief,
    Outage::Short,
    Outage::Long,
    Outage::BeyondGrace,
    Outage::BeyondLogs,
    Outage::BeyondQueues,
    Outage::Crash,
];

pub(super) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl Case {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            outage: OUTAGES[seed as usize % OUTAGES.len()],
        }
    }

    pub(super) fn simulation(self) -> Simulation {
        let simulation = Simulation::of(NODES)
            .seed(self.seed)
            .latency(ms(1)..ms(3))
            .fail_on_panics()
            .configure(|config| {
                config.set_cluster_size(NODES.len());
                config.resp.listen = Some("127.0.0.1:6379".to_owned());
                config.resp.mode = headcount::config::RespMode::Local;
                match self.outage {
                    Outage::BeyondGrace => config.grace = SHORT_GRACE,
                    Outage::BeyondLogs => config.limits.oplog_bytes = 64 * 1024,
                    Outage::BeyondQueues => config.limits.peer_queue_bytes = 2 * 1024,
                    Outage::None | Outage::Brief | Outage::Short | Outage::Long | Outage::Crash => {
                    }
                }
            });
        let limit = |simulation: Simulation, node| simulation.bandwidth(node, BYTES_PER_SECOND);
        NODES.into_iter().fold(simulation, limit)
    }

    pub(super) fn length(self) -> Duration {
        match self.outage {
            Outage::None | Outage::Crash => secs(2),
            Outage::Brief => ms(3_600),
            Outage::Short | Outage::BeyondLogs | Outage::BeyondQueues => secs(12),
            Outage::Long => secs(45),
            Outage::BeyondGrace => 2 * SHORT_GRACE,
        }
    }

    /// Whether both sides keep running, and hide the other's players.
    pub(super) fn is_partition(self) -> bool {
        !matches!(self.outage, Outage::None | Outage::Crash)
    }

    /// The nodes that run until the end.
    pub(super) fn survivors(self) -> &'static [&'static str] {
        if self.outage == Outage::Crash {
            &OTHERS
        } else {
            &NODES
        }
    }

    pub(super) fn begin(self, world: &mut World) {
        if self.is_partition() {
            world.partition(&[ABSENT], &OTHERS);
        } else if self.outage == Outage::Crash {
            world.partition(&["n1"], &["n0", ABSENT]);
        }
    }

    pub(super) fn end(self, world: &mut World) {
        if self.outage == Outage::Crash {
            world.crash(ABSENT);
            world.mend("n1", ABSENT);
            world.mend(ABSENT, "n1");
            world.start(ABSENT);
        }
        world.heal();
    }
}

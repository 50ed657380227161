//! The cluster and the faults of a seed. No seed destroys all copies, or the state of most voters.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use headcount::HomeRequires::{self, Any, Majority};
use headcount_simulations::generator::{PlanBuilder, SeededRng};
use headcount_simulations::plan::{Disruption, Fault, FaultPlan};
use headcount_simulations::{FaultType, Simulation};

use super::sick_node::{self, Sickness};
use crate::inspect::secs;

/// The lowest limit that a node accepts.
pub(super) const SMALL_MEMORY_BYTES: usize = 1 << 20;

const TICK: Duration = Duration::from_millis(25);
const ZONES: usize = 3;

/// When [`Scenario::LostMachines`] loses its first machine, and how long it runs after the last.
const FIRST_LOSS_MS: u64 = 8_000;
const AFTER_LOSSES_MS: u64 = 40_000;

/// Another list or order would change the plan of every seed.
const FAULTS: [FaultType; 16] = [
    FaultType::Crashes,
    FaultType::Leaves,
    FaultType::Pauses,
    FaultType::Partitions,
    FaultType::BadNetwork,
    FaultType::Clocks,
    FaultType::ClientDisconnects,
    FaultType::RollingDeploys,
    FaultType::BlueGreenDeploys,
    FaultType::NewNames,
    FaultType::Scaling,
    FaultType::LostZones,
    FaultType::LostDisks,
    FaultType::SlowDisks,
    FaultType::FullRestarts,
    FaultType::FullDisks,
];

/// A seed chooses only a few of the listed types, so these are listed several times.
const FREQUENT_FAULTS: [FaultType; 5] = [
    FaultType::Crashes,
    FaultType::Leaves,
    FaultType::Pauses,
    FaultType::Partitions,
    FaultType::Partitions,
];

#[derive(Debug, Clone, Copy)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub(super) struct Setup {
    seed: u64,
    pub(super) scenario: Scenario,
    nodes: usize,
    pub(super) home_requires: HomeRequires,
    /// Whether the cluster has a `cluster_size`, and perhaps named voters.
    is_planned: bool,
    has_named_voters: bool,
    pub(super) has_disks: bool,
    has_zones: bool,
    pub(super) has_small_memory: bool,
    grace: Duration,
    has_cluster_size: bool,
    pub(super) sickness: Option<Sickness>,
}

/// The milder scenarios have stronger promises, which a storm would seldom test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scenario {
    /// Deploys, scaling and full restarts.
    Operations,
    /// A blue/green deploy that replaces five automatic voters at once.
    NewVoters,
    /// A crash or a power loss.
    OneCrash,
    /// A pause.
    OnePause,
    /// A partition of up to 20 s, and no other fault.
    ShortPartition,
    /// Half of the machines fall silent one at a time.
    LostMachines,
    /// A server restarts without a disk behind a partition.
    LateServer,
    /// A slow rolling deploy that adds a field to the guilds' state.
    NewVersion,
    /// A partition that outlasts `grace`, and with `any` the time after which both sides proceed. Perhaps there is
    /// a graceful restart as it heals.
    LongPartition,
    /// One node has a flapping link, a slow disk or a starved process.
    SickNode,
    /// All faults and operations, which overlap.
    Storm,
}

impl Setup {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed).fork(1);
        let scenario = match seed % 10 {
            0 => Scenario::NewVoters,
            5 => Scenario::Operations,
            1 => Scenario::OneCrash,
            2 => Scenario::LongPartition,
            6 => Scenario::OnePause,
            7 if (seed / 10).is_multiple_of(3) => Scenario::SickNode,
            9 => Scenario::ShortPartition,
            8 => match seed / 10 % 3 {
                0 => Scenario::LostMachines,
                1 => Scenario::LateServer,
                _ => Scenario::NewVersion,
            },
            _ => Scenario::Storm,
        };
        // The other seeds have the default settings.
        let is_planned = rng.percent(match scenario {
            Scenario::OneCrash | Scenario::OnePause | Scenario::LateServer => 0,
            Scenario::NewVoters => 100,
            Scenario::LongPartition => 25,
            Scenario::SickNode => 65,
            Scenario::Operations
            | Scenario::ShortPartition
            | Scenario::LostMachines
            | Scenario::NewVersion
            | Scenario::Storm => 50,
        });
        let replaces_voters = scenario == Scenario::NewVoters;
        // The cost of a seed grows with the square of this.
        let nodes = rng.one(&[2, 2, 3, 3, 3, 3, 3, 4, 4, 5, 6, 7]);
        let needs_non_voters =
            is_planned && matches!(scenario, Scenario::ShortPartition | Scenario::LostMachines);
        let nodes = match (scenario, is_planned) {
            (Scenario::NewVoters, _) | (Scenario::ShortPartition, true) => 5,
            (Scenario::LostMachines, true) => 6,
            (Scenario::LostMachines, false) => 4,
            (Scenario::LateServer, _) => 2,
            (Scenario::SickNode, _) => nodes.max(3),
            (Scenario::ShortPartition, false) if rng.percent(50) => 2,
            _ => nodes,
        };
        let has_short_grace = match scenario {
            Scenario::OneCrash
            | Scenario::OnePause
            | Scenario::ShortPartition
            | Scenario::LostMachines
            | Scenario::LateServer
            | Scenario::NewVersion
            | Scenario::SickNode => false,
            Scenario::LongPartition => true,
            Scenario::Operations | Scenario::NewVoters | Scenario::Storm => rng.percent(60),
        };
        let sickness = (scenario == Scenario::SickNode).then(|| Sickness::new(&mut rng, nodes));
        Self {
            seed,
            sickness,
            scenario,
            nodes,
            // With more nodes, the larger side may lack most voters.
            home_requires: if scenario == Scenario::LongPartition && !is_planned && nodes <= 5 {
                Any
            } else {
                Majority
            },
            is_planned,
            has_named_voters: needs_non_voters
                || is_planned && !replaces_voters && nodes >= 3 && rng.percent(40),
            has_disks: sickness.is_some_and(Sickness::is_of_disk)
                || scenario != Scenario::LateServer
                    && rng.percent(if is_planned { 80 } else { 50 }),
            has_zones: rng.percent(40),
            has_small_memory: scenario == Scenario::Storm && rng.percent(25),
            grace: secs(if has_short_grace {
                rng.between(5, 12)
            } else {
                600
            }),
            has_cluster_size: match scenario {
                Scenario::LateServer => false,
                // Its operations would remove all nodes but one.
                Scenario::Operations | Scenario::Storm => true,
                _ => is_planned || rng.percent(50),
            },
        }
    }

    pub(super) fn simulation(self) -> Simulation {
        let mut simulation = Simulation::new(self.seed).nodes(self.nodes).tick(TICK);
        if self.has_zones {
            for node in 0..self.nodes {
                simulation = simulation.zone(&format!("n{node}"), format!("z{}", node % ZONES));
            }
        }
        simulation.configure(|config| {
            config.home_requires = self.home_requires;
            config.set_cluster_size(if self.has_cluster_size { self.nodes } else { 0 });
            config.grace = self.grace;
            config.data_dir = self.has_disks.then(|| "data".into());
            if self.has_named_voters {
                config.voters = ["n0", "n1", "n2"].map(String::from).into();
            }
            if self.has_small_memory {
                config.limits.max_memory_bytes = SMALL_MEMORY_BYTES;
            }
        })
    }

    /// The default, unless more nodes than that can crash at once.
    pub(super) fn backup_nodes(self) -> usize {
        ((self.nodes - 1) / 2).max(2)
    }

    /// The time during the faults in which the cluster must confirm saves.
    pub(super) fn serving_period(self) -> Option<Range<Duration>> {
        let from = Duration::from_millis(self.losses().last()?.0);
        (self.scenario == Scenario::LostMachines)
            .then_some(from + secs(10)..from + Duration::from_millis(AFTER_LOSSES_MS))
    }

    /// When [`Scenario::LostMachines`] loses which node. Voters must be over a minute apart.
    fn losses(self) -> impl Iterator<Item = (u64, usize)> {
        let interval_ms = if self.has_named_voters { 5_000 } else { 70_000 };
        (FIRST_LOSS_MS..)
            .step_by(interval_ms)
            .zip(self.nodes / 2..self.nodes)
    }

    pub(super) fn plan(self) -> FaultPlan {
        let mut builder = PlanBuilder::new("whole-game", self.seed, self.nodes, Duration::ZERO);
        let node = builder.rng.index(self.nodes);
        let from_ms = builder.rng.between(8_000, 12_000);
        let mut until_ms = from_ms + builder.rng.between(500, 10_000);
        match self.scenario {
            Scenario::Operations => return self.random_plan(secs(20)),
            Scenario::NewVoters => return self.random_plan(secs(10)),
            Scenario::Storm => return self.random_plan(secs(35)),
            Scenario::SickNode => until_ms = sick_node::UNTIL.as_millis() as u64,
            Scenario::OneCrash => builder.restart(from_ms, until_ms, node),
            Scenario::OnePause => builder.pause(from_ms, until_ms, node),
            Scenario::ShortPartition => {
                until_ms += builder.rng.below(10_000);
                // The first voter usually leads, and is then cut off with most of the nodes.
                let (one, other) = if self.has_named_voters && builder.rng.percent(70) {
                    (vec![0, 3, 4], vec![1, 2])
                } else {
                    builder.parts()
                };
                builder.partition(from_ms, until_ms, &one, &other);
            }
            Scenario::LostMachines => {
                // A plan cannot power off half of the machines, and the others cannot tell the difference.
                for (at_ms, node) in self.losses() {
                    builder.fault(at_ms, Fault::Pause { node });
                    until_ms = at_ms + AFTER_LOSSES_MS;
                }
            }
            Scenario::LateServer => {
                until_ms = from_ms + 20_000;
                builder.restart(from_ms, from_ms + 2_000, node);
                builder.partition(from_ms + 1_000, until_ms, &[0], &[1]);
            }
            Scenario::NewVersion => {
                // It is interrupted before the last node, and begins again.
                let nodes = (0..self.nodes - 1).chain(0..self.nodes);
                for (at_ms, node) in (from_ms..).step_by(6_000).zip(nodes) {
                    until_ms = at_ms + 2_000;
                    builder.redeploy(at_ms, until_ms, node);
                }
            }
            Scenario::LongPartition => {
                let pause = secs(if self.home_requires == Any { 30 } else { 0 });
                until_ms += (self.grace + pause + secs(10)).as_millis() as u64;
                let (one, other) = builder.parts();
                builder.partition(from_ms, until_ms, &one, &other);
                if builder.rng.percent(50) {
                    // Actors change hosts while the sides merge.
                    let leave_ms = until_ms + builder.rng.below(3_000);
                    until_ms = leave_ms + 2_000;
                    builder.redeploy(leave_ms, until_ms, node);
                }
            }
        }
        builder.storm_ms = until_ms + 1;
        let mut plan = FaultPlan::from(&builder.finish());
        if self.scenario == Scenario::LateServer {
            // No player reaches the late server until the partition ends.
            let ms = until_ms - from_ms;
            plan.steps
                .insert(0, (from_ms, Disruption::CutClients { node, ms }));
        }
        if let Some(sickness) = self.sickness {
            let disruption = sickness.disruption(&mut SeededRng::new(self.seed).fork(2));
            plan.steps
                .push((sick_node::FROM.as_millis() as u64, disruption));
        }
        plan
    }

    fn random_plan(self, duration: Duration) -> FaultPlan {
        let types = [
            &FAULTS[..],
            FaultType::GRAY_FAILURES,
            &FREQUENT_FAULTS.repeat(3),
        ]
        .concat();
        let types = types.into_iter().filter(|it| self.allows(*it));
        let exploration = self.simulation().explore().faults(types);
        let mut plan = exploration.duration(duration).plan(self.seed);
        // If most clocks were wrong, so would be the cluster's time.
        for (_, step) in &mut plan.steps {
            if let Disruption::Faults(faults) = step
                && let [Fault::SetClock { node, .. }] = &mut faults[..]
            {
                *node = self.seed as usize % self.nodes;
            }
        }
        plan
    }

    fn allows(self, fault: FaultType) -> bool {
        if self.scenario == Scenario::NewVoters {
            return fault == FaultType::BlueGreenDeploys;
        }
        let is_storm = self.scenario == Scenario::Storm;
        match fault {
            FaultType::RollingDeploys
            | FaultType::BlueGreenDeploys
            | FaultType::NewNames
            | FaultType::Scaling => true,
            FaultType::FullRestarts => self.has_disks,
            // After a deploy, a retired machine is the third voter of two nodes. One more is a majority.
            FaultType::LostDisks if self.is_planned && self.nodes < 3 => false,
            FaultType::LostDisks
            | FaultType::SlowDisks
            | FaultType::StallingDisks
            | FaultType::FullDisks => is_storm && self.has_disks,
            // The players change servers all the time anyway.
            FaultType::ClientDisconnects => false,
            // These stop a minority of the nodes, which can be most of the voters.
            FaultType::Crashes | FaultType::Leaves | FaultType::LostZones => {
                is_storm && (self.has_disks || !self.is_planned)
            }
            _ => is_storm,
        }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?}, {} nodes, {:?}, grace {:?}",
            self.scenario, self.nodes, self.home_requires, self.grace
        )?;
        if let Some(sickness) = self.sickness {
            write!(f, ", {:?}", sickness.fault)?;
        }
        let options = [
            (self.has_named_voters, "voters"),
            (!self.has_cluster_size, "no cluster_size"),
            (self.has_disks, "disks"),
            (self.has_zones, "zones"),
            (self.has_small_memory, "small memory"),
        ];
        options
            .iter()
            .filter(|(is_set, _)| *is_set)
            .try_for_each(|(_, name)| write!(f, ", {name}"))
    }
}

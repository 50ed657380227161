//! The types of fault that an exploration offers, and the generation of its plans.

use std::time::Duration;

use super::PlanBuilder;
use super::faults::{Deaths, FaultClass, add_fault};
use crate::shared::plan::{Disruption, FaultPlan};

/// When the first fault may occur. By then a cluster has formed.
pub(crate) const FIRST_FAULT_MS: u64 = 6_000;

/// A gray failure lasts for more than one of its longest periods.
const MIN_GRAY_FAILURE_MS: u64 = 6_000;

const MAX_CALL_FAULT_WINDOWS: u64 = 6;

const MAX_BACKEND_OUTAGES: u64 = 3;

/// Nodes hold messages for an unreachable peer for 40 s.
const LONG_OUTAGE_MS: u64 = 50_000;
const LONG_OUTAGE_STORM: Duration = Duration::from_secs(70);

/// A type of fault or operation, for [`Exploration::faults`](crate::Exploration::faults).
///
/// Crashes and graceful stops affect only a minority of the servers at once, or a single server if
/// there are fewer than three. Without disks, an isolated server is
/// spared, because only it has its writes. Each step of a deploy waits until all servers are ready,
/// and named `voters` keep their names. A fault of a client or a service affects one of them, for up
/// to 20 s.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum FaultType {
    /// A process crashes or its machine loses power, and it restarts later.
    Crashes,
    /// A server stops gracefully, and restarts later.
    Leaves,
    /// A process is paused for 1 to 60 s.
    Pauses,
    /// The servers are partitioned, in both directions or in one. Clients still reach all of them.
    Partitions,
    /// Traffic between servers is lost, duplicated, delayed, throttled or filtered.
    BadNetwork,
    /// A wall clock jumps ahead or back by up to ten minutes.
    Clocks,
    /// The clients' connections to a server stall or are reset.
    ClientDisconnects,
    /// Each server is stopped gracefully and started again, one at a time.
    RollingDeploys,
    /// A second set of servers starts. When it is ready, the first stops all at once.
    BlueGreenDeploys,
    /// Each server is replaced by one with a new name, address and disk, one at a time.
    NewNames,
    /// A server is added, and one is removed.
    Scaling,
    /// All machines of a [zone](crate::Simulation::zone) lose power for a time.
    LostZones,
    /// A machine loses power, and returns with an empty disk. It needs `data_dir`.
    LostDisks,
    /// Syncs take up to two seconds longer. It needs `data_dir`.
    SlowDisks,
    /// All servers stop gracefully, and then start again. It needs `data_dir`.
    FullRestarts,
    /// One volume or all have little or no free space. It needs `data_dir`, and is not a default,
    /// because a server must be written to survive refused writes.
    FullDisks,
    /// A machine's link is down for up to 3 s at a time, for half of the time. It is not a default.
    FlappingLinks,
    /// A disk blocks for up to 3 s at a time, for half of the time. It needs `data_dir`, and is not a
    /// default.
    StallingDisks,
    /// A process runs for a twentieth of the time, at least once a second. It is not a default.
    StarvedProcesses,
    /// A client loses up to 30 % of its traffic, has up to 20 % duplicated, and up to 800 ms of latency.
    BadClientNetworks,
    /// A client is paused, like an app in the background. Its connections stay open.
    ClientFreezes,
    /// A client vanishes without closing its connections, so only a timeout tells the server. Its
    /// function later runs again from its beginning.
    ClientCrashes,
    /// A service crashes, refuses connections, and then starts again from its beginning. Keep what
    /// must survive in [`with_state`](crate::with_state).
    ServiceCrashes,
    /// A service is paused or cut off, so that calls to it time out, and may take effect later.
    ServiceOutages,
    /// Half of the calls through an [`AnyNode`](headcount::AnyNode) let other tasks run, or wait for up
    /// to 20 ms, before or after they execute. That happens on Redis, and finds races between the tasks
    /// of one server. Atomic commands, a roster's reads and synchronous methods are not delayed.
    SlowCalls,
    /// One in twenty waits for another node times out within 20 ms. An atomic command then fails with
    /// `OutcomeUnknown` or `TryAgain`, and may still execute. Ordinary writes never fail.
    CallTimeouts,
    /// For up to 10 s, the calls through an [`AnyNode`](headcount::AnyNode) of one server or of all fail
    /// with `Error::Backend` within 2 s, as in an outage of Redis. A quarter of the ordinary commands take
    /// effect all the same. Streams continue, and synchronous methods do not fail. It is not a default, and
    /// does not change a seed's other faults.
    FailedCalls,
}

impl FaultType {
    /// The types in which a machine is sick but not dead. Add them to an exploration with
    /// [`with`](crate::Exploration::with).
    pub const GRAY_FAILURES: &[Self] = &[
        Self::FlappingLinks,
        Self::StallingDisks,
        Self::StarvedProcesses,
    ];

    /// The types that [`player_networks`](crate::Simulation::player_networks) adds to the defaults.
    pub const CLIENT_FAULTS: &[Self] = &[
        Self::BadClientNetworks,
        Self::ClientFreezes,
        Self::ClientCrashes,
    ];

    /// The types that a [service](crate::Simulation::service) adds to the defaults.
    pub const SERVICE_FAULTS: &[Self] = &[Self::ServiceCrashes, Self::ServiceOutages];

    /// The types that [`main`](crate::Simulation::main) adds to the defaults. They do not change a
    /// seed's other faults.
    pub const CALL_FAULTS: &[Self] = &[Self::SlowCalls, Self::CallTimeouts];

    /// The types that every exploration begins with, if it has the disks for them. Another list would
    /// change the plan of every seed.
    pub(crate) const DEFAULTS: &[Self] = &[
        Self::Crashes,
        Self::Leaves,
        Self::Pauses,
        Self::Partitions,
        Self::BadNetwork,
        Self::Clocks,
        Self::ClientDisconnects,
        Self::RollingDeploys,
        Self::BlueGreenDeploys,
        Self::NewNames,
        Self::Scaling,
        Self::LostZones,
        Self::LostDisks,
        Self::SlowDisks,
        Self::FullRestarts,
    ];

    pub(crate) fn needs_disks(self) -> bool {
        matches!(
            self,
            Self::LostDisks
                | Self::SlowDisks
                | Self::FullRestarts
                | Self::FullDisks
                | Self::StallingDisks
        )
    }
}

/// The numbers of machines.
#[derive(Clone, Copy)]
pub(crate) struct Machines {
    pub(crate) nodes: usize,
    pub(crate) clients: usize,
    pub(crate) services: usize,
}

/// Generates the plan of a seed. Like a [`FaultProfile`](super::FaultProfile), it uses a random
/// subset of the types.
pub(crate) fn fault_plan(
    seed: u64,
    machines: Machines,
    storm: Duration,
    latency_ms: (u32, u32),
    types: &[FaultType],
) -> FaultPlan {
    let mut builder = PlanBuilder::new("exploration", seed, machines.nodes, storm);
    builder.settings.latency_ms = latency_ms;
    finish_plan(builder, machines, types)
}

/// Generates a plan with one partition that outlasts the messages that nodes hold for each other.
/// It has none of the types that would shorten the partition or restart a server.
pub(crate) fn long_outage_plan(seed: u64, machines: Machines, types: &[FaultType]) -> FaultPlan {
    let mut builder = PlanBuilder::new("exploration", seed, machines.nodes, LONG_OUTAGE_STORM);
    let mut nodes = builder.rng.shuffled(machines.nodes);
    let others = nodes.split_off(1 + builder.rng.index(machines.nodes / 2));
    let from_ms = FIRST_FAULT_MS + builder.rng.below(8_000);
    builder.silence(from_ms, from_ms + LONG_OUTAGE_MS, &nodes, &others);
    builder.silence(from_ms, from_ms + LONG_OUTAGE_MS, &others, &nodes);
    let spare_servers = [
        FaultType::CLIENT_FAULTS,
        FaultType::SERVICE_FAULTS,
        FaultType::CALL_FAULTS,
        &[FaultType::FailedCalls],
    ];
    let mut types = types.to_vec();
    types.retain(|it| spare_servers.iter().any(|group| group.contains(it)));
    finish_plan(builder, machines, &types)
}

fn finish_plan(mut builder: PlanBuilder, machines: Machines, types: &[FaultType]) -> FaultPlan {
    let (call_faults, mut types): (Vec<_>, Vec<_>) =
        (types.iter().copied()).partition(|it| FaultType::CALL_FAULTS.contains(it));
    let mut windows = call_fault_windows(&builder, &call_faults);
    if types.contains(&FaultType::FailedCalls) {
        types.retain(|it| *it != FaultType::FailedCalls);
        windows.extend(backend_outages(&builder));
    }
    let rng = &mut builder.rng;
    let mut order = rng.shuffled(types.len());
    order.truncate(rng.between(2, 6) as usize);
    let mix: Vec<_> = order
        .iter()
        .map(|it| (types[*it], rng.spread(1, 4)))
        .collect();
    let gap_ms = rng.spread(2_000, 8_000);
    let first_ms = FIRST_FAULT_MS + rng.below(2_000);
    let mut others = Vec::new();
    for at_ms in builder.moments(first_ms, gap_ms / 2, gap_ms * 3 / 2) {
        if let Some(selected) = builder.rng.weighted(&mix) {
            others.extend(generate(&mut builder, machines, at_ms, selected));
        }
    }
    let mut plan = FaultPlan::from(&builder.finish());
    plan.steps.extend(
        others
            .into_iter()
            .filter(|(at_ms, _)| *at_ms < plan.storm_ms),
    );
    plan.steps.extend(windows);
    plan.steps.sort_by_key(|(at_ms, _)| *at_ms);
    plan
}

/// The times at which servers have faults at calls. They are drawn with a generator of their own, so
/// the other faults of a seed stay the same.
fn call_fault_windows(builder: &PlanBuilder, types: &[FaultType]) -> Vec<(u64, Disruption)> {
    let mut rng = builder.rng.fork(FaultType::SlowCalls as u64);
    if types.is_empty() || rng.percent(25) {
        return Vec::new();
    }
    let count = rng.between(2, MAX_CALL_FAULT_WINDOWS);
    let window = |_| {
        // A program makes many of its calls only once, at its start.
        let at_ms = if rng.percent(50) {
            0
        } else {
            rng.below(builder.storm_ms)
        };
        let node = rng.index(builder.nodes);
        let ms = rng.between(builder.storm_ms / 4, builder.storm_ms);
        let seed = rng.below(1 << 32);
        let disruption = if rng.one(types) == FaultType::SlowCalls {
            Disruption::SlowCalls { node, ms, seed }
        } else {
            Disruption::CallTimeouts { node, ms, seed }
        };
        (at_ms, disruption)
    };
    (0..count).map(window).collect()
}

/// The times at which calls fail, which have a generator of their own too.
fn backend_outages(builder: &PlanBuilder) -> Vec<(u64, Disruption)> {
    let mut rng = builder.rng.fork(FaultType::FailedCalls as u64);
    let mut steps = Vec::new();
    for _ in 0..rng.between(1, MAX_BACKEND_OUTAGES) {
        let at_ms = rng.between(FIRST_FAULT_MS, builder.storm_ms - 1);
        let ms = rng.between(1_000, 10_000).min(builder.storm_ms - at_ms);
        let (only, seed) = (rng.index(builder.nodes), rng.below(1 << 32));
        let nodes = if rng.percent(50) {
            only..only + 1
        } else {
            0..builder.nodes
        };
        steps.extend(nodes.map(|node| (at_ms, Disruption::FailedCalls { node, ms, seed })));
    }
    steps
}

/// Adds a fault to the builder, or returns its steps if a `Plan` cannot hold them.
fn generate(
    builder: &mut PlanBuilder,
    machines: Machines,
    at_ms: u64,
    selected: FaultType,
) -> Vec<(u64, Disruption)> {
    use FaultClass as Class;

    let rng = &mut builder.rng;
    let (node, ms) = (rng.index(builder.nodes), rng.spread(1_000, 20_000));
    let once = |disruption| vec![(at_ms, disruption)];
    let classes: &[Class] = match selected {
        FaultType::Crashes => &[Class::Restarts],
        FaultType::Leaves => &[Class::Leaves],
        FaultType::Pauses => &[Class::Pauses],
        FaultType::Partitions => &[Class::Partitions, Class::Partitions, Class::OneWay],
        FaultType::BadNetwork => &[
            Class::Loss,
            Class::Repetition,
            Class::Reordering,
            Class::Clogs,
            Class::Narrows,
        ],
        FaultType::Clocks => &[Class::Clocks],
        FaultType::ClientDisconnects if rng.percent(50) => {
            return once(Disruption::ResetClients { node });
        }
        FaultType::ClientDisconnects => return once(Disruption::CutClients { node, ms }),
        FaultType::RollingDeploys => return once(Disruption::RollingDeploy),
        FaultType::BlueGreenDeploys => return once(Disruption::BlueGreenDeploy),
        FaultType::NewNames => return once(Disruption::NewNames),
        FaultType::Scaling => {
            return vec![
                (at_ms, Disruption::ScaleOut),
                (at_ms + ms, Disruption::ScaleIn { node }),
            ];
        }
        FaultType::LostZones => return once(Disruption::LoseZone { node, ms }),
        FaultType::LostDisks => return once(Disruption::LoseDisk { node }),
        FaultType::SlowDisks => {
            let slow = |sync_ms| Disruption::SlowDisk { node, sync_ms };
            return vec![(at_ms, slow(rng.spread(50, 2_000))), (at_ms + ms, slow(0))];
        }
        FaultType::FullRestarts => return once(Disruption::FullRestart),
        FaultType::FullDisks => {
            let free_bytes = rng.spread(100, 200_000) as usize;
            let nodes = if rng.percent(50) {
                node..node + 1
            } else {
                0..builder.nodes
            };
            let fill = |node| Disruption::FillDisk {
                node,
                free_bytes,
                ms,
            };
            return nodes.map(|node| (at_ms, fill(node))).collect();
        }
        FaultType::FlappingLinks => {
            let outage_ms = rng.spread(300, 3_000);
            return once(Disruption::FlapLink {
                node,
                outage_ms,
                period_ms: 2 * outage_ms,
                ms: ms + MIN_GRAY_FAILURE_MS,
            });
        }
        FaultType::StallingDisks => {
            let outage_ms = rng.spread(300, 3_000);
            return once(Disruption::StallDisk {
                node,
                outage_ms,
                period_ms: 2 * outage_ms,
                ms: ms + MIN_GRAY_FAILURE_MS,
            });
        }
        FaultType::StarvedProcesses => {
            let period_ms = rng.spread(100, 1_000);
            return once(Disruption::Starve {
                node,
                outage_ms: period_ms - period_ms / 20,
                period_ms,
                ms: ms + MIN_GRAY_FAILURE_MS,
            });
        }
        FaultType::BadClientNetworks => {
            return once(Disruption::DegradeClient {
                client: rng.index(machines.clients),
                loss_percent: rng.between(0, 30) as u8,
                duplicate_percent: rng.between(0, 20) as u8,
                max_latency_ms: rng.spread(50, 800),
                ms,
            });
        }
        FaultType::ClientFreezes => {
            let client = rng.index(machines.clients);
            return once(Disruption::FreezeClient { client, ms });
        }
        FaultType::ClientCrashes => {
            let client = rng.index(machines.clients);
            return once(Disruption::CrashClient { client, ms });
        }
        FaultType::ServiceCrashes => {
            let service = rng.index(machines.services);
            return once(Disruption::CrashService { service, ms });
        }
        // These have windows of their own.
        FaultType::SlowCalls | FaultType::CallTimeouts | FaultType::FailedCalls => {
            return Vec::new();
        }
        FaultType::ServiceOutages => {
            let service = rng.index(machines.services);
            return once(if rng.percent(50) {
                Disruption::PauseService { service, ms }
            } else {
                Disruption::CutService { service, ms }
            });
        }
    };
    let class = rng.one(classes);
    add_fault(builder, &mut Deaths::among(builder.nodes), at_ms, class);
    Vec::new()
}

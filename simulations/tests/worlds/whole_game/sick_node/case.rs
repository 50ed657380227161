//! The cluster and the fault of a seed.
//!
//! Any 64 consecutive seeds have each of the 64 cases: every combination of fault, size, `cluster_size`
//! and whether the first node is sick. Any 192 also combine them with each length of a stall.

use std::fmt;
use std::time::Duration;

use headcount_simulations::generator::SeededRng;
use headcount_simulations::{Simulation, World};

use super::bounds::ms;

/// The one-way latency of [`Fault::Distant`].
pub(super) const DISTANCE: Duration = ms(80);

const SATURATED_BYTES_PER_SECOND: u64 = 400_000;

#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    seed: u64,
    pub(super) fault: Fault,
    pub(super) nodes: usize,
    has_cluster_size: bool,
    pub(super) sick: usize,
    /// Whether only every third round has calls, except when the fault begins and ends. That saves
    /// processor time in the seeds below 64.
    pub(super) is_light: bool,
    /// How long a starved process stalls between its slices of 50 ms.
    stall: Duration,
    /// Shifts the fault against the nodes' timers.
    pub(super) offset: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Paused,
    Starved,
    /// The others write more than its network card can receive.
    Saturated,
    /// It sends, but receives nothing.
    Deaf,
    /// It is cut off from one other node, which counts as healthy.
    BrokenLink,
    LargePackets,
    /// A control: the node is healthy, but far away.
    Distant,
    /// A control.
    None,
}

impl Fault {
    pub(super) const ALL: [Self; 8] = [
        Self::Paused,
        Self::Starved,
        Self::Saturated,
        Self::Deaf,
        Self::BrokenLink,
        Self::LargePackets,
        Self::Distant,
        Self::None,
    ];

    pub(super) fn is_control(self) -> bool {
        matches!(self, Self::Distant | Self::None)
    }

    /// Whether the node can exchange data with no other.
    pub(super) fn isolates(self) -> bool {
        matches!(self, Self::Paused | Self::Deaf | Self::LargePackets)
    }

    /// What each round writes during the fault, beside its calls.
    pub(super) fn load_bytes(self) -> usize {
        if self == Self::Saturated {
            SATURATED_BYTES_PER_SECOND as usize * 12 / 100
        } else {
            2_000
        }
    }
}

impl Case {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed);
        let digit = |unit: u64, base: u64| (seed / unit % base) as usize;
        let nodes = [3, 5][digit(8, 2)];
        Self {
            seed,
            fault: Fault::ALL[digit(1, 8)],
            nodes,
            has_cluster_size: digit(16, 2) == 1,
            // The first node usually leads.
            sick: [1 + rng.index(nodes - 1), 0][digit(32, 2)],
            is_light: seed < 64,
            stall: ms([950, 350, 1_400][digit(8, 3)]),
            offset: ms(rng.below(1_000)),
        }
    }

    pub(super) fn simulation(self) -> Simulation {
        let simulation = Simulation::new(self.seed)
            .nodes(self.nodes)
            .latency(ms(1)..ms(3))
            .fail_on_panics()
            .configure(|config| {
                if self.has_cluster_size {
                    config.set_cluster_size(self.nodes);
                }
                config.resp.listen = Some("127.0.0.1:6379".to_owned());
                config.resp.mode = headcount::config::RespMode::Local;
            });
        if self.fault == Fault::Saturated {
            simulation.bandwidth(&name(self.sick), SATURATED_BYTES_PER_SECOND)
        } else {
            simulation
        }
    }

    /// The healthy nodes in turn.
    pub(super) fn healthy(self, turn: usize) -> usize {
        (self.sick + 1 + turn % (self.nodes - 1)) % self.nodes
    }

    pub(super) fn healthy_nodes(self) -> impl Iterator<Item = usize> {
        (0..self.nodes - 1).map(move |turn| self.healthy(turn))
    }

    pub(super) fn start(self, world: &mut World) {
        if self.fault == Fault::BrokenLink {
            // Of the link's two ends, the one that has started last is excluded.
            self.healthy_nodes().for_each(|it| world.boot(&name(it)));
            world.run_for(ms(20));
        }
        world.start_all();
        world.settle();
    }

    pub(super) fn inject(self, world: &mut World) {
        let sick = name(self.sick);
        let others = self.healthy_nodes().map(name);
        match self.fault {
            Fault::Paused => world.pause(&sick),
            Fault::Starved => world.starve(&sick, self.stall, self.stall + ms(50)),
            Fault::Deaf => others.for_each(|other| world.cut(&other, &sick)),
            Fault::BrokenLink => world.partition(&[&sick], &[&name(self.healthy(0))]),
            Fault::LargePackets => others.for_each(|other| {
                world.drop_large_packets(&other, &sick);
                world.drop_large_packets(&sick, &other);
            }),
            Fault::Distant => others.for_each(|other| {
                world.slow_link(&other, &sick, DISTANCE..DISTANCE);
                world.slow_link(&sick, &other, DISTANCE..DISTANCE);
            }),
            Fault::Saturated | Fault::None => {}
        }
    }

    pub(super) fn heal(self, world: &mut World) {
        world.resume(&name(self.sick));
        world.starve(&name(self.sick), Duration::ZERO, Duration::ZERO);
        world.heal();
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{} of {}, {:?}", self.sick, self.nodes, self.fault)?;
        if self.fault == Fault::Starved {
            write!(f, " for {:?} at a time", self.stall)?;
        }
        Ok(())
    }
}

pub(super) fn name(node: usize) -> String {
    format!("n{node}")
}

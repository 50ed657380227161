//! Fault generation: each seed gets its own kinds, frequency and severity of faults.
//!
//! This is swarm testing (Groce and others, ISSTA 2012). Runs in which every fault happens all the
//! time resemble each other, because faults mask one another: a cluster that is always partitioned
//! never loads a snapshot. Each seed therefore enables a random subset of the fault classes, and a
//! swarm of seeds covers the combinations.

use super::{PlanBuilder, SeededRng};
use crate::shared::plan::Fault;

/// A class of generated faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultClass {
    /// Datagrams are lost and stream segments are delayed on all links, or a filter drops all of a
    /// host's datagrams or all of its streams.
    Loss,
    /// Datagrams are duplicated on all links.
    Repetition,
    /// Some links have a latency of 1 to 500 ms, which reorders datagrams.
    Reordering,
    /// Traffic on one link stalls for up to 5 s.
    Clogs,
    /// The cluster is partitioned: at random, into one node and the rest, or into halves.
    Partitions,
    /// One-way partitions: some nodes can receive but not send.
    OneWay,
    /// Processes crash or machines lose power, and then restart.
    Restarts,
    /// Nodes die permanently.
    Deaths,
    /// Processes leave gracefully and restart.
    Leaves,
    /// Processes are paused for 1 to 60 s.
    Pauses,
    /// Clocks jump ahead or back by up to ten minutes.
    Clocks,
    /// Bandwidth is so limited that outboxes fill.
    Narrows,
    /// Snapshot transfers are interrupted.
    BrokenSnapshots,
    /// A node starts during a partition.
    JoinsInParts,
    /// All nodes are restarted, one at a time.
    RollingRestarts,
}

impl FaultClass {
    /// All fault classes.
    pub const ALL: [Self; 15] = [
        Self::Loss,
        Self::Repetition,
        Self::Reordering,
        Self::Clogs,
        Self::Partitions,
        Self::OneWay,
        Self::Restarts,
        Self::Deaths,
        Self::Leaves,
        Self::Pauses,
        Self::Clocks,
        Self::Narrows,
        Self::BrokenSnapshots,
        Self::JoinsInParts,
        Self::RollingRestarts,
    ];
}

/// The mix and frequency of a plan's faults.
#[derive(Debug, Clone)]
pub struct FaultProfile {
    /// The mean interval between faults, in milliseconds.
    pub gap_ms: u64,
    /// The fault classes, with their weights.
    pub mix: Vec<(FaultClass, u64)>,
}

impl FaultProfile {
    /// Generates a random profile. A short fault phase gets more frequent faults, so that it still
    /// has some.
    pub fn random(rng: &mut SeededRng, storm_ms: u64) -> Self {
        let mut mix = Vec::new();
        for class in FaultClass::ALL {
            if rng.percent(45) {
                mix.push((class, rng.spread(1, 8)));
            }
        }
        let longest_gap_ms = (storm_ms / 8).clamp(4_000, 40_000);
        Self {
            gap_ms: rng.spread(3_000, longest_gap_ms),
            mix,
        }
    }

    /// Adds faults to a plan, from after the cluster has formed to the end of the fault phase.
    pub fn draw(&self, builder: &mut PlanBuilder) {
        let mut deaths = Deaths::among(builder.nodes);
        for at in builder.moments(5_000, self.gap_ms / 2, self.gap_ms * 3 / 2) {
            let Some(class) = builder.rng.weighted(&self.mix) else {
                return;
            };
            add_fault(builder, &mut deaths, at, class);
        }
    }
}

/// The nodes that have died permanently, which are always fewer than half.
pub(super) struct Deaths {
    remaining: usize,
    dead: Vec<bool>,
}

impl Deaths {
    pub(super) fn among(nodes: usize) -> Self {
        Self {
            remaining: nodes.saturating_sub(1) / 2,
            dead: vec![false; nodes],
        }
    }

    /// Picks a node that has not died permanently.
    fn pick_survivor(&self, rng: &mut SeededRng) -> usize {
        let alive: Vec<usize> = (0..self.dead.len())
            .filter(|node| !self.dead[*node])
            .collect();
        rng.one(&alive)
    }

    fn kill_one(&mut self, rng: &mut SeededRng) -> Option<usize> {
        self.remaining = self.remaining.checked_sub(1)?;
        let node = self.pick_survivor(rng);
        self.dead[node] = true;
        Some(node)
    }
}

pub(super) fn add_fault(
    builder: &mut PlanBuilder,
    deaths: &mut Deaths,
    at: u64,
    class: FaultClass,
) {
    match class {
        FaultClass::Loss if builder.rng.percent(30) => {
            let host = builder.rng.index(builder.nodes);
            let until = at + builder.rng.spread(1_000, 40_000);
            builder.block(at, until, host);
        }
        FaultClass::Loss => {
            let percent = builder.rng.between(1, 30) as u8;
            on_all_links(
                builder,
                at,
                |from, to| Fault::Lose { from, to, percent },
                |from, to| Fault::Lose {
                    from,
                    to,
                    percent: 0,
                },
            );
        }
        FaultClass::Repetition => {
            let percent = builder.rng.between(1, 30) as u8;
            on_all_links(
                builder,
                at,
                |from, to| Fault::Repeat { from, to, percent },
                |from, to| Fault::Repeat {
                    from,
                    to,
                    percent: 0,
                },
            );
        }
        FaultClass::Reordering => add_reordering(builder, at),
        FaultClass::Clogs => {
            if let Some((from, to)) = random_link(builder) {
                let ms = builder.rng.spread(50, 5_000) as u32;
                builder.fault(at, Fault::Clog { from, to, ms });
                let until = at + builder.rng.between(500, 10_000);
                builder.fault(until, Fault::Clog { from, to, ms: 0 });
            }
        }
        FaultClass::Partitions => {
            let (one, other) = random_split(builder);
            let until = at + builder.rng.spread(200, 90_000);
            builder.partition(at, until, &one, &other);
        }
        FaultClass::OneWay => {
            let (one, other) = random_split(builder);
            let until = at + builder.rng.spread(200, 60_000);
            builder.silence(at, until, &one, &other);
        }
        FaultClass::Restarts => {
            let node = deaths.pick_survivor(&mut builder.rng);
            let until = at + builder.rng.spread(50, 60_000);
            builder.restart(at, until, node);
        }
        FaultClass::Deaths => {
            if let Some(node) = deaths.kill_one(&mut builder.rng) {
                builder.fault(at, Fault::PowerOff { node });
            }
        }
        FaultClass::Leaves => {
            let node = deaths.pick_survivor(&mut builder.rng);
            let until = at + builder.rng.spread(200, 30_000);
            builder.redeploy(at, until, node);
        }
        FaultClass::Pauses => {
            let until = at + builder.rng.spread(1_000, 60_000);
            if builder.rng.percent(15) {
                // Simulates the suspension of a machine that hosts all nodes.
                (0..builder.nodes).for_each(|node| builder.pause(at, until, node));
            } else {
                let node = builder.rng.index(builder.nodes);
                builder.pause(at, until, node);
            }
        }
        FaultClass::Clocks => {
            let node = builder.rng.index(builder.nodes);
            let skew_ms = builder.rng.spread(100, 600_000) as i64;
            let ahead_ms = if builder.rng.percent(50) {
                skew_ms
            } else {
                -skew_ms
            };
            builder.fault(at, Fault::SetClock { node, ahead_ms });
        }
        FaultClass::Narrows => {
            if let Some((from, to)) = random_link(builder) {
                let bytes_per_second = builder.rng.spread(200, 20_000) as u32;
                builder.fault(
                    at,
                    Fault::Narrow {
                        from,
                        to,
                        bytes_per_second,
                    },
                );
                let until = at + builder.rng.between(1_000, 30_000);
                builder.fault(until, Fault::Widen { from, to });
            }
        }
        FaultClass::BrokenSnapshots => interrupt_snapshot(builder, deaths, at),
        FaultClass::JoinsInParts => {
            let node = deaths.pick_survivor(&mut builder.rng);
            let (one, other) = random_split(builder);
            let length = builder.rng.between(5_000, 40_000);
            builder.restart(at, at + length / 3, node);
            builder.partition(at + length / 6, at + length, &one, &other);
        }
        FaultClass::RollingRestarts => {
            // All nodes should restart within half of the fault phase.
            let longest_gap = (builder.storm_ms / 2 / builder.nodes as u64).clamp(1_000, 15_000);
            let gap = builder.rng.spread(500, longest_gap);
            for (index, node) in builder.rng.shuffled(builder.nodes).into_iter().enumerate() {
                if !deaths.dead[node] {
                    let from = at + index as u64 * gap;
                    builder.redeploy(from, from + gap * 2 / 3, node);
                }
            }
        }
    }
}

/// Starts a fault on every link, and ends it later.
fn on_all_links(
    builder: &mut PlanBuilder,
    at: u64,
    begin: impl Fn(usize, usize) -> Fault,
    end: impl Fn(usize, usize) -> Fault,
) {
    let until = at + builder.rng.between(2_000, 40_000);
    for from in 0..builder.nodes {
        for to in (0..builder.nodes).filter(|to| *to != from) {
            builder.fault(at, begin(from, to));
            builder.fault(until, end(from, to));
        }
    }
}

fn add_reordering(builder: &mut PlanBuilder, at: u64) {
    let until = at + builder.rng.between(2_000, 40_000);
    let (normal_min, normal_max) = builder.settings.latency_ms;
    for _ in 0..builder.rng.between(1, builder.nodes as u64) {
        if let Some((from, to)) = random_link(builder) {
            let max_ms = builder.rng.spread(20, 500) as u32;
            builder.fault(
                at,
                Fault::Delay {
                    from,
                    to,
                    min_ms: 1,
                    max_ms,
                },
            );
            builder.fault(
                until,
                Fault::Delay {
                    from,
                    to,
                    min_ms: normal_min,
                    max_ms: normal_max,
                },
            );
        }
    }
}

/// Restarts a node and interrupts its snapshot transfer, whichever peer it loads from.
fn interrupt_snapshot(builder: &mut PlanBuilder, deaths: &Deaths, at: u64) {
    let to = deaths.pick_survivor(&mut builder.rng);
    let start = at + builder.rng.between(500, 20_000);
    builder.restart(at, start, to);
    for from in (0..builder.nodes).filter(|from| *from != to) {
        builder.fault(start - 1, Fault::BreakSnapshot { from, to });
    }
}

/// Picks a directed link, if there are at least two nodes.
fn random_link(builder: &mut PlanBuilder) -> Option<(usize, usize)> {
    let order = builder.rng.shuffled(builder.nodes);
    Some((*order.first()?, *order.get(1)?))
}

/// Splits the nodes into two groups: at random, into one node and the rest, or into halves.
fn random_split(builder: &mut PlanBuilder) -> (Vec<usize>, Vec<usize>) {
    let mut order = builder.rng.shuffled(builder.nodes);
    match builder.rng.below(3) {
        0 => builder.parts(),
        1 => {
            let others = order.split_off(1);
            (order, others)
        }
        _ => {
            let others = order.split_off(builder.nodes / 2);
            (order, others)
        }
    }
}

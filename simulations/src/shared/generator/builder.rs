//! The plan builder.
//!
//! Steps can be added in any order, singly or in pairs such as a cut and its repair. Finishing
//! sorts them and drops those that would come after the fault phase, except for starts, which are
//! moved to its end. The plan's runner heals any faults that remain.

use std::time::Duration;

use super::SeededRng;
use crate::shared::bandwidth;
use crate::shared::plan::{
    ClientRequest, Event, Fault, HandleKind, HomeRequires, Plan, Settings, Step,
};

/// A plan under construction.
#[derive(Debug)]
pub struct PlanBuilder {
    /// The random number generator.
    pub rng: SeededRng,
    /// The number of nodes.
    pub nodes: usize,
    /// When the fault phase ends, and with it all requests and faults, in milliseconds.
    pub storm_ms: u64,
    /// The nodes' settings. The grace period is shorter than in production, so that it expires
    /// within most runs.
    pub settings: Settings,
    scenario: &'static str,
    seed: u64,
    steps: Vec<Step>,
}

/// The time allowed for quiescence in addition to the grace period: to detect a death, prune
/// history and agree on which origins to forget.
const QUIESCENCE_MS: u64 = 60_000;

impl PlanBuilder {
    /// Creates an empty builder.
    pub fn new(scenario: &'static str, seed: u64, nodes: usize, storm: Duration) -> Self {
        let settings = Settings {
            grace_ms: 20_000,
            ..Settings::default()
        };
        let storm_ms = storm.as_millis() as u64;
        Self {
            rng: SeededRng::new(seed),
            nodes,
            storm_ms,
            settings,
            scenario,
            seed,
            steps: Vec::new(),
        }
    }

    /// The bytes per second of the last machine, in the scenarios that limit it.
    pub(crate) fn bandwidth(&self) -> u64 {
        bandwidth::of_seed(self.seed, self.nodes)
    }

    /// Sets `home_requires = "any"` in a quarter of the plans.
    pub(crate) fn vary_home_requires(&mut self) {
        if !self.rng.percent(75) {
            self.settings.home_requires = HomeRequires::Any;
        }
    }

    /// Adds a fault, or the end of one.
    pub fn fault(&mut self, at_ms: u64, fault: Fault) {
        self.steps.push(Step {
            at_ms,
            event: Event::Fault(fault),
        });
    }

    /// Adds a client's request.
    pub fn ask(&mut self, at_ms: u64, client: u32, node: usize, ask: ClientRequest) {
        self.steps.push(Step {
            at_ms,
            event: Event::Ask { client, node, ask },
        });
    }

    /// Adds a command that a client sends to its node.
    pub fn command(
        &mut self,
        at_ms: u64,
        client: u32,
        node: usize,
        via: HandleKind,
        args: impl Into<String>,
    ) {
        self.ask(
            at_ms,
            client,
            node,
            ClientRequest::Command {
                via,
                words: args.into(),
            },
        );
    }

    /// Adds the same fault in both directions between two nodes.
    pub fn between(
        &mut self,
        at_ms: u64,
        a: usize,
        b: usize,
        fault: impl Fn(usize, usize) -> Fault,
    ) {
        self.fault(at_ms, fault(a, b));
        self.fault(at_ms, fault(b, a));
    }

    /// Cuts all traffic from the nodes in `from` to those in `to`, until `until_ms`.
    pub fn silence(&mut self, at_ms: u64, until_ms: u64, from: &[usize], to: &[usize]) {
        for &from in from {
            for &to in to.iter().filter(|to| **to != from) {
                self.fault(at_ms, Fault::Cut { from, to });
                self.fault(until_ms, Fault::Mend { from, to });
            }
        }
    }

    /// Partitions two groups of nodes from each other until `until_ms`.
    pub fn partition(&mut self, at_ms: u64, until_ms: u64, one: &[usize], other: &[usize]) {
        self.silence(at_ms, until_ms, one, other);
        self.silence(at_ms, until_ms, other, one);
    }

    /// Blocks either streams or datagrams between a host and all other nodes, in one direction or
    /// both, until `until_ms`.
    pub fn block(&mut self, at_ms: u64, until_ms: u64, host: usize) {
        let blocks_streams = self.rng.percent(60);
        let directions = self.rng.below(3);
        for other in (0..self.nodes).filter(|other| *other != host) {
            for (from, to, is_open) in [
                (host, other, directions == 1),
                (other, host, directions == 2),
            ] {
                if is_open {
                    continue;
                }
                let (begin, end) = if blocks_streams {
                    (
                        Fault::Narrow {
                            from,
                            to,
                            bytes_per_second: 0,
                        },
                        Fault::Widen { from, to },
                    )
                } else {
                    (
                        Fault::Lose {
                            from,
                            to,
                            percent: 100,
                        },
                        Fault::Lose {
                            from,
                            to,
                            percent: 0,
                        },
                    )
                };
                self.fault(at_ms, begin);
                self.fault(until_ms, end);
            }
        }
    }

    /// Crashes or powers off a node, and starts it again at `until_ms`.
    pub fn restart(&mut self, at_ms: u64, until_ms: u64, node: usize) {
        let fault = if self.rng.percent(50) {
            Fault::Crash { node }
        } else {
            Fault::PowerOff { node }
        };
        self.fault(at_ms, fault);
        self.fault(until_ms, Fault::Start { node });
    }

    /// Makes a node leave gracefully, and starts it again at `until_ms`.
    pub fn redeploy(&mut self, at_ms: u64, until_ms: u64, node: usize) {
        self.fault(at_ms, Fault::Leave { node });
        self.fault(until_ms, Fault::Start { node });
    }

    /// Pauses a process until `until_ms`.
    pub fn pause(&mut self, at_ms: u64, until_ms: u64, node: usize) {
        self.fault(at_ms, Fault::Pause { node });
        self.fault(until_ms, Fault::Resume { node });
    }

    /// Skews every clock by up to `max_ms`, from the start of the run.
    pub fn set_all_clocks(&mut self, max_ms: i64) {
        for node in 0..self.nodes {
            let ahead_ms = self.off_by(max_ms);
            self.fault(500, Fault::SetClock { node, ahead_ms });
        }
    }

    /// Returns a random clock skew of up to `max_ms`, ahead or behind.
    pub fn off_by(&mut self, max_ms: i64) -> i64 {
        self.rng.below(2 * max_ms as u64) as i64 - max_ms
    }

    /// Splits the nodes into two random groups, neither of which is empty.
    pub fn parts(&mut self) -> (Vec<usize>, Vec<usize>) {
        let order = self.rng.shuffled(self.nodes);
        let first = self.rng.between(1, self.nodes.max(2) as u64 - 1) as usize;
        let (one, other) = order.split_at(first.min(order.len()));
        (one.to_vec(), other.to_vec())
    }

    /// Returns random times from `from_ms` to the end of the fault phase, with gaps in the given
    /// range.
    pub fn moments(&mut self, from_ms: u64, min_gap_ms: u64, max_gap_ms: u64) -> Vec<u64> {
        let mut moments = Vec::new();
        let mut at = from_ms;
        while at < self.storm_ms {
            moments.push(at);
            at += self.rng.between(min_gap_ms, max_gap_ms).max(1);
        }
        moments
    }

    /// Builds the plan.
    pub fn finish(mut self) -> Plan {
        let last = self.storm_ms.saturating_sub(1);
        for step in &mut self.steps {
            // Keep late restarts, so that there are nodes left to check.
            if matches!(step.event, Event::Fault(Fault::Start { .. })) {
                step.at_ms = step.at_ms.min(last);
            }
        }
        self.steps.retain(|step| step.at_ms < self.storm_ms);
        // The sort is stable, so simultaneous steps keep the order in which they were added.
        self.steps.sort_by_key(|step| step.at_ms);
        Plan {
            scenario: self.scenario.to_owned(),
            seed: self.seed,
            nodes: self.nodes,
            calm_ms: QUIESCENCE_MS + self.settings.grace_ms,
            settings: self.settings,
            storm_ms: self.storm_ms,
            steps: self.steps,
        }
    }
}

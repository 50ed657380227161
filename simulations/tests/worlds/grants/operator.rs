//! Plays a plan, and judges during it whether the right nodes serve, and whether rooms are overfull.

use std::rc::Rc;
use std::time::Duration;

use headcount_simulations::generator::SeededRng;
use headcount_simulations::{Simulation, World};

use super::callers::{self, SEATS, TABLE};
use super::cluster::{Cluster, TICK};
use super::faults::SEAT_CHECK_TIME;
use super::history::{Machine, Resource, Violation};
use super::liveness::{AFTER_EXIT, DISK_HEAD_START, EVENTUALLY, Expectation, Probe};
use super::plan::{MAX_NODES, Plan};
use super::safety;

/// How long the voters of a serving cluster may take to follow its members.
pub(super) const VOTER_CHANGE_TIME: Duration = Duration::from_secs(2);

/// How long a node may take to start or to leave.
const LIFECYCLE_TIMEOUT: Duration = Duration::from_mins(1);

/// How many of each node's log lines follow a violation.
const REPORTED_LINES: usize = 6;

pub(super) struct Operator<'a> {
    pub(super) cluster: Cluster<'a>,
    violations: Vec<Violation>,
}

/// The cluster has not recovered, so the plan cannot continue.
pub(super) struct Stuck;

/// Returns the violations. If there are any, it prints the operator's actions.
pub(super) fn play(seed: u64, plan: &Plan) -> Vec<Violation> {
    let simulation = Simulation::new(seed)
        .nodes(plan.nodes + MAX_NODES * plan.episodes.len())
        .tick(TICK)
        .latency(Duration::from_millis(1)..TICK)
        .configure(|config| config.data_dir = plan.has_disks.then(|| "data".into()))
        .node(callers::server);
    simulation.fail_on_panics().run(|world| {
        let mut operator = Operator {
            cluster: Cluster::new(world, plan, SeededRng::new(seed).fork(1)),
            violations: Vec::new(),
        };
        // What callers saw until then is still judged.
        let (Ok(()) | Err(Stuck)) = operator.play_all();
        let Operator {
            cluster,
            mut violations,
        } = operator;
        violations.extend(safety::check(&cluster.history.borrow(), &cluster.faults));
        if !violations.is_empty() {
            println!("  {}", cluster.log.join("\n  "));
        }
        violations
    })
}

impl Operator<'_> {
    /// Checks each side after `time`. Returns the nodes of those that serve.
    pub(super) fn expect(
        &mut self,
        time: Duration,
        sides: &[(&[Machine], Expectation)],
    ) -> Vec<Machine> {
        let head_start = DISK_HEAD_START * u32::from(self.cluster.plan.has_disks);
        self.cluster.run_for(time.saturating_sub(head_start));
        let period = self.cluster.probe(head_start);
        let mut others = self.cluster.started();
        others.retain(|it| sides.iter().all(|(side, _)| !side.contains(it)));
        let history = Rc::clone(&self.cluster.history);
        let history = &*history.borrow();
        let probe = Probe { history, period };
        let mut serving = Vec::new();
        for (side, expectation) in sides.iter().filter(|it| !it.0.is_empty()) {
            let continues = match expectation {
                Expectation::Continues => true,
                Expectation::Fails => false,
                Expectation::Either => probe.has_success(side),
            };
            if !continues {
                if let Some(call) = probe.unrefused_call(side) {
                    let rule = "a side without a majority does not fail at once";
                    self.report(rule, format!("{call:?}"));
                }
            } else if let Some(failure) = probe.failure(side, &others) {
                let rule = if time == AFTER_EXIT {
                    "calls do not resume within a second"
                } else {
                    "calls do not resume within five seconds"
                };
                self.report(rule, failure);
            }
            if continues && probe.has_success(side) {
                serving.extend(*side);
            }
        }
        serving
    }

    /// Waits until all members serve and vote as they should, and no room is overfull.
    pub(super) fn await_health(&mut self) -> Result<(), Stuck> {
        let members = self.cluster.members.clone();
        self.await_ready(&members)?;
        if !self.await_service(&members, "calls do not resume after the repair") {
            return Err(Stuck);
        }
        self.cluster.run_for(VOTER_CHANGE_TIME);
        let deadline = self.cluster.world.now() + SEAT_CHECK_TIME;
        while let Some(excess) = self.excess_players() {
            if self.cluster.world.now() >= deadline {
                self.report("a room stays overfull", excess);
                break;
            }
            self.cluster.run_for(Duration::from_millis(500));
        }
        self.cluster.mark_healthy();
        Ok(())
    }

    /// Describes the room if too many players believe that they sit there, or a node lists too many.
    fn excess_players(&mut self) -> Option<String> {
        let history = self.cluster.history.borrow();
        let table = Resource::Room(TABLE.to_owned());
        let holds = history.holds.iter();
        let seated: Vec<_> = holds
            .filter(|it| it.resource == table && it.until == Duration::MAX)
            .collect();
        if seated.len() > SEATS {
            return Some(format!("{seated:?}"));
        }
        drop(history);
        let world = &mut *self.cluster.world;
        self.cluster.members.iter().find_map(|machine| {
            let roster = world.node(machine).roster::<()>(TABLE);
            let count = world
                .on(machine, async move |_| roster.count().await)
                .unwrap();
            (count > SEATS).then(|| format!("{machine} lists {count} players"))
        })
    }

    pub(super) fn await_service(&mut self, side: &[Machine], rule: &'static str) -> bool {
        self.await_probe(rule, |probe| probe.failure(side, &[]))
    }

    /// Probes until there is no `failure`. Returns `false`, and reports the last one, at the timeout.
    pub(super) fn await_probe(
        &mut self,
        rule: &'static str,
        failure: impl Fn(&Probe<'_>) -> Option<String>,
    ) -> bool {
        let deadline = self.cluster.world.now() + EVENTUALLY;
        loop {
            let period = self.cluster.probe(Duration::ZERO);
            let history = self.cluster.history.borrow();
            let failure = failure(&Probe {
                history: &history,
                period,
            });
            drop(history);
            let Some(failure) = failure else { return true };
            if self.cluster.world.now() >= deadline {
                self.report(rule, failure);
                return false;
            }
        }
    }

    pub(super) fn await_ready(&mut self, machines: &[Machine]) -> Result<(), Stuck> {
        self.await_each(machines, "a node does not become ready", World::is_ready)
    }

    pub(super) fn await_stopped(&mut self, machines: &[Machine]) -> Result<(), Stuck> {
        self.await_each(machines, "a node does not stop", World::is_stopped)
    }

    fn await_each(
        &mut self,
        machines: &[Machine],
        rule: &'static str,
        condition: fn(&World, &str) -> bool,
    ) -> Result<(), Stuck> {
        let holds = |world: &World| machines.iter().all(|it| condition(world, it));
        if self.cluster.wait(LIFECYCLE_TIMEOUT, holds) {
            return Ok(());
        }
        let world = &*self.cluster.world;
        let late: Vec<_> = machines.iter().filter(|it| !condition(world, it)).collect();
        let last_line = world.log(late[0]).pop().unwrap_or_default();
        self.report(rule, format!("{late:?}: {last_line}"));
        Err(Stuck)
    }

    pub(super) fn report(&mut self, rule: &'static str, detail: String) {
        let now = self.cluster.world.now();
        self.cluster.log.push(format!("{now:?} VIOLATION: {rule}"));
        let world = &*self.cluster.world;
        for machine in world.running() {
            let lines = world.log(machine);
            let latest = &lines[lines.len().saturating_sub(REPORTED_LINES)..];
            let line = format!("    {machine}: {}", latest.join(" | "));
            self.cluster.log.push(line);
        }
        self.violations.push(Violation::new(rule, detail));
    }
}

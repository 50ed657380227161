//! Plays a plan: injects the faults of each episode, checks who continues, and repairs the cluster.
//!
//! The operator runs `FORGET` only for machines that will never return, and only after the time in which
//! the cluster must have continued by itself.

use std::time::Duration;

use headcount_simulations::generator::SeededRng;
use headcount_simulations::{Simulation, World};

use super::callers::{self, SEATS, TABLE};
use super::cluster::{Cluster, Stop, TICK, without};
use super::faults::SEAT_CHECK_TIME;
use super::history::{Machine, Resource, Violation};
use super::liveness::{AFTER_EXIT, AFTER_SILENCE, EVENTUALLY, Electorate, Expectation, Probe};
use super::plan::{Cut, Episode, MAX_NODES, Plan};
use super::safety;

/// Long enough for a node to be marked Down, and for its leases to end.
const SHORT_OUTAGE: Duration = Duration::from_secs(8);

/// Long enough for a voter to be removed.
const LONG_OUTAGE: Duration = Duration::from_secs(70);

/// How long the voters of a serving cluster may take to follow its members.
const VOTER_CHANGE_TIME: Duration = Duration::from_secs(2);

/// How long a node may take to start or to leave.
const LIFECYCLE_TIMEOUT: Duration = Duration::from_mins(1);

/// How many of each node's log lines follow a violation.
const REPORTED_LINES: usize = 6;

struct Operator<'a> {
    cluster: Cluster<'a>,
    violations: Vec<Violation>,
}

/// The cluster has not recovered, so the plan cannot continue.
struct Stuck;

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
    fn play_all(&mut self) -> Result<(), Stuck> {
        let plan = self.cluster.plan;
        self.cluster.add(plan.nodes);
        self.await_health()?;
        for episode in &plan.episodes {
            self.prepare(*episode)?;
            self.run_between(0, 1_000);
            self.cluster.note(format!("{episode:?} begins"));
            match *episode {
                Episode::Kill => self.lose_nodes(Stop::Kill),
                Episode::KillWhileScaling => self.kill_while_scaling()?,
                Episode::PowerLoss => self.lose_nodes(Stop::PowerLoss),
                Episode::Pause => self.pause(),
                Episode::Partition(cut) => {
                    let side = self.choose_some();
                    self.partition(&side, cut);
                }
                Episode::Halves => {
                    let half = self.choose(self.cluster.members.len() / 2);
                    let cut = self.cluster.rng.one(&[Cut::Drop, Cut::Reject]);
                    self.partition(&half, cut);
                }
                Episode::PartialPartition => self.partition_partially(),
                Episode::RollingRestart => self.restart_in_turn()?,
                Episode::Deploy => self.deploy()?,
                Episode::Scale => self.scale()?,
                Episode::Storm => self.storm(),
            }
            self.await_health()?;
        }
        Ok(())
    }

    /// Adds the nodes that an episode needs.
    fn prepare(&mut self, episode: Episode) -> Result<(), Stuck> {
        let size = self.cluster.members.len();
        let needed = match episode {
            Episode::Halves if size == MAX_NODES => {
                let leaver = self.choose(1);
                self.retire(&leaver)?;
                return self.await_health();
            }
            Episode::Halves => size.next_multiple_of(2),
            Episode::PartialPartition => 3,
            Episode::Pause | Episode::Partition(_) | Episode::Storm => 2,
            Episode::Kill
            | Episode::KillWhileScaling
            | Episode::PowerLoss
            | Episode::RollingRestart
            | Episode::Deploy
            | Episode::Scale => 1,
        };
        if size < needed {
            self.cluster.add(needed - size);
            self.await_health()?;
        }
        Ok(())
    }

    fn lose_nodes(&mut self, stop: Stop) {
        let victims = if self.cluster.rng.percent(15) {
            self.cluster.members.clone()
        } else {
            self.choose_some()
        };
        let survivors = without(&self.cluster.members, &victims);
        let returns = survivors.is_empty() || self.cluster.rng.percent(50);
        self.stop_and_repair(&victims, stop, returns);
    }

    fn stop_and_repair(&mut self, victims: &[Machine], stop: Stop, returns: bool) {
        let survivors = without(&self.cluster.members, victims);
        let electorate = self.electorate();
        let is_silent = self.is_silent(stop);
        // The middle one hits the election, the change of voters or the generation that the last caused.
        let gaps = [(0, 0), (10, 500), (2_000, 2_500)];
        let (min, max) = self
            .cluster
            .rng
            .one(if is_silent { &gaps[..1] } else { &gaps });
        for (index, victim) in victims.iter().enumerate() {
            if index > 0 {
                self.run_between(min, max);
            }
            self.cluster.stop(victim, stop, returns);
        }
        let (expectation, time) = if is_silent {
            (electorate.after_silence(&survivors), AFTER_SILENCE)
        } else if !self.cluster.plan.has_disks || Duration::from_millis(min) >= VOTER_CHANGE_TIME {
            (Expectation::Continues, AFTER_EXIT)
        } else {
            match electorate.after_exits_with_disks(&survivors) {
                Expectation::Fails if max > 0 => (Expectation::Either, AFTER_EXIT),
                expectation => (expectation, AFTER_EXIT),
            }
        };
        self.expect(time, &[(&survivors, expectation)]);
        if returns {
            self.cluster.start(victims);
        } else {
            self.cluster.remove(victims);
            // Otherwise the cluster needs no operator.
            if is_silent || self.cluster.plan.has_disks {
                self.cluster.forget(victims);
                self.expect(AFTER_SILENCE, &[(&survivors, Expectation::Continues)]);
            }
        }
    }

    fn kill_while_scaling(&mut self) -> Result<(), Stuck> {
        let old = self.cluster.members.clone();
        let mut staying = self.choose(old.len());
        let mut leavers = Vec::new();
        if old.len() == MAX_NODES || old.len() > 2 && self.cluster.rng.percent(40) {
            leavers = staying.split_off(2 + self.cluster.rng.index(old.len() - 2));
            for leaver in &leavers {
                self.cluster.leave(leaver);
            }
            self.run_between(0, 200);
        } else {
            let count = 1 + self.cluster.rng.index(MAX_NODES - old.len());
            let added = self.cluster.add(count);
            self.await_ready(&added[..1])?;
            self.run_between(0, 200);
        }
        let count = 1 + self.cluster.rng.index(1.max(staying.len() - 1));
        let victims = &staying[..count];
        for victim in victims {
            self.cluster.stop(victim, Stop::Kill, true);
        }
        let survivors = &staying[count..];
        if !self.is_silent(Stop::Kill) && !self.cluster.plan.has_disks {
            self.expect(AFTER_EXIT, &[(survivors, Expectation::Continues)]);
        }
        self.await_stopped(&leavers)?;
        self.cluster.remove(&leavers);
        self.cluster.start(victims);
        Ok(())
    }

    fn pause(&mut self) {
        let victims = self.choose_some();
        let others = without(&self.cluster.members, &victims);
        let expectation = self.electorate().after_silence(&others);
        let end = self.outage_end();
        self.cluster.pause(&victims);
        self.expect(AFTER_SILENCE, &[(&others, expectation)]);
        self.run_until(end);
        self.cluster.heal();
    }

    fn partition(&mut self, one: &[Machine], cut: Cut) {
        let other = without(&self.cluster.members, one);
        let electorate = self.electorate();
        let sides = [one, &other].map(|side| (side, electorate.after_silence(side)));
        let (began, end) = (self.cluster.world.now(), self.outage_end());
        self.cluster.cut(one, &other, cut);
        if cut == Cut::OneWay {
            let continuing = sides.iter().filter(|it| it.1 == Expectation::Continues);
            for (side, _) in continuing {
                self.await_service(side, "calls do not resume in a one-way partition");
            }
            self.run_until(end);
            return self.cluster.heal();
        }
        let serving = self.expect(AFTER_SILENCE, &sides);
        if serving.is_empty() {
            self.report("neither side continues", format!("{one:?} | {other:?}"));
        }
        let waiting = without(&self.cluster.members, &serving);
        if !waiting.is_empty() && self.cluster.rng.percent(30) {
            // It must found nothing, and its side must not take its restart as a reason to continue.
            let victim = self.cluster.rng.one(&waiting);
            self.cluster.stop(victim, Stop::Kill, true);
            self.run_between(0, 1_000);
            self.cluster.start(&[victim]);
            self.cluster.run_for(SHORT_OUTAGE);
        }
        self.run_until(end);
        if end >= began + LONG_OUTAGE && serving.len() > 1 {
            self.lose_another(&serving);
        }
        self.cluster.heal();
    }

    /// The absent nodes no longer vote, so the serving side can lose one of its own.
    fn lose_another(&mut self, side: &[Machine]) {
        let leader = side.iter().find(|it| {
            let leader = self.cluster.world.node(it).leader();
            leader.is_some_and(|leader| leader.as_str() == **it)
        });
        let electorate = Electorate::new(&self.cluster.placement(side), leader.copied());
        let victim = self.cluster.rng.one(side);
        let rest = without(side, &[victim]);
        self.cluster.stop(victim, Stop::PowerLoss, true);
        self.expect(AFTER_SILENCE, &[(&rest, electorate.after_silence(&rest))]);
        self.cluster.start(&[victim]);
    }

    fn partition_partially(&mut self) {
        let nodes = self.choose(self.cluster.members.len());
        let apart = &nodes[..2 + self.cluster.rng.index(nodes.len() - 2)];
        let (one, other) = apart.split_at(1 + self.cluster.rng.index(apart.len() - 1));
        let cut = self.cluster.rng.one(&[Cut::Drop, Cut::Reject, Cut::OneWay]);
        let end = self.outage_end();
        self.cluster.cut(one, other, cut);
        self.cluster.run_for(AFTER_SILENCE);
        self.await_probe("no node serves in a partial partition", |probe| {
            (!probe.has_success(&nodes)).then(|| format!("{one:?} | {other:?}"))
        });
        self.run_until(end);
        self.cluster.heal();
    }

    fn restart_in_turn(&mut self) -> Result<(), Stuck> {
        let is_graceful = self.cluster.members.len() > 1 && self.cluster.rng.percent(50);
        for machine in self.choose(self.cluster.members.len()) {
            let others = without(&self.cluster.members, &[machine]);
            if is_graceful {
                self.cluster.leave(machine);
                self.await_stopped(&[machine])?;
            } else {
                self.cluster.stop(machine, Stop::Kill, true);
            }
            if (is_graceful || !self.is_silent(Stop::Kill)) && self.cluster.rng.percent(30) {
                self.expect(AFTER_EXIT, &[(&others, Expectation::Continues)]);
            }
            self.cluster.start(&[machine]);
            self.await_ready(&[machine])?;
            self.run_between(0, 1_500);
        }
        Ok(())
    }

    fn deploy(&mut self) -> Result<(), Stuck> {
        let old = self.cluster.members.clone();
        let new = self.cluster.add(old.len());
        if self.cluster.rng.percent(50) {
            self.await_ready(&new)?;
            return self.retire(&old);
        }
        self.await_health()?;
        self.stop_and_repair(&old, Stop::Kill, false);
        Ok(())
    }

    fn scale(&mut self) -> Result<(), Stuck> {
        let (size, wanted) = (
            self.cluster.members.len(),
            1 + self.cluster.rng.index(MAX_NODES),
        );
        if wanted > size {
            self.cluster.add(wanted - size);
            return Ok(());
        }
        let leavers = self.choose(size - wanted);
        self.retire(&leavers)
    }

    /// Makes nodes leave together, and for good.
    fn retire(&mut self, leavers: &[Machine]) -> Result<(), Stuck> {
        for leaver in leavers {
            self.cluster.leave(leaver);
        }
        self.await_stopped(leavers)?;
        self.cluster.remove(leavers);
        let staying = self.cluster.members.clone();
        self.expect(AFTER_EXIT, &[(&staying, Expectation::Continues)]);
        Ok(())
    }

    fn storm(&mut self) {
        for _ in 0..self.cluster.rng.between(3, 9) {
            let (members, started) = (self.cluster.members.clone(), self.cluster.started());
            let some = self.choose_some();
            let running = without(&some, &without(&members, &started));
            match self.cluster.rng.below(10) {
                0..3 => {
                    let stop = self
                        .cluster
                        .rng
                        .one(&[Stop::Kill, Stop::Kill, Stop::PowerLoss]);
                    let count = self.cluster.rng.one(&[1, 1, MAX_NODES]);
                    for victim in running.into_iter().take(count) {
                        self.cluster.stop(victim, stop, true);
                    }
                }
                3..6 => {
                    let mut others = without(&members, &some);
                    if self.cluster.rng.percent(25) {
                        others.truncate(1);
                    }
                    let cuts = [Cut::Drop, Cut::Drop, Cut::Reject, Cut::OneWay];
                    let cut = self.cluster.rng.one(&cuts);
                    self.cluster.cut(&some, &others, cut);
                }
                6 => self.cluster.pause(&without(&running, &self.cluster.paused)),
                7 => self.cluster.heal(),
                _ => self.cluster.start(&without(&members, &started)),
            }
            // The second hits the reaction to a silent fault.
            let gaps = [(0, 500), (2_800, 3_800), (0, 6_000)];
            let (min, max) = self.cluster.rng.one(&gaps);
            self.run_between(min, max);
        }
        self.cluster.heal();
        let stopped = without(&self.cluster.members, &self.cluster.started());
        self.cluster.start(&stopped);
    }

    /// Checks each side after `time`. Returns the nodes of those that serve.
    fn expect(&mut self, time: Duration, sides: &[(&[Machine], Expectation)]) -> Vec<Machine> {
        self.cluster.run_for(time);
        let period = self.cluster.probe();
        let history = std::rc::Rc::clone(&self.cluster.history);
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
            } else if let Some(failure) = probe.failure(side) {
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
    fn await_health(&mut self) -> Result<(), Stuck> {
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
        let seated =
            Vec::from_iter(holds.filter(|it| it.resource == table && it.until == Duration::MAX));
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

    fn await_service(&mut self, side: &[Machine], rule: &'static str) -> bool {
        self.await_probe(rule, |probe| probe.failure(side))
    }

    /// Probes until there is no `failure`. Returns `false`, and reports the last one, at the timeout.
    fn await_probe(
        &mut self,
        rule: &'static str,
        failure: impl Fn(&Probe<'_>) -> Option<String>,
    ) -> bool {
        let deadline = self.cluster.world.now() + EVENTUALLY;
        loop {
            let period = self.cluster.probe();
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

    fn await_ready(&mut self, machines: &[Machine]) -> Result<(), Stuck> {
        self.await_each(machines, "a node does not become ready", World::is_ready)
    }

    fn await_stopped(&mut self, machines: &[Machine]) -> Result<(), Stuck> {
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
        let late = Vec::from_iter(machines.iter().filter(|it| !condition(world, it)));
        let last_line = world.log(late[0]).pop().unwrap_or_default();
        self.report(rule, format!("{late:?}: {last_line}"));
        Err(Stuck)
    }

    fn report(&mut self, rule: &'static str, detail: String) {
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

    fn electorate(&self) -> Electorate {
        let placement = self.cluster.placement(&self.cluster.members);
        Electorate::new(&placement, self.cluster.leader())
    }

    /// Whether peers get no evidence that the process has exited.
    fn is_silent(&self, stop: Stop) -> bool {
        stop == Stop::PowerLoss || self.cluster.plan.has_proxies
    }

    /// At least one member, and not all of several. They are often those of one zone or host.
    fn choose_some(&mut self) -> Vec<Machine> {
        let members = self.cluster.members.clone();
        let example = self.cluster.rng.one(&members);
        let location = self.cluster.location(example);
        let mut neighbours = members.clone();
        neighbours.retain(|it| self.cluster.location(it) == location);
        if neighbours.len() < members.len() && self.cluster.rng.percent(60) {
            return neighbours;
        }
        let count = 1 + self.cluster.rng.index(1.max(members.len() - 1));
        self.choose(count)
    }

    /// So many members in a random order, which often begins with the leader.
    fn choose(&mut self, count: usize) -> Vec<Machine> {
        let order = self.cluster.rng.shuffled(self.cluster.members.len());
        let mut chosen = Vec::from_iter(order.into_iter().map(|it| self.cluster.members[it]));
        if self.cluster.rng.percent(40) {
            let leader = self.cluster.leader();
            chosen.sort_by_key(|it| Some(*it) != leader);
        }
        chosen.truncate(count);
        chosen
    }

    fn outage_end(&mut self) -> Duration {
        let is_long = self.cluster.rng.percent(20);
        self.cluster.world.now() + if is_long { LONG_OUTAGE } else { SHORT_OUTAGE }
    }

    fn run_until(&mut self, end: Duration) {
        let now = self.cluster.world.now();
        self.cluster.run_for(end.saturating_sub(now));
    }

    fn run_between(&mut self, min_ms: u64, max_ms: u64) {
        let span = Duration::from_millis(self.cluster.rng.between(min_ms, max_ms));
        self.cluster.run_for(span);
    }
}

//! The episodes of a plan: each injects its faults, says who must continue, and repairs the cluster.
//!
//! The operator runs `FORGET` only for machines that will never return, and only after the time in which
//! the cluster must have continued by itself.

use std::time::Duration;

use super::cluster::{Stop, without};
use super::history::Machine;
use super::liveness::{AFTER_EXIT, AFTER_SILENCE, Electorate, Expectation};
use super::operator::{Operator, Stuck, VOTER_CHANGE_TIME};
use super::plan::{Cut, Episode, MAX_NODES};

/// Long enough for a node to be marked Down, and for its leases to end.
const SHORT_OUTAGE: Duration = Duration::from_secs(8);

/// Long enough for a voter to be removed.
const LONG_OUTAGE: Duration = Duration::from_secs(70);

impl Operator<'_> {
    pub(super) fn play_all(&mut self) -> Result<(), Stuck> {
        let plan = self.cluster.plan;
        self.cluster.add(plan.nodes);
        self.await_health()?;
        for episode in &plan.episodes {
            self.prepare(*episode)?;
            self.run_between(0, 1_000);
            self.cluster.note(&format!("{episode:?} begins"));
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
        let has_bridge = self.electorate().has_voter_in(&nodes[apart.len()..]);
        self.cluster.cut(one, other, cut);
        self.cluster.run_for(AFTER_SILENCE);
        self.await_probe("no node serves in a partial partition", |probe| {
            (!probe.has_success(&nodes)).then(|| format!("{one:?} | {other:?}"))
        });
        if has_bridge {
            let rule = "a voter that reaches all nodes does not serve them";
            self.await_probe(rule, |probe| probe.failure_of_leader(&nodes));
        }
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
        let mut chosen: Vec<_> = order
            .into_iter()
            .map(|it| self.cluster.members[it])
            .collect();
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

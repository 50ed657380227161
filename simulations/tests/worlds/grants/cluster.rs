//! The machines of a cluster. Each method injects a fault or repairs one, and records that for the
//! checker. While time passes, the servers make calls.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use headcount_simulations::generator::SeededRng;
use headcount_simulations::{World, with_state};

use super::callers::{Beat, Shared};
use super::faults::{Change, Faults};
use super::history::{History, Machine, Operation};
use super::liveness::{PROBE_TIME, Placement, quorum};
use super::plan::{Cut, Layout, Plan};

pub(super) const TICK: Duration = Duration::from_millis(10);

/// The seed of every node. It resolves to all members, whether they run or not.
const SEED_NAME: &str = "headcount.game";

/// The time between two calls of a server. It is longer once the last fault is `QUIET_AFTER` ago.
const BEAT_INTERVAL: Duration = Duration::from_millis(100);
const QUIET_BEAT_INTERVAL: Duration = Duration::from_secs(1);
const QUIET_AFTER: Duration = Duration::from_secs(8);

/// How often the cluster is examined for results that all nodes have.
const REPLICATION_INTERVAL: Duration = Duration::from_secs(1);

static NAMES: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..64).map(|it| format!("n{it}")).collect());

pub(super) struct Cluster<'a> {
    pub(super) world: &'a mut World,
    pub(super) plan: &'a Plan,
    pub(super) rng: SeededRng,
    pub(super) history: Rc<RefCell<History>>,
    pub(super) faults: Faults,
    /// The operator's actions, for the report of a failure.
    pub(super) log: Vec<String>,
    /// The machines that belong to the cluster, whether they run or not.
    pub(super) members: Vec<Machine>,
    /// How many machines have ever been members.
    created: usize,
    /// The nodes that have run without a pause since the cluster was last healthy. Those of one group
    /// have been on the same side of each partition.
    groups: Vec<Vec<Machine>>,
    /// The members that have lost their state since the cluster was last healthy.
    emptied: Vec<Machine>,
    pub(super) paused: Vec<Machine>,
    is_cut: bool,
    last_action: Duration,
    next_beat: Duration,
    next_replication: Duration,
}

/// How a process ends without a graceful leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    Kill,
    PowerLoss,
}

pub(super) fn machine_named(name: &str) -> Machine {
    NAMES.iter().find(|it| *it == name).unwrap()
}

pub(super) fn without(all: &[Machine], excluded: &[Machine]) -> Vec<Machine> {
    let others = all.iter().filter(|it| !excluded.contains(it));
    others.copied().collect()
}

impl<'a> Cluster<'a> {
    pub(super) fn new(world: &'a mut World, plan: &'a Plan, rng: SeededRng) -> Self {
        Self {
            world,
            plan,
            rng,
            history: with_state(|it: &mut Shared| Rc::clone(&it.history)),
            faults: Faults::default(),
            log: Vec::new(),
            members: Vec::new(),
            created: 0,
            groups: Vec::new(),
            emptied: Vec::new(),
            paused: Vec::new(),
            is_cut: false,
            last_action: Duration::ZERO,
            next_beat: Duration::ZERO,
            next_replication: Duration::ZERO,
        }
    }

    /// The members that have a process, which may be paused.
    pub(super) fn started(&self) -> Vec<Machine> {
        let members = self.members.iter().copied();
        members.filter(|it| !self.world.is_stopped(it)).collect()
    }

    /// The leader, as an operator would look it up.
    pub(super) fn leader(&self) -> Option<Machine> {
        let mut running = self.world.running().into_iter();
        let leader = running.find_map(|it| self.world.node(it).leader())?;
        Some(machine_named(leader.as_str()))
    }

    /// The zone or the host of a machine.
    pub(super) fn location(&self, machine: Machine) -> Option<usize> {
        match self.plan.layout {
            Layout::Independent => None,
            Layout::Zones(count) | Layout::Hosts(count) => {
                Some(NAMES.iter().position(|it| it == machine)? % count)
            }
        }
    }

    fn zone(&self, machine: Machine) -> Option<usize> {
        let has_zones = matches!(self.plan.layout, Layout::Zones(_));
        self.location(machine).filter(|_| has_zones)
    }

    pub(super) fn placement(&self, machines: &[Machine]) -> Placement {
        machines.iter().map(|it| (*it, self.zone(it))).collect()
    }

    /// Starts nodes on new machines, and returns those.
    pub(super) fn add(&mut self, count: usize) -> Vec<Machine> {
        let added: Vec<_> = NAMES[self.created..][..count]
            .iter()
            .map(String::as_str)
            .collect();
        self.created += count;
        self.members.extend(&added);
        self.world.set_dns(SEED_NAME, &self.members);
        for machine in &added {
            if self.plan.has_proxies {
                self.world.proxy(machine);
            }
            let zone = self.zone(machine).map(|it| format!("zone-{it}"));
            self.world.configure(machine, |config| {
                config.seeds = vec![format!("{SEED_NAME}:7946")];
                config.zone = zone;
            });
        }
        self.start(&added);
        added
    }

    /// Takes stopped machines out of the cluster for good.
    pub(super) fn remove(&mut self, machines: &[Machine]) {
        self.members = without(&self.members, machines);
        self.world.set_dns(SEED_NAME, &self.members);
    }

    pub(super) fn start(&mut self, machines: &[Machine]) {
        for machine in machines {
            self.note(&format!("{machine} starts"));
            self.world.boot(machine);
        }
        self.record_second_cluster();
    }

    /// Ends a process. Unless it `returns`, its disk is lost too.
    pub(super) fn stop(&mut self, machine: Machine, stop: Stop, returns: bool) {
        self.note(&format!("{machine} stops: {stop:?}"));
        match stop {
            Stop::Kill => self.world.crash(machine),
            Stop::PowerLoss => self.world.power_off(machine),
        }
        if !(self.plan.has_disks && returns) {
            self.record(Change::Loss);
            self.emptied.push(machine);
        }
        self.handle_end(machine);
    }

    /// Makes a node begin a graceful leave.
    pub(super) fn leave(&mut self, machine: Machine) {
        self.note(&format!("{machine} leaves"));
        self.world.begin_leave(machine);
        self.record(Change::Leave);
        self.handle_end(machine);
    }

    fn handle_end(&mut self, machine: Machine) {
        let now = self.world.now();
        for hold in &mut self.history.borrow_mut().holds {
            if hold.machine == machine {
                hold.until = hold.until.min(now);
            }
        }
        self.paused.retain(|it| *it != machine);
        self.exclude_from_groups(&[machine]);
    }

    pub(super) fn pause(&mut self, machines: &[Machine]) {
        self.note(&format!("{machines:?} are paused"));
        for machine in machines {
            self.world.pause(machine);
        }
        self.paused.extend(machines);
        self.begin_outage(machines);
        self.exclude_from_groups(machines);
    }

    pub(super) fn cut(&mut self, one: &[Machine], other: &[Machine], cut: Cut) {
        self.note(&format!("{one:?} are cut off from {other:?}: {cut:?}"));
        match cut {
            Cut::Drop => self.world.partition(one, other),
            Cut::OneWay => self.world.partition_one_way(one, other),
            Cut::Reject => {
                for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
                    self.world.reject(a, b);
                    self.world.reject(b, a);
                }
            }
        }
        self.is_cut = true;
        if cut != Cut::OneWay && one.len() + other.len() == self.members.len() {
            let period = self.world.now()..Duration::MAX;
            self.faults.splits.push((one.to_vec(), period));
        }
        for side in [one, other] {
            self.begin_outage(side);
            let parts = self.groups.iter().flat_map(|group| {
                let outside = without(group, side);
                [without(group, &outside), outside]
            });
            self.groups = parts.filter(|it| !it.is_empty()).collect();
        }
        self.record_quorums();
    }

    /// Ends all partitions and pauses.
    pub(super) fn heal(&mut self) {
        self.note("all partitions and pauses end");
        self.world.heal();
        self.is_cut = false;
        for machine in std::mem::take(&mut self.paused) {
            self.world.resume(machine);
        }
        let outages = self.faults.outages.iter_mut().map(|it| &mut it.1);
        for period in outages.chain(self.faults.splits.iter_mut().map(|it| &mut it.1)) {
            period.end = period.end.min(self.world.now());
        }
    }

    /// Runs `FORGET` on one node, for machines that will never return.
    pub(super) fn forget(&mut self, lost: &[Machine]) {
        let machine = self.rng.one(&self.started());
        for name in lost {
            let result = self.world.node(machine).forget(name);
            self.note(&format!("FORGET {name} on {machine}: {result:?}"));
        }
    }

    /// Records that all members have been connected and serving for a while.
    pub(super) fn mark_healthy(&mut self) {
        self.note(&format!("healthy, and led by {:?}", self.leader()));
        self.groups = vec![self.members.clone()];
        self.emptied.clear();
        for period in &mut self.faults.second_clusters {
            period.end = period.end.min(self.world.now());
        }
        self.record_quorums();
    }

    fn begin_outage(&mut self, machines: &[Machine]) {
        let period = self.world.now()..Duration::MAX;
        let outages = machines.iter().map(|it| (*it, period.clone()));
        self.faults.outages.extend(outages);
        self.record_second_cluster();
    }

    /// Most members may be starting without files, and another may be out of their reach.
    fn record_second_cluster(&mut self) {
        let kept = without(&self.members, &self.emptied);
        if self.is_disturbed() && 2 * kept.len() < self.members.len() {
            let period = self.world.now()..Duration::MAX;
            self.faults.second_clusters.push(period);
        }
    }

    fn exclude_from_groups(&mut self, machines: &[Machine]) {
        for group in &mut self.groups {
            *group = without(group, machines);
        }
        self.record_quorums();
    }

    /// A leader that reaches one node of a group reaches all, and so has no reason to have fewer voters.
    fn record_quorums(&mut self) {
        let mut quorums = BTreeMap::new();
        for group in &self.groups {
            let mut placement = self.placement(group);
            // A node in a third zone can reduce the voters, because no zone may then have half.
            if let Layout::Zones(zones @ 3..) = self.plan.layout {
                for zone in (0..zones).map(Some) {
                    if placement.iter().all(|it| it.1 != zone) {
                        placement.push(("another", zone));
                    }
                }
            }
            let quorum = quorum(&placement).min(quorum(&self.placement(group)));
            quorums.extend(group.iter().map(|it| (*it, quorum)));
        }
        self.record(Change::Quorums(quorums));
    }

    fn record(&mut self, change: Change) {
        self.faults.changes.push((self.world.now(), change));
    }

    pub(super) fn note(&mut self, action: &str) {
        self.last_action = self.world.now();
        tracing::info!("{action}");
        self.log.push(format!("{:?} {action}", self.last_action));
    }

    fn is_disturbed(&self) -> bool {
        self.is_cut || !self.paused.is_empty()
    }

    /// Makes all servers call at once, and waits for the replies. Returns when they were made.
    pub(super) fn probe(&mut self, head_start: Duration) -> Range<Duration> {
        let began = self.world.now();
        send(Beat::Probe);
        self.next_beat = began + BEAT_INTERVAL;
        self.run_for(head_start + PROBE_TIME);
        began..began + BEAT_INTERVAL
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        self.wait(span, |_| false);
    }

    /// Advances time until the condition holds. Returns `false` at the timeout.
    pub(super) fn wait(&mut self, timeout: Duration, condition: impl Fn(&World) -> bool) -> bool {
        let deadline = self.world.now() + timeout;
        while !condition(self.world) {
            if self.world.now() >= deadline {
                return false;
            }
            self.step();
        }
        true
    }

    fn step(&mut self) {
        let now = self.world.now();
        if now >= self.next_beat {
            let is_quiet = now > self.last_action + QUIET_AFTER;
            self.next_beat = now
                + if is_quiet {
                    QUIET_BEAT_INTERVAL
                } else {
                    BEAT_INTERVAL
                };
            send(if self.rng.percent(10) {
                Beat::Announce(self.rng.one(&self.members))
            } else {
                Beat::Work
            });
        }
        if now >= self.next_replication {
            self.next_replication = now + REPLICATION_INTERVAL;
            self.record_replication();
        }
        self.world.step();
    }

    /// A node whose command has succeeded has the results of all earlier ones.
    fn record_replication(&mut self) {
        let before = self.world.now().saturating_sub(REPLICATION_INTERVAL);
        if self.is_disturbed() || self.last_action >= before {
            return;
        }
        let history = self.history.borrow();
        let recent = history
            .calls
            .iter()
            .rev()
            .take_while(|it| it.began >= before);
        let served = recent.filter(|it| it.operation == Operation::Count && it.success().is_some());
        let served: Vec<_> = served.map(|it| it.machine).collect();
        drop(history);
        let started = self.started();
        if !started.is_empty() && without(&started, &served).is_empty() {
            let copies = started.len();
            self.record(Change::Replicated { before, copies });
        }
    }
}

fn send(beat: Beat) {
    with_state(|it: &mut Shared| it.beats.send_modify(|last| *last = (last.0 + 1, beat)));
}

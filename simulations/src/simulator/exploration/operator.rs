//! The operator: applies the steps of a fault plan to a world.
//!
//! Operations follow the manual. They run one after another, and each stop waits until all servers
//! are ready, as in Kubernetes. Faults occur at any time, but stop at most a minority of the servers
//! at once, and no isolated one without a disk, which may hold the only copy of its writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use headcount::Node;
use headcount::membership::{Member, MemberState};

use super::outages::{self, Outage, Outages};
use crate::shared::plan::{Disruption, Fault};
use crate::shared::stage::Stage;
use crate::simulator::full::World;
use crate::simulator::full::call_faults::CallFault;
use crate::simulator::full::gray_failures::Component;
use crate::simulator::full::machine::node_address;

/// How long all servers must have been ready before an operation continues.
const MIN_READY_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(in crate::simulator) struct Operator {
    operations: VecDeque<Operation>,
    /// The rest of the current operation.
    actions: VecDeque<Action>,
    ready_since: Option<Duration>,
    /// When to start each machine, if its process has exited by then.
    starts: BTreeMap<usize, Duration>,
    /// When the clients reach each machine again.
    reconnects: BTreeMap<usize, Duration>,
    /// When each full volume is enlarged.
    full_disks: BTreeMap<usize, Duration>,
    /// When each gray failure ends.
    gray_failures: BTreeMap<(usize, Component), Duration>,
    outages: Outages,
    added_servers: usize,
}

#[derive(Clone, Copy)]
enum Operation {
    RollingDeploy,
    NewNames,
    BlueGreenDeploy,
    ScaleOut,
    ScaleIn(usize),
    LoseDisk(usize),
    FullRestart,
}

/// A step of an operation, on machines.
enum Action {
    /// Stops them together, and starts each when all have exited.
    Restart(Vec<usize>),
    /// Adds a server in the zone of each.
    AddLike(Vec<usize>),
    Remove(Vec<usize>),
    LoseDisk(usize),
}

fn servers(world: &World) -> Vec<usize> {
    world.context.servers.borrow().clone()
}

fn is_leaving(world: &World, machine: usize) -> bool {
    world.has_process(machine) && !world.machines[machine].is_started()
}

fn is_any_leaving(world: &World) -> bool {
    (0..world.machines.len()).any(|machine| is_leaving(world, machine))
}

fn is_ready(world: &World, machine: usize) -> bool {
    world.is_ready(world.machines[machine].name())
}

/// A link outlasts the failure detection, after which writes no longer wait for the peer.
fn reachable_peers(node: &Node) -> Vec<Member> {
    let members = node.members().current();
    let mut peers = node.linked();
    peers.retain(|it| members.contains(&(it.clone(), MemberState::Up)));
    peers
}

impl Operator {
    pub(in crate::simulator) fn apply(&mut self, world: &mut World, disruption: &Disruption) {
        let servers = servers(world);
        let machine_of = |node: usize| servers[node % servers.len()];
        let after = |ms: u64| world.now().saturating_add(Duration::from_millis(ms));
        match *disruption {
            Disruption::Faults(ref faults) => self.inject(world, faults, &machine_of),
            Disruption::CutClients { node, ms } => {
                self.reconnects.insert(machine_of(node), after(ms));
                world.record_action_of(machine_of(node), "is cut off from the clients");
                set_clients_cut(world, machine_of(node), true);
            }
            Disruption::ResetClients { node } => {
                world.record_action_of(machine_of(node), "has its clients' connections reset");
                for client in world.client_indexes() {
                    world.fabric.reset_connections(client, machine_of(node));
                }
            }
            Disruption::LoseZone { node, ms } => {
                let until = after(ms);
                self.lose_zone(world, machine_of(node), until);
            }
            Disruption::SlowDisk { node, sync_ms } => {
                let name = world.machines[machine_of(node)].name().to_owned();
                world.slow_disk(&name, Duration::from_millis(sync_ms));
            }
            Disruption::FillDisk {
                node,
                free_bytes,
                ms,
            } => {
                let machine = machine_of(node);
                self.full_disks.insert(machine, after(ms));
                world.record_action_of(
                    machine,
                    &format!("has {free_bytes} bytes of free disk space"),
                );
                world.machines[machine].set_free_space(free_bytes);
            }
            Disruption::FlapLink {
                node,
                outage_ms,
                period_ms,
                ms,
            } => {
                let target = (machine_of(node), Component::Link);
                self.begin_gray_failure(world, target, [outage_ms, period_ms, ms]);
            }
            Disruption::StallDisk {
                node,
                outage_ms,
                period_ms,
                ms,
            } => {
                let target = (machine_of(node), Component::Disk);
                self.begin_gray_failure(world, target, [outage_ms, period_ms, ms]);
            }
            Disruption::Starve {
                node,
                outage_ms,
                period_ms,
                ms,
            } => {
                let target = (machine_of(node), Component::Processor);
                self.begin_gray_failure(world, target, [outage_ms, period_ms, ms]);
            }
            Disruption::DegradeClient {
                client,
                loss_percent,
                duplicate_percent,
                max_latency_ms,
                ms,
            } => {
                let machine = outages::client(world, client);
                let percentages = [loss_percent, duplicate_percent];
                self.outages
                    .degrade(world, machine, percentages, max_latency_ms, ms);
            }
            Disruption::FreezeClient { client, ms } => {
                let machine = outages::client(world, client);
                self.outages.begin(world, machine, Outage::Pause, ms);
            }
            Disruption::CrashClient { client, ms } => {
                let machine = outages::client(world, client);
                self.outages.begin(world, machine, Outage::PowerOff, ms);
            }
            Disruption::CrashService { service, ms } => {
                let machine = outages::service(world, service);
                self.outages.begin(world, machine, Outage::Crash, ms);
            }
            Disruption::PauseService { service, ms } => {
                let machine = outages::service(world, service);
                self.outages.begin(world, machine, Outage::Pause, ms);
            }
            Disruption::CutService { service, ms } => {
                let machine = outages::service(world, service);
                self.outages.begin(world, machine, Outage::CutOff, ms);
            }
            Disruption::SlowCalls { node, ms, seed } => {
                world.begin_call_fault(machine_of(node), CallFault::Delays, ms, seed);
            }
            Disruption::CallTimeouts { node, ms, seed } => {
                world.begin_call_fault(machine_of(node), CallFault::Timeouts, ms, seed);
            }
            Disruption::FailedCalls { node, ms, seed } => {
                world.begin_call_fault(machine_of(node), CallFault::Failures, ms, seed);
            }
            Disruption::RollingDeploy => self.operations.push_back(Operation::RollingDeploy),
            Disruption::NewNames => self.operations.push_back(Operation::NewNames),
            Disruption::BlueGreenDeploy => self.operations.push_back(Operation::BlueGreenDeploy),
            Disruption::ScaleOut => self.operations.push_back(Operation::ScaleOut),
            Disruption::ScaleIn { node } => self.operations.push_back(Operation::ScaleIn(node)),
            Disruption::LoseDisk { node } => self.operations.push_back(Operation::LoseDisk(node)),
            Disruption::FullRestart => self.operations.push_back(Operation::FullRestart),
        }
    }

    fn inject(&mut self, world: &mut World, faults: &[Fault], machine_of: &dyn Fn(usize) -> usize) {
        let mut unrecorded = Vec::new();
        for original in faults {
            let fault = original.map_nodes(machine_of);
            let is_single = |it: &Fault| it.ends().0 == it.ends().1;
            if is_single(&fault) != is_single(original) {
                continue; // the cluster has shrunk
            }
            if let Fault::Start { node } = fault {
                self.starts.entry(node).or_insert(world.now());
            } else if let Fault::Crash { node } | Fault::PowerOff { node } | Fault::Leave { node } =
                fault
            {
                if may_stop(world, node) && !hold_only_copies(world, &[node]) {
                    world.inject(&fault);
                }
            } else {
                world.inject(&fault);
                if !matches!(fault, Fault::Pause { .. } | Fault::Resume { .. }) {
                    unrecorded.push(fault);
                }
            }
        }
        if let Some(text) = describe(world, &unrecorded) {
            world.record_action(text);
        }
    }

    fn begin_gray_failure(
        &mut self,
        world: &mut World,
        target: (usize, Component),
        times_ms: [u64; 3],
    ) {
        let [outage, period, duration] = times_ms.map(Duration::from_millis);
        self.gray_failures
            .insert(target, world.now().saturating_add(duration));
        world.set_gray_failure(target.0, target.1, outage, period);
    }

    fn lose_zone(&mut self, world: &mut World, machine: usize, until: Duration) {
        let zone = world.machines[machine].zone();
        let is_in_zone =
            |it: &usize| *it == machine || zone.is_some() && world.machines[*it].zone() == zone;
        let (lost, others): (Vec<usize>, Vec<usize>) =
            servers(world).into_iter().partition(is_in_zone);
        if !others.is_empty()
            && others.iter().all(|it| is_ready(world, *it))
            && !is_any_leaving(world)
            && !hold_only_copies(world, &lost)
        {
            for machine in lost {
                world.power_off_machine(machine);
                self.starts.insert(machine, until);
            }
        }
    }

    /// Ends all faults. The current operation is completed, and those that wait are dropped.
    pub(super) fn heal(&mut self, world: &mut World) {
        Stage::heal(world);
        self.operations.clear();
        self.reconnects.clear();
        self.gray_failures.clear();
        self.outages.end(world, Duration::MAX);
        self.enlarge_disks(world, Duration::MAX);
        for machine in servers(world) {
            world.machines[machine].set_sync_delay(Duration::ZERO);
            self.starts.insert(machine, world.now());
        }
    }

    /// Whether all servers are ready, and nothing is left to do.
    pub(in crate::simulator) fn is_idle(&self) -> bool {
        self.operations.is_empty()
            && self.actions.is_empty()
            && self.starts.is_empty()
            && self.ready_since.is_some()
    }

    /// Does what has become possible.
    pub(in crate::simulator) fn advance(&mut self, world: &mut World) {
        let (now, servers) = (world.now(), servers(world));
        for (machine, _) in self.reconnects.extract_if(.., |_, at| *at <= now) {
            world.record_action_of(machine, "is reached by the clients again");
            set_clients_cut(world, machine, false);
        }
        self.enlarge_disks(world, now);
        self.outages.end(world, now);
        for (target, _) in self.gray_failures.extract_if(.., |_, at| *at <= now) {
            world.end_gray_failures(|it| it == target);
        }
        let is_leaving = is_any_leaving(world);
        for (machine, _) in self
            .starts
            .extract_if(.., |_, at| *at <= now && !is_leaving)
        {
            if servers.contains(&machine) {
                if self.added_servers > 0 {
                    world.machines[machine]
                        .set_seeds(servers.iter().copied().map(node_address).collect());
                }
                world.boot_machine(machine);
            }
        }
        let is_healthy = |machine: &usize| {
            let node = world.machines[*machine]
                .node()
                .filter(|_| is_ready(world, *machine));
            !world.fabric.is_paused(*machine)
                && node.is_some_and(|it| {
                    reachable_peers(&it).len() + 1 >= servers.len() && it.leader().is_some()
                })
        };
        let are_ready = !is_leaving && servers.iter().all(is_healthy);
        self.ready_since = are_ready.then(|| self.ready_since.unwrap_or(now));
        if self
            .ready_since
            .is_none_or(|since| now < since + MIN_READY_TIME)
        {
            return;
        }
        if let Some(operation) = self.operations.pop_front_if(|_| self.actions.is_empty()) {
            self.actions = begin(world, operation).into();
        }
        if let Some(action) = self.actions.pop_front() {
            self.ready_since = None;
            self.execute(world, action);
        }
    }

    fn enlarge_disks(&mut self, world: &World, due_by: Duration) {
        for (machine, _) in self.full_disks.extract_if(.., |_, at| *at <= due_by) {
            world.record_action_of(machine, "has enough disk space again");
            world.machines[machine].set_free_space(usize::MAX);
        }
    }

    fn execute(&mut self, world: &mut World, action: Action) {
        let now = world.now();
        match action {
            Action::Restart(machines) => {
                for machine in machines {
                    world.start_leave(machine);
                    self.starts.insert(machine, now);
                }
            }
            Action::AddLike(machines) => {
                for machine in machines {
                    let name = self.new_name(world);
                    self.starts
                        .insert(world.add_server(name, world.machines[machine].zone()), now);
                }
            }
            Action::Remove(machines) => {
                world
                    .context
                    .servers
                    .borrow_mut()
                    .retain(|it| !machines.contains(it));
                for machine in machines {
                    world.start_leave(machine);
                }
            }
            Action::LoseDisk(machine) => {
                let name = world.machines[machine].name().to_owned();
                world.lose_disk(&name);
                self.starts.insert(machine, now + MIN_READY_TIME);
            }
        }
    }

    fn new_name(&mut self, world: &World) -> String {
        loop {
            let name = format!("n{}", world.simulation.names.len() + self.added_servers);
            self.added_servers += 1;
            if world.context.resolve(&name).is_none() {
                return name;
            }
        }
    }
}

/// Records the start of an operation, and returns its actions. Named voters keep their names.
fn begin(world: &mut World, operation: Operation) -> Vec<Action> {
    let (servers, config) = (servers(world), &world.simulation.config);
    let is_voter = |it: &usize| {
        config
            .voters
            .iter()
            .any(|name| name == world.machines[*it].name())
    };
    let (voters, others): (Vec<usize>, Vec<usize>) = servers.iter().copied().partition(is_voter);
    let restart_each =
        |machines: Vec<usize>| machines.into_iter().map(|it| Action::Restart(vec![it]));
    let replace =
        |machines: Vec<usize>| [Action::AddLike(machines.clone()), Action::Remove(machines)];
    let (name, actions) = match operation {
        Operation::RollingDeploy => ("a rolling deploy", restart_each(servers).collect()),
        Operation::NewNames => {
            let replacements = others.into_iter().flat_map(|it| replace(vec![it]));
            (
                "a rolling deploy with new names",
                restart_each(voters).chain(replacements).collect(),
            )
        }
        Operation::BlueGreenDeploy => (
            "a blue/green deploy",
            restart_each(voters).chain(replace(others)).collect(),
        ),
        Operation::ScaleOut => ("scaling out", vec![Action::AddLike(vec![servers[0]])]),
        Operation::ScaleIn(_)
            if others.is_empty() || servers.len() <= config.cluster_size().max(1) =>
        {
            return Vec::new();
        }
        Operation::ScaleIn(node) => (
            "scaling in",
            vec![Action::Remove(vec![others[node % others.len()]])],
        ),
        Operation::LoseDisk(_) if servers.len() == 1 => return Vec::new(),
        Operation::LoseDisk(node) => return vec![Action::LoseDisk(servers[node % servers.len()])],
        Operation::FullRestart => ("a full restart", vec![Action::Restart(servers)]),
    };
    world.record_action(format!("{name} begins"));
    actions
}

/// Whether the machine would be the only one that is not ready, or one of a minority.
fn may_stop(world: &World, machine: usize) -> bool {
    let servers = servers(world);
    let others = servers
        .iter()
        .filter(|it| **it != machine && !is_ready(world, **it))
        .count();
    others == 0 || 2 * (others + 1) < servers.len().min(world.simulation.names.len())
}

/// Whether these machines have no disks, and confirm writes without any of the other servers.
fn hold_only_copies(world: &World, machines: &[usize]) -> bool {
    let config = &world.simulation.config;
    let is_among_them = |name: &str| machines.iter().any(|it| world.machines[*it].name() == name);
    let is_cut_off = |machine: &usize| {
        world.machines[*machine].node().is_some_and(|node| {
            is_ready(world, *machine)
                && reachable_peers(&node)
                    .iter()
                    .all(|it| is_among_them(it.node.as_str()))
        })
    };
    config.data_dir.is_none()
        && machines.len() < servers(world).len()
        && machines.iter().any(is_cut_off)
}

fn set_clients_cut(world: &World, machine: usize, is_cut: bool) {
    for client in world.client_indexes() {
        world.fabric.set_cut(client, machine, is_cut);
        world.fabric.set_cut(machine, client, is_cut);
    }
}

/// One line for simultaneous faults of one kind, with the names of their machines.
fn describe(world: &World, faults: &[Fault]) -> Option<String> {
    let first = faults.first()?;
    let name_of = |machine: usize| world.machines[machine].name().to_owned();
    let (from, to) = first.ends();
    let pairs: BTreeSet<(usize, usize)> = faults.iter().map(Fault::ends).collect();
    let senders: Vec<String> = pairs
        .iter()
        .filter(|it| it.1 == to)
        .map(|it| name_of(it.0))
        .collect();
    let receivers: Vec<String> = pairs
        .iter()
        .filter(|it| it.0 == from)
        .map(|it| name_of(it.1))
        .collect();
    let sides = format!("{} | {}", senders.join(" "), receivers.join(" "));
    let is_mutual = pairs.contains(&(to, from));
    Some(if is_mutual && matches!(first, Fault::Cut { .. }) {
        format!("{sides} are partitioned from each other")
    } else if is_mutual && matches!(first, Fault::Mend { .. }) {
        format!("{sides} are connected again")
    } else {
        let others = faults[1..].iter().map(Fault::ends);
        let others =
            others.map(|(from, to)| format!(", and from {} to {}", name_of(from), name_of(to)));
        std::iter::once(first.describe(&name_of))
            .chain(others)
            .collect()
    })
}

//! The operator, who plays the steps of a plan as the manual describes them.
//!
//! A step waits for `ready` before it continues. If it halts because of a mistake or an outage, the
//! operator reads the log, corrects the cause, and restarts only nodes whose settings have changed.
//! The operator never uses `PROCEED`, `FORGET` or `MERGE`.

use std::time::Duration;

use headcount::config::ClusterKey;
use headcount_simulations::generator::SeededRng;
use headcount_simulations::{Simulation, World};

use super::checker;
use super::plan::{CLUSTERS, Fault, Pace, Plan, Restart, Step, Stop, Strategy};
use super::platform::{Cluster, MACHINES, Machine, Platform};

/// How long a fault lasts if nodes wait for its end. It exceeds `join_timeout`, the slowest lookup
/// and the rounds of discovery together.
const HALT: Duration = Duration::from_secs(20);

/// How long a node may take to become ready, and halves to merge, as the manual promises.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Long enough for each node to probe its seeds twice.
const PROBE_ROUNDS: Duration = Duration::from_secs(11);

pub(super) fn play(seed: u64, plan: &Plan) {
    let setup = plan.setup;
    let simulation = Simulation::of(MACHINES).seed(seed).configure(|config| {
        config.data_dir = setup.has_data_dir.then(|| "data".into());
        config.keys.extend(setup.has_key.then(cluster_key));
    });
    let simulation = simulation.tick(Duration::from_millis(20));
    let simulation = simulation.expect_start_errors().node(checker::server);
    simulation.run(|world| {
        let mut platform = Platform::new(world, setup, SeededRng::new(!seed));
        platform.install(&plan.sizes, plan.first_start);
        for (cluster, step) in &plan.steps {
            tracing::info!("{}: {step:?}", CLUSTERS[*cluster]);
            platform.play(*cluster, *step);
            platform.replicate_all();
        }
        if plan.sizes.len() > 1 {
            platform.run_for(PROBE_ROUNDS);
        }
    });
}

fn cluster_key() -> ClusterKey {
    let key = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
    key.parse().unwrap()
}

impl Platform<'_> {
    fn install(&mut self, sizes: &[usize], pace: Pace) {
        for (cluster, size) in sizes.iter().enumerate() {
            self.clusters.push(Cluster::default());
            for _ in 0..*size {
                let machine = self.allocate(cluster);
                self.create(cluster, machine);
            }
            self.clusters[cluster].listed = self.first_listed(&self.clusters[cluster].members);
        }
        self.cold_start(self.all_members(), pace);
        self.replicate_all();
    }

    fn play(&mut self, cluster: usize, step: Step) {
        match step {
            Step::Deploy(strategy, fault) => self.deploy(cluster, strategy, fault),
            Step::ScaleUp => {
                let machine = self.allocate(cluster);
                self.scale_up(cluster, machine);
            }
            Step::ScaleDown => {
                let machine = *self.clusters[cluster].members.last().unwrap();
                self.scale_down(cluster, machine);
                self.release(cluster, machine);
            }
            Step::Crash {
                downtime_secs,
                is_replaced,
            } => self.crash(cluster, Duration::from_secs(downtime_secs), is_replaced),
            Step::Shutdown(how, pace) => self.shut_down(cluster, how, pace),
            Step::PowerFailure => {
                self.kill(&self.all_members(), World::power_off);
                self.cold_start(self.all_members(), Pace::TOGETHER);
            }
            Step::Partition { cut_off, restarts } => self.partition(cluster, cut_off, restarts),
            Step::LeaveStaleSeed => {
                let Cluster {
                    members, listed, ..
                } = &self.clusters[cluster];
                let machine = *listed.last().or(members.last()).unwrap();
                self.clusters[cluster].stale.push(machine);
                self.scale_down(cluster, machine);
                self.scale_up(1 - cluster, machine);
                self.run_for(PROBE_ROUNDS);
            }
        }
    }

    /// Replaces all nodes. If they move, a list of seeds names the old and the new addresses, and a
    /// further restart removes the old ones. A single node that stops first needs only the new one.
    fn deploy(&mut self, cluster: usize, strategy: Strategy, fault: Option<Fault>) {
        let old = self.clusters[cluster].members.clone();
        let new = if strategy == Strategy::Rolling && self.setup.keeps_addresses {
            old.clone()
        } else {
            old.iter().map(|_| self.allocate(cluster)).collect()
        };
        let listed = self.first_listed(&new);
        if strategy == Strategy::Rolling && old.len() == 1 {
            self.clusters[cluster].listed.clear();
        } else if new != old {
            // The list may predate some nodes, and must lead to one that is still running.
            let running = self.first_listed(&old);
            self.clusters[cluster].listed.extend(running);
        }
        self.clusters[cluster].listed.extend(&listed);
        self.clusters[cluster].fault = fault;
        if let Some(Fault::DnsOutage { delay_secs }) = fault {
            self.world.fail_dns(Duration::from_secs(delay_secs));
        }
        let batch = match strategy {
            Strategy::Rolling | Strategy::Surge => 1,
            Strategy::BlueGreen | Strategy::Hasty => old.len(),
        };
        for done in (0..old.len()).step_by(batch) {
            let (stopping, starting) = (&old[done..done + batch], &new[done..done + batch]);
            if strategy == Strategy::Rolling {
                self.stop(stopping);
                self.replace(stopping[0], starting[0]);
                self.start_new(cluster, &new[..=done], starting, &old[done + 1..]);
                self.await_deploy(cluster, &new[..=done]);
            } else {
                for machine in starting {
                    self.create(cluster, machine);
                }
                self.start_new(cluster, &new[..done + batch], starting, &old[done..]);
                if strategy == Strategy::Hasty {
                    self.await_successor(cluster, stopping, starting);
                } else {
                    self.await_deploy(cluster, &new[..done + batch]);
                }
                self.retire(cluster, stopping);
                self.await_deploy(cluster, &new[..done + batch]);
            }
            self.checker.write(self.world, cluster);
        }
        self.end_fault(cluster, &new);
        let during = std::mem::replace(&mut self.clusters[cluster].listed, listed);
        if during.iter().any(|it| !new.contains(it)) {
            self.restart(cluster, &new);
        }
    }

    /// Starts the next nodes of a deploy. A network policy separates all new ones from the old ones.
    fn start_new(&mut self, cluster: usize, new: &[Machine], next: &[Machine], old: &[Machine]) {
        if let Some(Fault::NetworkPolicy { rejects }) = self.clusters[cluster].fault {
            self.world.heal();
            self.world.partition(new, old);
            for (new, old) in new.iter().flat_map(|a| old.iter().map(move |b| (a, b))) {
                if rejects {
                    self.world.reject(new, old);
                    self.world.reject(old, new);
                }
            }
        }
        self.start_all(next);
    }

    fn await_deploy(&mut self, cluster: usize, new: &[Machine]) {
        if self.clusters[cluster].fault.is_some() && self.halts(cluster) {
            self.end_fault(cluster, new);
        }
        self.await_ready(cluster);
    }

    /// Waits until every old node lists a new one, which need not be ready.
    fn await_successor(&mut self, cluster: usize, old: &[Machine], new: &[Machine]) {
        let lists = |world: &World, node: Machine, other: Machine| {
            let members = world.node(node).members().current();
            members.iter().any(|it| it.0.addr == world.address(other))
        };
        let find = |platform: &Self| {
            let is_listed = |new: &&Machine| old.iter().all(|it| lists(platform.world, it, new));
            new.iter().find(is_listed).copied()
        };
        if !self.wait(HALT, |it| find(it).is_some()) {
            self.await_ready(cluster);
        }
        self.checker.expect_handover(find(self).unwrap_or(new[0]));
    }

    /// Ends the fault of a deploy. After a typo, the nodes that were deployed with it restart.
    fn end_fault(&mut self, cluster: usize, deployed: &[Machine]) {
        match self.clusters[cluster].fault.take() {
            Some(Fault::MistypedPort | Fault::MistypedHost) => self.restart(cluster, deployed),
            Some(Fault::DnsOutage { .. }) => self.world.restore_dns(),
            Some(Fault::NetworkPolicy { .. }) => self.world.heal(),
            Some(Fault::StaleRecords) | None => {}
        }
    }

    /// Gives nodes the current settings: first all that are not ready, then the rest one by one.
    fn restart(&mut self, cluster: usize, nodes: &[Machine]) {
        let unready = self.unready(cluster);
        let ready = nodes.iter().filter(|it| !unready.contains(it));
        for batch in [unready.clone()]
            .into_iter()
            .chain(ready.map(|it| vec![*it]))
        {
            self.stop(&batch);
            self.start_all(&batch);
            self.await_ready(cluster);
        }
    }

    /// Waits until all started nodes are ready. Only a stale seed may need correcting for that.
    fn await_ready(&mut self, cluster: usize) {
        if !self.clusters[cluster].stale.is_empty() && self.halts(cluster) {
            self.clusters[cluster].stale.clear();
            if self.setup.seed_kind.listed_nodes() > 0 {
                self.restart(cluster, &[]);
            }
        }
        assert!(
            self.wait(TIMEOUT, |it| it.unready(cluster).is_empty()),
            "a node waits for an operator: {:?} of {}",
            self.unready(cluster),
            CLUSTERS[cluster]
        );
    }

    /// Whether a node stays unready, in which case it must say why.
    fn halts(&mut self, cluster: usize) -> bool {
        let has_halted = !self.wait(HALT, |it| it.unready(cluster).is_empty());
        for machine in self.unready(cluster) {
            self.checker.check_explanation(self.world, machine);
        }
        has_halted
    }

    fn retire(&mut self, cluster: usize, machines: &[Machine]) {
        self.stop(machines);
        for machine in machines {
            self.delete(machine);
            self.release(cluster, machine);
        }
    }

    fn scale_up(&mut self, cluster: usize, machine: Machine) {
        self.create(cluster, machine);
        self.start(machine);
        self.await_ready(cluster);
    }

    fn scale_down(&mut self, cluster: usize, machine: Machine) {
        self.stop(&[machine]);
        self.delete(machine);
        self.clusters[cluster].listed.retain(|it| *it != machine);
        if self.clusters[cluster].listed.is_empty() {
            self.clusters[cluster].listed = self.first_listed(&self.clusters[cluster].members);
        }
    }

    fn crash(&mut self, cluster: usize, downtime: Duration, is_replaced: bool) {
        let mut machine = self.rng.one(&self.clusters[cluster].members);
        let kill = self.rng.one(&[World::crash, World::power_off]);
        self.kill(&[machine], kill);
        self.checker.write(self.world, cluster);
        self.run_for(downtime);
        if is_replaced {
            machine = self.reschedule(cluster, machine);
        }
        self.start(machine);
        self.await_ready(cluster);
    }

    /// Replaces a stopped node outside a deploy, so a list of seeds must stay valid.
    fn reschedule(&mut self, cluster: usize, old: Machine) -> Machine {
        let new = if self.setup.keeps_addresses || self.setup.seed_kind.listed_nodes() > 0 {
            old
        } else {
            self.allocate(cluster)
        };
        let position = |it: &Self| {
            it.clusters[cluster]
                .members
                .iter()
                .position(|it| *it == old)
        };
        let position = position(self).unwrap();
        self.replace(old, new);
        let members = &mut self.clusters[cluster].members;
        members.retain(|it| *it != new);
        members.insert(position, new);
        new
    }

    fn shut_down(&mut self, cluster: usize, stop: Stop, pace: Pace) {
        let mut nodes = self.shuffled_members(cluster);
        match stop {
            Stop::Together => self.stop(&nodes),
            Stop::OneByOne => {
                for machine in &nodes {
                    self.stop(&[machine]);
                    self.replicate(cluster);
                }
            }
            Stop::CrashThenPowerFailure => {
                self.kill(&nodes[..1], World::crash);
                self.replicate(cluster);
                self.kill(&nodes[1..], World::power_off);
            }
        }
        // With other names, the nodes would get other volumes.
        if self.setup.keeps_names || !self.setup.has_data_dir {
            for machine in &mut nodes {
                *machine = self.reschedule(cluster, machine);
            }
        }
        self.cold_start(nodes, pace);
    }

    fn cold_start(&mut self, mut nodes: Vec<Machine>, pace: Pace) {
        if !pace.is_oldest_first {
            nodes.reverse();
        }
        for (position, machine) in nodes.into_iter().enumerate() {
            self.run_for(Duration::from_millis(pace.gap_ms) * u32::from(position > 0));
            self.start(machine);
            (0..self.clusters.len()).for_each(|it| self.checker.write(self.world, it));
        }
        (0..self.clusters.len()).for_each(|it| self.await_ready(it));
    }

    fn partition(&mut self, cluster: usize, cut_off: usize, restarts: [Restart; 2]) {
        let nodes = self.shuffled_members(cluster);
        let sides = nodes.split_at(cut_off);
        self.world.partition(sides.0, sides.1);
        let restarted = |(side, restart): (&[Machine], Restart)| match restart {
            Restart::Nobody => Vec::new(),
            Restart::One => vec![side[0]],
            Restart::All => side.to_vec(),
        };
        let restarted = [(sides.0, restarts[0]), (sides.1, restarts[1])].map(restarted);
        let restarted = restarted.concat();
        self.kill(&restarted, World::crash);
        self.start_all(&restarted);
        self.halts(cluster);
        self.checker.write(self.world, cluster);
        self.run_for(PROBE_ROUNDS);
        self.world.heal();
        self.await_ready(cluster);
    }

    fn replicate_all(&mut self) {
        (0..self.clusters.len()).for_each(|it| self.replicate(it));
    }

    /// Writes through every ready node, and waits until all of them have all writes.
    fn replicate(&mut self, cluster: usize) {
        self.checker.write(self.world, cluster);
        assert!(
            self.wait(TIMEOUT, |it| it.checker.unreplicated(cluster).is_empty()),
            "a cluster stays split: not all nodes have {:?}",
            self.checker.unreplicated(cluster)
        );
    }

    /// Those of these nodes that a list of seeds would name.
    fn first_listed(&self, nodes: &[Machine]) -> Vec<Machine> {
        let count = self.setup.seed_kind.listed_nodes();
        nodes.iter().take(count).copied().collect()
    }

    fn shuffled_members(&mut self, cluster: usize) -> Vec<Machine> {
        let members = &self.clusters[cluster].members;
        let order = self.rng.shuffled(members.len());
        order.into_iter().map(|it| members[it]).collect()
    }

    fn all_members(&self) -> Vec<Machine> {
        let members = self.clusters.iter().flat_map(|it| &it.members);
        members.copied().collect()
    }
}

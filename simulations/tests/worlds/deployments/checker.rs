//! The properties of a deployment. The verdict depends only on the operator's actions, the injected
//! faults, and what clients and operators see: reads, messages, readiness and the log.
//!
//! - A ready node has every *replicated* write: one that clients have read on all ready nodes of its
//!   cluster. A write ceases to count when the plan stops or deletes the last node that has it.
//! - No client reads a value or receives a message of the other cluster, and no node is stopped by
//!   another.
//! - Without a mistake or an outage, and once it is corrected, every node becomes ready.
//! - Without a partition, every acknowledged write reaches all ready nodes, so halves merge.
//! - A node that waits says why.
//!
//! # Limits
//! No rule can keep them in these cases, because a node sees just what it would in a correct
//! deployment:
//!
//! 1. A node without a file, most of whose seeds' machines belong to the other cluster, looks like a
//!    new node of that one. The platform corrects the seeds before such a start.
//! 2. Most of the seeds' machines are cut off from every copy of a write. To them, that looks like a
//!    cold start with a minority missing. They may be ready without the write until the heal.
//! 3. A cluster starts without files, and most of its seeds are stale seeds of the other, whose probes
//!    then look like those of its own survivors. So after a move, the operator restarts the nodes
//!    without the old addresses, as the manual says.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt as _;
use headcount::{Event, Presence as _};
use headcount_simulations::{Server, ServerResult, World, with_state};
use tokio::time::interval;

use super::plan::CLUSTERS;
use super::platform::Machine;

/// The set to which clients add, and the topic on which they publish.
const KEY: &str = "players";

/// How often clients read and publish.
const CLIENT_INTERVAL: Duration = Duration::from_millis(500);

/// Members of the set, each of which begins with the name of its cluster.
type Writes = BTreeSet<String>;

/// The cluster of each machine's current process.
#[derive(Default)]
struct Tenants(BTreeMap<String, usize>);

pub(super) struct Checker {
    has_data_dir: bool,
    replicas: BTreeMap<Machine, Replica>,
    /// For each cluster, the replicated writes.
    replicated: [Writes; 2],
    writes: usize,
    next_read: Duration,
}

#[derive(Default)]
struct Replica {
    cluster: usize,
    is_running: bool,
    was_ready: bool,
    has_failed_to_start: bool,
    /// What clients have read there, and the node must still have in its memory or its file.
    writes: Writes,
}

/// The game server on each node, which exchanges messages with the others.
pub(super) async fn server(server: Server) -> ServerResult {
    let cluster = CLUSTERS[with_state(|it: &mut Tenants| it.0[server.name()])];
    let (node, presence) = (server.node(), server.presence());
    let mut messages = node.immediate().subscribe(KEY)?;
    let mut timer = interval(CLIENT_INTERVAL);
    loop {
        tokio::select! {
            biased;
            reason = node.stopped() => {
                panic!("a node is stopped: {} of {cluster}, {reason:?}", server.name())
            }
            Some(Event::Message { payload, .. }) = messages.recv() => assert!(
                payload == cluster,
                "the clusters mix: {} of {cluster} receives a message of {payload:?}",
                server.name()
            ),
            _ = timer.tick() => if node.ready().now_or_never().is_some() {
                presence.publish(KEY, cluster).await?;
            },
        }
    }
}

impl Checker {
    pub(super) fn new(has_data_dir: bool) -> Self {
        Self {
            has_data_dir,
            replicas: BTreeMap::new(),
            replicated: Default::default(),
            writes: 0,
            next_read: Duration::ZERO,
        }
    }

    pub(super) fn handle_start(&mut self, machine: Machine, cluster: usize) {
        with_state(|it: &mut Tenants| it.0.insert(machine.to_owned(), cluster));
        let replica = self.replicas.entry(machine).or_default();
        *replica = Replica {
            cluster,
            is_running: true,
            writes: std::mem::take(&mut replica.writes),
            ..Replica::default()
        };
    }

    pub(super) fn handle_start_error(&mut self, machine: Machine) {
        self.replica(machine).has_failed_to_start = true;
    }

    pub(super) fn handle_stop(&mut self, world: &World, machine: Machine) {
        if world.is_ready(machine) {
            self.read(world, machine);
        }
        let has_data_dir = self.has_data_dir;
        let replica = self.replica(machine);
        (replica.is_running, replica.was_ready) = (false, false);
        replica.writes.retain(|_| has_data_dir);
        self.forget_destroyed_writes();
    }

    pub(super) fn move_volume(&mut self, from: Machine, to: Machine) {
        let replica = self.replicas.remove(from).unwrap_or_default();
        self.replicas.insert(to, replica);
    }

    pub(super) fn destroy_volume(&mut self, machine: Machine) {
        self.replicas.remove(machine);
        self.forget_destroyed_writes();
    }

    /// Requires that the nodes that stop next hand their data to this one, which is joining.
    pub(super) fn expect_handover(&mut self, successor: Machine) {
        let cluster = self.replica(successor).cluster;
        self.replica(successor).writes = self.replicated[cluster].clone();
    }

    fn forget_destroyed_writes(&mut self) {
        for writes in &mut self.replicated {
            writes.retain(|write| self.replicas.values().any(|it| it.writes.contains(write)));
        }
    }

    /// Writes through each ready node of a cluster.
    pub(super) fn write(&mut self, world: &World, cluster: usize) {
        for machine in self.ready_nodes(cluster) {
            self.writes += 1;
            let write = format!("{} {}", CLUSTERS[cluster], self.writes);
            let added = world.read(machine, async |it| it.sadd(KEY, &write).await);
            assert_eq!(added, Ok(1), "a write fails: {write} on {machine}");
            self.replica(machine).writes.insert(write);
        }
    }

    /// Reads from the nodes that have just become ready, and from time to time from all.
    pub(super) fn observe(&mut self, world: &World, seed_machines: &[Vec<Machine>]) {
        let is_due = world.now() >= self.next_read;
        if is_due {
            self.next_read = world.now() + CLIENT_INTERVAL;
        }
        for machine in self.replicas.keys().copied().collect::<Vec<_>>() {
            let replica = self.replica(machine);
            if replica.is_running && (is_due || !replica.was_ready) && world.is_ready(machine) {
                replica.was_ready = true;
                let cluster = replica.cluster;
                self.check_writes(world, machine, &seed_machines[cluster]);
            }
        }
        for cluster in (0..seed_machines.len()).filter(|_| is_due) {
            let nodes = self.ready_nodes(cluster);
            let copies = nodes.iter().map(|it| self.replicas[it].writes.clone());
            let everywhere = copies.reduce(|one, other| &one & &other);
            self.replicated[cluster].extend(everywhere.unwrap_or_default());
        }
    }

    fn check_writes(&mut self, world: &World, machine: Machine, seed_machines: &[Machine]) {
        let cluster = self.replica(machine).cluster;
        let before = self.read(world, machine);
        let is_reachable = |other: Machine| other == machine || world.is_connected(machine, other);
        let reachable = seed_machines.iter().filter(|it| is_reachable(it)).count();
        // The second limit.
        let is_out_of_reach = |write: &String| {
            let mut holders = (self.replicas.iter()).filter(|(_, it)| it.writes.contains(write));
            2 * reachable > seed_machines.len()
                && !before.contains(write)
                && holders.all(|(holder, _)| !is_reachable(holder))
        };
        let missing = &(&self.replicated[cluster] | &before) - &self.replicas[machine].writes;
        assert!(
            missing.iter().all(is_out_of_reach),
            "a ready node lacks data: {machine} of {} has none of {missing:?}",
            CLUSTERS[cluster]
        );
        self.replicated[cluster].retain(|it| !missing.contains(it));
    }

    /// Reads the set on a ready node. Returns what the node was known to have before.
    fn read(&mut self, world: &World, machine: Machine) -> Writes {
        let members = world.read(machine, async |it| it.smembers(KEY).await);
        let members = members.unwrap().into_iter();
        let writes = members.map(|it| String::from_utf8_lossy(&it).into_owned());
        let replica = self.replica(machine);
        let before = std::mem::replace(&mut replica.writes, writes.collect());
        let cluster = CLUSTERS[replica.cluster];
        let foreign = replica.writes.iter().find(|it| !it.starts_with(cluster));
        assert!(
            foreign.is_none(),
            "the clusters mix: {machine} of {cluster} reads {foreign:?}"
        );
        before
    }

    /// The writes that a ready node of the cluster has, and that are not replicated.
    pub(super) fn unreplicated(&self, cluster: usize) -> Writes {
        let nodes = self.ready_nodes(cluster).into_iter();
        let writes: Writes = nodes
            .flat_map(|it| self.replicas[it].writes.clone())
            .collect();
        &writes - &self.replicated[cluster]
    }

    /// Checks that an operator who looks at a node that is not ready learns why.
    pub(super) fn check_explanation(&self, world: &World, machine: Machine) {
        let log = world.log(machine);
        assert!(
            self.replicas[machine].has_failed_to_start
                || log.iter().any(|line| line.contains("is waiting")),
            "a waiting node does not say why: {machine} has logged {log:?}"
        );
    }

    fn ready_nodes(&self, cluster: usize) -> Vec<Machine> {
        let replicas = self.replicas.iter();
        let ready = replicas.filter(|(_, it)| it.cluster == cluster && it.was_ready);
        ready.map(|(machine, _)| *machine).collect()
    }

    fn replica(&mut self, machine: Machine) -> &mut Replica {
        self.replicas.get_mut(machine).unwrap()
    }
}

//! Graceful stops leave the remaining nodes able to elect a leader.

use headcount_cluster::GoneReason;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::cluster::PersistentCluster;
use super::majority::{ORDERS, cluster, next_ticket, start};
use crate::format::atomic::AtomicReply;
use crate::protocol::{Remedy, State};

/// Steps of a [`Shutdown`] in one gossip round, for each node.
const STEPS_PER_ROUND: usize = 40;

/// Nodes that leave while frames and disk writes complete in a random order.
struct Shutdown {
    cluster: PersistentCluster,
    rng: SmallRng,
    /// Each node that is to leave, with the step in which it begins.
    leaves: Vec<(usize, usize)>,
    /// For each node, the chance that a write completes in one of its steps.
    disk_speeds: Vec<f64>,
    steps: usize,
}

impl Shutdown {
    fn new(seed: u64, nodes: usize, leaving: usize) -> Self {
        println!("seed {seed}: {leaving} of {nodes} nodes leave");
        let mut cluster = cluster(nodes, 0);
        assert_ticket(&mut cluster, 1);
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut order = cluster.running();
        // Otherwise the oldest leave, which are the voters.
        if rng.random() {
            order.shuffle(&mut rng);
        }
        let spread = nodes * [2, 30, 60, 120].choose(&mut rng).unwrap();
        let leaves = order[..leaving].iter();
        let leaves = leaves
            .map(|node| (*node, rng.random_range(0..spread)))
            .collect();
        let disk_speeds = (0..nodes)
            .map(|_| if rng.random() { 0.1 } else { 0.8 })
            .collect();
        Self {
            cluster,
            rng,
            leaves,
            disk_speeds,
            steps: 0,
        }
    }

    fn finish(mut self) -> PersistentCluster {
        while !self.leaves.is_empty() {
            let rounds = self.steps / (STEPS_PER_ROUND * self.cluster.nodes.len());
            assert!(rounds < 25, "{:?} cannot leave", self.leaves);
            self.step();
        }
        self.cluster
    }

    fn step(&mut self) {
        let cluster = &mut self.cluster;
        let running = cluster.running();
        let node = *running.choose(&mut self.rng).unwrap();
        self.steps += 1;
        if self
            .steps
            .is_multiple_of(STEPS_PER_ROUND * cluster.nodes.len())
        {
            cluster.now = cluster.now.plus_ms(200);
            for node in &running {
                cluster.gossip(*node);
            }
        }
        let now = cluster.now;
        let is_leaving = self
            .leaves
            .iter()
            .any(|(it, at)| *it == node && *at <= self.steps);
        if is_leaving && !cluster.nodes[node].closed {
            cluster.nodes[node].close();
        }
        for other in running {
            while self.rng.random_bool(0.7)
                && (cluster.deliver(other, node, false) || cluster.deliver(other, node, true))
            {
            }
        }
        if self.rng.random_bool(self.disk_speeds[node])
            && let Some(write) = cluster.nodes[node].take_log_write()
        {
            cluster.write_log(node, &write);
            cluster.nodes[node].handle_log_saved(&write);
        }
        while cluster.nodes[node].work(now) {}
        cluster.transmit(node, usize::MAX);
        if is_leaving && cluster.nodes[node].is_flushed() {
            self.stop(node);
        }
    }

    fn stop(&mut self, node: usize) {
        let cluster = &mut self.cluster;
        self.leaves.retain(|(it, _)| *it != node);
        for other in cluster.running() {
            while cluster.deliver(node, other, false) {}
        }
        cluster.persist(node);
        cluster.crash(node);
        let (member, now) = (cluster.members[node].clone(), cluster.now);
        for other in cluster.running() {
            cluster.nodes[other].handle_member_gone(&member, GoneReason::Left, now);
        }
    }
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("PROPTEST_CASES").map_or(256, |it| it.parse().unwrap())
}

#[track_caller]
fn assert_ticket(cluster: &mut PersistentCluster, expected: i64) {
    cluster.flush();
    let node = cluster.running()[0];
    assert_eq!(
        next_ticket(cluster, node),
        Ok(AtomicReply::Number(expected))
    );
}

#[test]
#[ignore = "slow"]
fn the_remaining_nodes_serve_however_the_leaves_overlap() {
    let sizes = [
        (3, 2),
        (10, 5),
        (5, 4),
        (6, 5),
        (5, 3),
        (2, 1),
        (7, 6),
        (4, 2),
    ];
    for (seed, (nodes, leaving)) in seeds().zip(sizes.into_iter().cycle()) {
        assert_ticket(&mut Shutdown::new(seed, nodes, leaving).finish(), 2);
    }
}

#[test]
fn a_cluster_serves_again_after_any_graceful_shutdown() {
    for (seed, nodes) in seeds().zip([2, 3, 3, 6].into_iter().cycle()) {
        let mut cluster = Shutdown::new(seed, nodes, nodes).finish();
        (0..nodes).for_each(|node| start(&mut cluster, node));
        assert_ticket(&mut cluster, 2);
        assert!(!cluster.nodes.iter().any(State::has_recovered));
    }
}

#[test]
#[ignore = "slow"]
fn two_of_three_serve_when_one_restarts_while_another_crashes() {
    for [restarted, crashed, _] in ORDERS {
        for crashes_first in [false, true] {
            let mut cluster = cluster(3, 0);
            assert_ticket(&mut cluster, 1);
            if crashes_first {
                cluster.crash(crashed);
                assert_ticket(&mut cluster, 2);
                cluster.leave(restarted);
            } else {
                cluster.leave(restarted);
                assert_ticket(&mut cluster, 2);
                kill(&mut cluster, crashed);
            }
            start(&mut cluster, restarted);
            assert_ticket(&mut cluster, 3);
        }
    }
}

#[test]
fn a_voter_that_has_left_is_removed_at_once_and_is_not_missing() {
    let mut cluster = cluster(3, 0);
    cluster.leave(0);
    assert_eq!(cluster.nodes[1].voters().unwrap().names.len(), 2);
    assert_ticket(&mut cluster, 1);
    assert_eq!(cluster.nodes[1].health(true, false).conditions, []);
}

/// Crashes a node, whose exit the others notice.
fn kill(cluster: &mut PersistentCluster, node: usize) {
    let origin = cluster.origin(node);
    for state in &mut cluster.nodes {
        state.handle_member_exited(origin);
    }
    cluster.crash(node);
}

#[test]
fn survivors_await_the_disks_of_killed_voters_only_if_they_are_fewer_than_half() {
    let mut cluster = cluster(4, 0);
    assert_ticket(&mut cluster, 1);
    (0..2).for_each(|node| kill(&mut cluster, node));
    assert_ticket(&mut cluster, 2);
    start(&mut cluster, 0);
    assert_ticket(&mut cluster, 3);
    kill(&mut cluster, 0);
    kill(&mut cluster, 2);
    cluster.run_rounds(1);
    next_ticket(&mut cluster, 3).unwrap_err();
    let awaited = cluster.nodes[3].exited_voters_awaited_for_disks();
    assert_eq!(awaited, [0, 2].map(|it| cluster.members[it].node.clone()));
    start(&mut cluster, 2);
    assert_ticket(&mut cluster, 4);
}

#[test]
fn the_logs_of_a_leader_that_stopped_during_its_own_removal_elect_a_leader() {
    for writes in 1..5 {
        let mut cluster = cluster(2, 0);
        assert_ticket(&mut cluster, 1);
        let leader = usize::from(cluster.nodes[1].is_leader());
        cluster.nodes[leader].propose_own_removal();
        for node in [leader, 1 - leader].into_iter().cycle().take(writes) {
            (*cluster).flush();
            let write = cluster.nodes[node].take_log_write().unwrap();
            cluster.write_log(node, &write);
            cluster.nodes[node].handle_log_saved(&write);
        }
        cluster.crash_all();
        (0..2).for_each(|node| start(&mut cluster, node));
        cluster.run_rounds(30);
        assert_ticket(&mut cluster, 2);
        assert!(!cluster.nodes.iter().any(State::has_recovered));
    }
}

#[test]
#[ignore = "slow"]
fn the_named_remedies_end_every_outage_after_an_interrupted_shutdown() {
    let mut followed = 0;
    // Few shutdowns need a remedy.
    for (seed, nodes) in (0..seeds().end.max(12)).zip([3, 4, 7].into_iter().cycle()) {
        let mut shutdown = Shutdown::new(seed, nodes, nodes - 1 - seed as usize % 2);
        (0..shutdown.rng.random_range(0..150 * nodes)).for_each(|_| shutdown.step());
        let Shutdown {
            mut cluster,
            mut rng,
            ..
        } = shutdown;
        cluster.crash_all();
        for node in (0..nodes).filter(|node| *node == nodes - 1 || rng.random()) {
            start(&mut cluster, node);
        }
        if cluster.waits_for_files(nodes - 1) {
            for absent in cluster.nodes[nodes - 1].absent_persistent_nodes() {
                cluster.nodes[nodes - 1].forget_node(&absent).unwrap();
            }
        }
        for _ in 0..2 {
            cluster.run_rounds(45);
            for node in cluster.running() {
                for remedy in cluster.nodes[node].remedies() {
                    match remedy {
                        Remedy::StartOrForget(name) => {
                            cluster.nodes[node].forget_node(&name).unwrap();
                        }
                        Remedy::Proceed => assert!(cluster.nodes[node].proceed()),
                        other => panic!("{other:?}"),
                    }
                    followed += 1;
                }
                cluster.flush();
            }
        }
        next_ticket(&mut cluster, nodes - 1).unwrap();
    }
    assert!(followed > 0);
}

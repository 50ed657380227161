//! Which data files may found a cluster after all nodes have stopped.

use headcount_cluster::GoneReason;

use super::cluster::PersistentCluster;
use super::majority::ORDERS;
use crate::protocol::tests::topics::resumption::texts;
use crate::protocol::{FileWait, StartupWait};

/// Starts a node, and returns whether the running nodes become ready.
fn becomes_ready(cluster: &mut PersistentCluster, node: usize) -> bool {
    cluster.restore(node);
    cluster.join(node);
    cluster.run_rounds(25);
    let is_ready = cluster.nodes[node].ready().is_some();
    for other in cluster.running() {
        assert_eq!(cluster.nodes[other].ready().is_some(), is_ready);
        assert_eq!(cluster.nodes[other].startup_wait().is_none(), is_ready);
    }
    is_ready
}

fn stopped_in_turn(order: [usize; 3]) -> PersistentCluster {
    let mut cluster = PersistentCluster::new(3);
    for node in order {
        cluster.incrby(node, "k", 1);
        cluster.leave(node);
    }
    cluster
}

#[test]
fn the_cluster_returns_with_the_node_that_left_last_and_not_before() {
    for (stops, starts) in ORDERS
        .iter()
        .flat_map(|it| ORDERS.map(|other| (*it, other)))
    {
        let mut cluster = stopped_in_turn(stops);
        let mut has_last = false;
        for node in starts {
            has_last |= node == stops[2];
            let is_ready = becomes_ready(&mut cluster, node);
            assert_eq!(is_ready, has_last, "{stops:?} {starts:?}");
            assert!(!is_ready || cluster.get(node, "k").unwrap() == "3");
        }
    }
}

#[test]
fn after_a_crash_of_all_the_cluster_returns_with_most_of_them() {
    for starts in ORDERS {
        let mut cluster = PersistentCluster::new(3);
        cluster.crash_all();
        let ready = starts.map(|node| becomes_ready(&mut cluster, node));
        assert_eq!(ready, [false, true, true]);
    }
}

#[test]
fn after_a_simultaneous_stop_the_first_node_or_most_are_enough() {
    for starts in ORDERS {
        let mut cluster = PersistentCluster::new(3);
        (0..3).for_each(|node| drop(cluster.nodes[node].close()));
        cluster.flush();
        cluster.persist_all();
        cluster.crash_all();
        let ready = starts.map(|node| becomes_ready(&mut cluster, node));
        assert_eq!(ready, [starts[0] == 0, true, true]);
    }
}

#[test]
fn the_survivor_of_a_scale_down_restarts_alone_even_if_the_others_were_killed() {
    let mut cluster = PersistentCluster::new(3);
    cluster.leave(2);
    cluster.crash(1);
    let (killed, now) = (cluster.members[1].clone(), cluster.now);
    cluster.nodes[0].handle_member_gone(&killed, GoneReason::Reported, now);
    for _ in 0..2 {
        cluster.leave(0);
        assert!(becomes_ready(&mut cluster, 0));
    }
}

#[test]
fn a_node_that_left_behind_a_partition_is_not_the_last() {
    let mut cluster = PersistentCluster::new(3);
    cluster.mark_down(0);
    cluster.leave(0);
    cluster.crash_all();
    assert!(!becomes_ready(&mut cluster, 0));
}

#[test]
fn forget_and_proceed_end_the_wait_on_any_of_the_waiting_nodes() {
    for (operated, forgets) in [(0, true), (1, true), (0, false), (1, false)] {
        let mut cluster = stopped_in_turn([0, 1, 2]);
        assert!(!becomes_ready(&mut cluster, 0) && !becomes_ready(&mut cluster, 1));
        let last = cluster.members[2].node.clone();
        let wait = StartupWait::Files(FileWait::Outlasted(vec![last.clone()]));
        assert_eq!(cluster.nodes[operated].startup_wait(), Some(wait));
        if forgets {
            cluster.nodes[operated].forget_node(&last).unwrap();
        } else {
            assert!(cluster.nodes[operated].proceed());
        }
        cluster.run_rounds(30);
        assert!((0..2).all(|node| cluster.nodes[node].ready().is_some()));
        assert_eq!(cluster.get(0, "k").unwrap(), "2");
    }
}

#[test]
fn a_restored_node_holds_its_early_messages_for_the_subscribers() {
    let mut cluster = PersistentCluster::new(2);
    let mailbox = cluster.subscribe(0, "t");
    cluster.leave(1);
    cluster.restore(1);
    cluster.nodes[1].publish(b"t", b"early").unwrap();
    cluster.join(1);
    cluster.run_rounds(5);
    assert_eq!(texts(&mailbox), ["early"]);
}

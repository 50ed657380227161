//! Slow disks: one delays no command, and its node does not lead.

use super::cluster::PersistentCluster;
use super::majority::{cluster, increment, next_ticket, start};
use crate::format::atomic::AtomicReply;
use crate::format::dot::Owner;
use crate::protocol::atomic::CallStart;
use crate::protocol::{LogWrite, RoundStart, State};
use crate::telemetry::health::SlowCause;

fn leader(cluster: &PersistentCluster) -> usize {
    cluster.nodes.iter().position(State::is_leader).unwrap()
}

/// Delivers frames until nothing is left, while only these nodes save their logs.
fn flush_with_disks(cluster: &mut PersistentCluster, disks: &[usize]) {
    let mut has_written = true;
    while std::mem::take(&mut has_written) {
        (**cluster).flush();
        for node in disks {
            if let Some(write) = cluster.nodes[*node].take_log_write() {
                cluster.write_log(*node, &write);
                cluster.nodes[*node].handle_log_saved(&write);
                has_written = true;
            }
        }
    }
}

#[test]
fn a_command_returns_when_any_two_of_three_disks_have_it() {
    for (offsets, returns) in [
        (&[1, 2][..], true),
        (&[0, 1], true),
        (&[1], false),
        (&[0], false),
    ] {
        let mut cluster = cluster(3, 3);
        let (leader, now) = (leader(&cluster), cluster.now);
        let disks: Vec<_> = offsets.iter().map(|it| (leader + it) % 3).collect();
        let Ok(CallStart::Pending { mut outcome, .. }) =
            cluster.nodes[leader].call(increment(), now)
        else {
            panic!("it needs a round");
        };
        flush_with_disks(&mut cluster, &disks);
        assert_eq!(
            outcome.try_recv().unwrap().is_some(),
            returns,
            "{offsets:?}"
        );
        if returns {
            // The leader's data file may now be ahead of its log.
            cluster.persist(leader);
            cluster.crash_all();
            start(&mut cluster, leader);
            start(&mut cluster, (leader + 2) % 3);
            assert_eq!(
                next_ticket(&mut cluster, leader),
                Ok(AtomicReply::Number(2))
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn beyond_32_mib_of_unwritten_entries_the_leader_waits_for_its_disk() {
    let mut cluster = cluster(3, 3);
    let (leader, now, value) = (leader(&cluster), cluster.now, vec![b'x'; 4 << 20]);
    let mut run_round = |disks: &[usize]| {
        let started = cluster.nodes[leader].run_round(now, |state| {
            (state.replica.set(Owner::SHARED, b"k", &value, None, now)).unwrap();
        });
        flush_with_disks(&mut cluster, disks);
        matches!(started, RoundStart::Executed(()))
    };
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    assert_eq!((0..20).take_while(|_| run_round(&followers)).count(), 8);
    assert!(!run_round(&[0, 1, 2]));
}

/// Runs 20 s with a command in each gossip round, in which a write to these disks takes a second.
fn run_with_slow_disks(cluster: &mut PersistentCluster, slow: &[usize]) {
    let fast: Vec<_> = (0..3).filter(|it| !slow.contains(it)).collect();
    let mut writes: [Option<LogWrite>; 3] = Default::default();
    let mut calls = Vec::new();
    for round in 0..100 {
        (0..4).for_each(|_| cluster.advance(50));
        let now = cluster.now;
        calls.push(cluster.nodes[0].call(increment(), now));
        (0..3).for_each(|node| cluster.gossip(node));
        for node in slow.iter().copied().filter(|it| (round + it) % 5 == 0) {
            if let Some(write) = writes[node].take() {
                cluster.write_log(node, &write);
                cluster.nodes[node].handle_log_saved(&write);
            }
            writes[node] = cluster.nodes[node].take_log_write();
        }
        flush_with_disks(cluster, &fast);
    }
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_unless_the_others_are_no_better() {
    for (slow_disks, is_replaced) in [(1, true), (2, false), (3, false)] {
        let mut cluster = cluster(3, 3);
        let first = leader(&cluster);
        let slow: Vec<_> = (first..first + slow_disks).map(|it| it % 3).collect();
        run_with_slow_disks(&mut cluster, &slow);
        assert_eq!(
            leader(&cluster) != first,
            is_replaced,
            "{slow_disks} slow disks"
        );
        let causes: Vec<_> = cluster.nodes[0].slow_nodes().into_values().collect();
        assert_eq!(
            causes,
            Vec::from_iter(is_replaced.then_some(SlowCause::Disk))
        );
    }
}

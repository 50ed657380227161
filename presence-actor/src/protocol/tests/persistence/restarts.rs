//! State does not grow with restarts: origins leave the version vector while their entries remain,
//! and counter contributions are folded.

use super::cluster::PersistentCluster;
use crate::format::dot::Owner;
use crate::protocol::tests::world::member;
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::{Limits, TOMBSTONE_RETENTION};

/// A counter of 111, by two dormant origins of 100 and 11, which the next increment folds.
fn with_foldable_counter(limits: &Limits) -> PersistentCluster {
    let mut cluster = PersistentCluster::with_limits(3, limits, super::cluster::SMALL);
    for by in [100, 11] {
        cluster.incrby(0, "k", by);
        cluster.redeploy(0);
    }
    assert_eq!(cluster.entry_count(0, "k"), 2);
    cluster
}

#[test]
#[ignore = "slow"]
fn a_thousand_restarts_keep_vectors_counters_and_files_small() {
    let mut cluster = PersistentCluster::with_limits(3, &Limits::default(), BatchSizes::default());
    // This origin is never restarted, and its entry is the oldest.
    cluster.incrby(2, "total", 1);
    let mut sizes = Vec::new();
    for incarnation in 0..1000 {
        let (node, now) = (incarnation % 2, cluster.now);
        cluster.incrby(node, "total", 1);
        cluster.nodes[node]
            .replica
            .hincrby(Owner::SHARED, b"scores", b"alice", 2, now)
            .unwrap();
        cluster.sadd(node, "players", "alice");
        cluster.set(node, &incarnation.to_string(), "lasts");
        cluster.rewrite(node);
        sizes.push(cluster.files[node].pages.concat().len());
        cluster.leave(node);
        cluster.start(node);
        cluster.run_rounds(60);
    }
    assert_eq!(cluster.get_on_all("total").unwrap(), "1001");
    assert_eq!(
        cluster.nodes[0]
            .hget(b"scores", b"alice", cluster.now)
            .unwrap()
            .unwrap(),
        "2000"
    );
    for node in 0..3 {
        let entries = ["total", "scores", "players"].map(|key| cluster.entry_count(node, key));
        let origins = cluster.nodes[node].stats().origins;
        assert!(
            entries.iter().all(|entries| *entries <= 5) && origins <= 6,
            "{entries:?} entries, {origins} origins"
        );
    }
    assert!(
        sizes[999] - sizes[9] < 990 * 48,
        "a restart adds only a key and a number: {} bytes",
        sizes[999]
    );
    let joiner = cluster.add(member(3, 1), Limits::default());
    cluster.run_rounds(5);
    assert_eq!(cluster.nodes[joiner].digest(), cluster.nodes[0].digest());
    assert!(cluster.nodes[joiner].stats().origins <= 7);
    cluster.check_invariants();
}

#[test]
fn a_fold_changes_the_outcome_of_no_concurrent_command() {
    type Command = fn(&mut PersistentCluster);
    let commands: [(Command, &str); 3] = [
        (|cluster| assert_eq!(cluster.incrby(1, "k", 1), 112), "1112"),
        (|cluster| assert_eq!(cluster.del(1, "k"), 1), "1000"),
        (|cluster| cluster.set(1, "k", "7"), "1007"),
    ];
    for oplog_bytes in [0, 1 << 20] {
        for (command, outcome) in commands {
            let mut cluster = with_foldable_counter(&Limits {
                oplog_bytes,
                ..Limits::default()
            });
            cluster.isolate(0);
            assert_eq!(cluster.incrby(0, "k", 1000), 1111);
            assert_eq!(
                cluster.entry_count(0, "k"),
                2,
                "one entry is new, and two were folded into one"
            );
            command(&mut cluster);
            cluster.run_rounds(3);
            cluster.link(0, 1);
            cluster.link(0, 2);
            cluster.settle();
            assert_eq!(cluster.get_on_all("k").unwrap(), outcome);
            cluster.assert_converged();
        }
    }
}

#[test]
fn a_fold_keeps_the_value_and_deadline_of_a_dormant_origin() {
    let mut cluster = PersistentCluster::new(1);
    let now = cluster.now;
    cluster.set(0, "set", "50");
    cluster.incrby(0, "mortal", 50);
    cluster.nodes[0]
        .replica
        .expire(b"mortal", 1000, now)
        .unwrap();
    for incarnation in 1..6 {
        assert_eq!(
            ["set", "mortal"].map(|key| cluster.incrby(0, key, 1)),
            [50 + incarnation; 2]
        );
        cluster.redeploy(0);
    }
    assert_eq!(cluster.entry_count(0, "set"), 4);
    cluster.advance(1_000_000);
    assert_eq!(cluster.get(0, "mortal"), None);
}

#[test]
fn nodes_that_run_alone_in_turn_count_nothing_twice_even_after_forget() {
    for forgets_absent in [false, true] {
        let mut cluster = with_foldable_counter(&Limits::default());
        (0..3).for_each(|node| cluster.leave(node));
        for node in 0..3 {
            cluster.start(node);
            for absent in cluster.nodes[node]
                .absent_persistent_nodes()
                .iter()
                .filter(|_| forgets_absent)
            {
                cluster.nodes[node].forget_node(absent).unwrap();
            }
            for _ in 0..3 {
                cluster.incrby(node, "k", 1000);
                cluster.redeploy(node);
            }
            cluster.leave(node);
        }
        (0..3).for_each(|node| cluster.start(node));
        cluster.settle();
        assert_eq!(cluster.get_on_all("k").unwrap(), "9111");
    }
}

#[test]
fn origins_level_off_while_a_lost_file_is_missing_and_it_can_still_return() {
    let mut cluster = PersistentCluster::with_limits(3, &Limits::default(), BatchSizes::default());
    cluster.incrby(2, "k", 100);
    cluster.sadd(2, "players", "alice");
    cluster.run_rounds(5);
    cluster.isolate(2);
    cluster.incrby(2, "k", 10);
    cluster.persist_all();
    cluster.crash(2);
    (0..2).for_each(|node| cluster.mark_gone_at(node, 2));
    cluster.run_rounds(5);
    cluster.srem(0, "players", "alice");
    for _ in 0..5 {
        cluster.incrby(1, "k", 1);
        cluster.redeploy(1);
    }
    assert!(cluster.nodes[0].is_missing_files());
    assert!(cluster.nodes[0].stats().origins >= 8);
    for _ in 0..2 {
        for node in [0, 1] {
            let uptime = &mut cluster.nodes[node].replica.uptime;
            uptime.advance(TOMBSTONE_RETENTION);
        }
        cluster.run_rounds(100);
    }
    assert!(cluster.nodes[0].stats().origins <= 3);
    cluster.incrby(1, "k", 1);
    cluster.start(2);
    cluster.settle();
    assert_eq!(cluster.get_on_all("k").unwrap(), "116");
    assert!(cluster.smembers_on_all("players").is_empty());
}

#[test]
fn a_contribution_that_was_reset_concurrently_is_not_a_fold_target() {
    let mut cluster = PersistentCluster::new(3);
    cluster.incrby(0, "k", 5);
    cluster.flush();
    cluster.isolate(1);
    cluster.del(1, "k");
    cluster.incrby(1, "k", 100);
    cluster.advance(10);
    cluster.fill(0, "others", 5);
    cluster.incrby(0, "k", 1);
    cluster.incrby(0, "k", 10);
    cluster.flush();
    cluster.link(0, 1);
    cluster.link(1, 2);
    cluster.settle();
    (0..2).for_each(|node| cluster.redeploy(node));
    cluster.incrby(2, "k", 1000);
    cluster.settle();
    assert_eq!(cluster.get_on_all("k").unwrap(), "1111");
}

#[test]
fn short_incarnations_of_a_single_node_do_not_accumulate() {
    let mut cluster = PersistentCluster::new(1);
    for incarnation in 1..=50 {
        assert_eq!(cluster.incrby(0, "k", 1), incarnation);
        cluster.leave(0);
        cluster.restore(0);
        cluster.join(0);
        cluster.flush();
    }
    // The origins are those of the node and of its term.
    assert_eq!(
        (
            cluster.entry_count(0, "k"),
            cluster.nodes[0].stats().origins
        ),
        (2, 2)
    );
}

//! State does not grow with restarts: origins leave the version vector while their entries remain, and counter
//! contributions are folded.

use super::fleet::Fleet;
use crate::core::tests::world::member;
use crate::dot::Owner;
use crate::limits::Limits;
use crate::portions::Portions;

/// A counter of 111, by two dormant origins of 100 and 11, which the next increment folds.
fn foldable(limits: &Limits) -> Fleet {
    let mut fleet = Fleet::with(3, limits, super::fleet::SMALL);
    for by in [100, 11] {
        fleet.incrby(0, "k", by);
        fleet.deploy(0);
    }
    assert_eq!(fleet.rows(0, "k"), 2);
    fleet
}

#[test]
fn a_thousand_restarts_keep_vectors_counters_and_files_small() {
    let mut fleet = Fleet::with(3, &Limits::default(), Portions::default());
    // This origin is never restarted, and its entry is the oldest.
    fleet.incrby(2, "total", 1);
    let mut sizes = Vec::new();
    for life in 0..1000 {
        let (node, now) = (life % 2, fleet.now);
        fleet.incrby(node, "total", 1);
        fleet.nodes[node].replica.hincrby(Owner::SHARED, b"scores", b"alice", 2, now).unwrap();
        fleet.sadd(node, "players", "alice");
        fleet.set(node, &life.to_string(), "lasts");
        fleet.rewrite(node);
        sizes.push(fleet.files[node].pages.concat().len());
        fleet.leave(node);
        fleet.start(node);
        fleet.rounds(60);
    }
    assert_eq!(fleet.everywhere("total").unwrap(), "1001");
    assert_eq!(fleet.nodes[0].hget(b"scores", b"alice", fleet.now).unwrap().unwrap(), "2000");
    for node in 0..3 {
        let rows = ["total", "scores", "players"].map(|key| fleet.rows(node, key));
        let origins = fleet.nodes[node].stats().origins;
        assert!(rows.iter().all(|rows| *rows <= 5) && origins <= 6, "{rows:?} entries, {origins} origins");
    }
    assert!(sizes[999] - sizes[9] < 990 * 48, "a restart adds only a key and a number: {} bytes", sizes[999]);
    let joiner = fleet.add(member(3, 1), Limits::default());
    fleet.rounds(5);
    assert_eq!(fleet.nodes[joiner].digest(), fleet.nodes[0].digest());
    assert!(fleet.nodes[joiner].stats().origins <= 7);
    fleet.check_invariants();
}

#[test]
fn a_fold_changes_the_outcome_of_no_concurrent_command() {
    type Command = fn(&mut Fleet);
    let commands: [(Command, &str); 3] = [
        (|fleet| assert_eq!(fleet.incrby(1, "k", 1), 112), "1112"),
        (|fleet| assert_eq!(fleet.del(1, "k"), 1), "1000"),
        (|fleet| fleet.set(1, "k", "7"), "1007"),
    ];
    for oplog_bytes in [0, 1 << 20] {
        for (command, outcome) in commands {
            let mut fleet = foldable(&Limits { oplog_bytes, ..Limits::default() });
            fleet.isolate(0);
            assert_eq!(fleet.incrby(0, "k", 1000), 1111);
            assert_eq!(fleet.rows(0, "k"), 2, "one entry is new, and two were folded into one");
            command(&mut fleet);
            fleet.rounds(3);
            fleet.link(0, 1);
            fleet.link(0, 2);
            fleet.settle();
            assert_eq!(fleet.everywhere("k").unwrap(), outcome);
            fleet.assert_converged();
        }
    }
}

#[test]
fn a_fold_keeps_the_value_and_deadline_of_a_dormant_origin() {
    let mut fleet = Fleet::new(1);
    let now = fleet.now;
    fleet.set(0, "set", "50");
    fleet.incrby(0, "mortal", 50);
    fleet.nodes[0].replica.expire(b"mortal", 1000, now).unwrap();
    for life in 1..6 {
        assert_eq!(["set", "mortal"].map(|key| fleet.incrby(0, key, 1)), [50 + life; 2]);
        fleet.deploy(0);
    }
    assert_eq!(fleet.rows(0, "set"), 4);
    fleet.pass(1_000_000);
    assert_eq!(fleet.get(0, "mortal"), None);
}

#[test]
fn nodes_that_run_alone_in_turn_count_nothing_twice_even_after_forget() {
    for writes_off in [false, true] {
        let mut fleet = foldable(&Limits::default());
        (0..3).for_each(|node| fleet.leave(node));
        for node in 0..3 {
            fleet.start(node);
            for absent in fleet.nodes[node].absent_keepers().iter().filter(|_| writes_off) {
                fleet.nodes[node].forget_node(absent).unwrap();
            }
            for _ in 0..3 {
                fleet.incrby(node, "k", 1000);
                fleet.deploy(node);
            }
            fleet.leave(node);
        }
        (0..3).for_each(|node| fleet.start(node));
        fleet.settle();
        assert_eq!(fleet.everywhere("k").unwrap(), "9111");
    }
}

#[test]
fn a_contribution_that_was_reset_concurrently_is_not_a_fold_target() {
    let mut fleet = Fleet::new(3);
    fleet.incrby(0, "k", 5);
    fleet.flush();
    fleet.isolate(1);
    fleet.del(1, "k");
    fleet.incrby(1, "k", 100);
    fleet.pass(10);
    fleet.fill(0, "others", 5);
    fleet.incrby(0, "k", 1);
    fleet.incrby(0, "k", 10);
    fleet.flush();
    fleet.link(0, 1);
    fleet.link(1, 2);
    fleet.settle();
    (0..2).for_each(|node| fleet.deploy(node));
    fleet.incrby(2, "k", 1000);
    fleet.settle();
    assert_eq!(fleet.everywhere("k").unwrap(), "1111");
}

#[test]
fn short_incarnations_of_a_single_node_do_not_accumulate() {
    let mut fleet = Fleet::new(1);
    for life in 1..=50 {
        assert_eq!(fleet.incrby(0, "k", 1), life);
        fleet.leave(0);
        fleet.restore(0);
        fleet.meet(0);
    }
    assert_eq!((fleet.rows(0, "k"), fleet.nodes[0].stats().origins), (2, 1));
}

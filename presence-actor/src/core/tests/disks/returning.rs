//! A node rejoins from its file: it contributes the writes that only it has, and resurrects nothing that was removed.

use std::time::Duration;

use super::fleet::{FORGETTING_ROUNDS, Fleet, SMALL};
use crate::core::tests::tombstones;
use crate::dot::Owner;
use crate::error::{Error, TryAgain};
use crate::limits::MAX_UNSAVED_BYTES;

fn absent(fleet: &Fleet, node: usize) -> Vec<String> {
    fleet.nodes[node].absent_keepers().iter().map(ToString::to_string).collect()
}

#[test]
fn shared_entries_are_restored_and_owned_ones_only_while_their_owner_runs() {
    let mut fleet = Fleet::new(2);
    fleet.sadd(0, "k", "shared");
    fleet.sadd_as(Owner::NODE, 0, "k", "of n0");
    fleet.sadd_as(Owner::NODE, 1, "k", "of n1");
    fleet.flush();
    fleet.save_all();
    fleet.crash(0);
    fleet.start(0);
    assert_eq!(fleet.members_everywhere("k"), ["of n1", "shared"]);
    assert_eq!(fleet.nodes[0].stats().snapshots_loaded, 0, "the file and the peer's log have it all");
    fleet.crash_all();
    fleet.start(0);
    assert_eq!(fleet.smembers(0, "k"), ["shared"]);
    fleet.start(1);
    assert_eq!([fleet.rows(0, "k"), fleet.rows(1, "k")], [1, 1]);
}

#[test]
fn removals_by_forgotten_origins_apply_to_an_old_file_in_any_start_order() {
    for order in [[0, 1], [1, 0]] {
        let mut fleet = Fleet::new(2);
        fleet.sadd(0, "k", "removed");
        fleet.sadd(0, "k", "stays");
        fleet.leave(0);
        fleet.deploy(1);
        fleet.srem(1, "k", "removed");
        fleet.deploy(1);
        assert_eq!(fleet.nodes[1].stats().origins, 1);
        fleet.rewrite(1);
        fleet.leave(1);
        for node in order {
            fleet.start(node);
            fleet.rounds(FORGETTING_ROUNDS);
        }
        assert_eq!(fleet.members_everywhere("k"), ["stays"]);
        fleet.assert_converged();
    }
}

#[test]
fn a_file_that_lacks_only_a_forgotten_origin_is_brought_up_to_date() {
    let mut fleet = Fleet::new(2);
    fleet.set(0, "k", "v");
    fleet.leave(1);
    fleet.start(1);
    fleet.rounds(FORGETTING_ROUNDS);
    fleet.save(1);
    let backup = fleet.files[1].pages.clone();
    fleet.crash(1);
    fleet.start(1);
    fleet.del(1, "k");
    fleet.flush();
    fleet.crash(1);
    fleet.restart_knowing(1, &[0]);
    fleet.rounds(FORGETTING_ROUNDS);
    fleet.crash(1);
    fleet.files[1].pages = backup;
    fleet.start(1);
    assert_eq!(fleet.everywhere("k"), None);
}

#[test]
fn a_counter_deleted_meanwhile_keeps_only_unreplicated_increments() {
    let mut fleet = Fleet::new(2);
    fleet.incrby(0, "k", 5);
    fleet.flush();
    fleet.incrby(0, "k", 1);
    fleet.save_all();
    fleet.crash_all();
    fleet.start(1);
    fleet.del(1, "k");
    fleet.live(Duration::from_mins(20));
    fleet.rewrite(1);
    fleet.deploy(1);
    assert_eq!(absent(&fleet, 1), ["n0"]);
    fleet.start(0);
    fleet.settle();
    assert_eq!(fleet.everywhere("k").unwrap(), "1");
}

#[test]
fn a_counter_stays_deleted_however_many_others_are_deleted_before_the_file_returns() {
    let mut fleet = Fleet::with(3, &tombstones::limits(), SMALL);
    fleet.incrby(2, "gold", 1000);
    fleet.flush();
    fleet.isolate(2);
    fleet.incrby(2, "gold", 1);
    fleet.save_all();
    fleet.crash_all();
    fleet.start(0);
    fleet.start(1);
    fleet.del(0, "gold");
    tombstones::count_and_delete(&mut fleet);
    fleet.rewrite(1);
    fleet.deploy(1);
    fleet.start(2);
    fleet.settle();
    assert_eq!(fleet.everywhere("gold").unwrap(), "1");
    fleet.assert_converged();
}

#[test]
fn an_old_deadline_removes_no_key_that_was_given_a_later_one() {
    for is_cold in [false, true] {
        let mut fleet = Fleet::new(2);
        let now = fleet.now;
        fleet.sadd(0, "k", "m");
        fleet.nodes[0].replica.expire(b"k", 10, now).unwrap();
        fleet.leave(0);
        fleet.nodes[1].replica.expire(b"k", 100, now).unwrap();
        fleet.pass(20_000);
        if is_cold {
            fleet.leave(1);
            fleet.start(0);
            fleet.start(1);
        } else {
            fleet.restore(0);
            fleet.rounds(3);
            let now = fleet.now;
            assert_eq!(
                fleet.nodes[0].replica.sadd(Owner::SHARED, b"k", &[b"early"], now),
                Err(Error::TryAgain(TryAgain::NotReady))
            );
            fleet.meet(0);
        }
        fleet.settle();
        assert_eq!(fleet.members_everywhere("k"), ["m"]);
        fleet.pass(100_000);
        fleet.settle();
        assert_eq!(fleet.rows(0, "k"), 0);
    }
}

#[test]
fn nodes_that_leave_together_wait_for_each_other_until_one_is_forgotten() {
    let mut fleet = Fleet::new(3);
    fleet.leave(2);
    fleet.nodes[1].close();
    fleet.leave(0);
    fleet.leave(1);
    fleet.start(1);
    assert_eq!(absent(&fleet, 1), ["n0"], "n2 has handed its data over");
    let name = fleet.members[0].node.clone();
    fleet.nodes[1].forget_node(&name).unwrap();
    assert!(absent(&fleet, 1).is_empty());
}

#[test]
fn the_only_file_of_a_cluster_resurrects_nothing_after_forget() {
    let mut fleet = Fleet::new(2);
    fleet.set(0, "k", "v");
    fleet.leave(1);
    fleet.restart_knowing(1, &[0]);
    fleet.files[1].is_open = true;
    fleet.settle();
    fleet.leave(0);
    let name = fleet.members[0].node.clone();
    fleet.nodes[1].forget_node(&name).unwrap();
    fleet.del(1, "k");
    fleet.rounds(FORGETTING_ROUNDS);
    assert!(fleet.nodes[1].is_lasting(), "so joiners load a snapshot that lists forgotten origins");
    fleet.start(0);
    assert_eq!(fleet.everywhere("k"), None);
}

#[test]
fn a_partial_snapshot_at_the_end_of_a_file_is_not_merged_with_the_next() {
    let mut fleet = Fleet::new(2);
    fleet.leave(0);
    fleet.fill(1, "k", 10);
    fleet.start(0);
    fleet.save(0);
    fleet.files[0].pages.pop();
    fleet.crash(0);
    fleet.del(1, "k");
    fleet.start(0);
    fleet.leave(0);
    fleet.restore(0);
    assert_eq!(fleet.rows(0, "k"), 0);
}

#[test]
fn a_disk_that_hangs_does_not_fill_the_memory() {
    let mut fleet = Fleet::new(1);
    let value = "x".repeat(1 << 20);
    (0..MAX_UNSAVED_BYTES / value.len() + 2).for_each(|_| fleet.set(0, "k", &value));
    fleet.rounds(60);
    assert!(fleet.nodes[0].stats().disk_behind_seconds >= 10);
    let journal = fleet.nodes[0].take_journal();
    assert!(journal.has_gap());
    assert_eq!(journal.into_pages().flatten().count(), 0);
}

#[test]
fn a_node_with_a_broken_disk_does_not_take_over_a_leavers_data() {
    let mut fleet = Fleet::new(2);
    fleet.rounds(FORGETTING_ROUNDS);
    fleet.crash(1);
    let (leaver, now) = (fleet.members[1].clone(), fleet.now);
    fleet.nodes[0].handle_member_gone(&leaver, headcount_cluster::GoneReason::Left, now);
    assert_eq!(absent(&fleet, 0), ["n1"]);
}

//! A node rejoins from its file: it contributes the writes that only it has, and resurrects nothing
//! that was removed.

use std::time::Duration;

use super::cluster::{FORGET_ROUNDS, PersistentCluster, SMALL};
use crate::format::dot::Owner;
use crate::protocol::tests::data::tombstones;
use crate::types::error::{Error, TryAgain};
use crate::types::limits::MAX_UNSAVED_BYTES;

fn absent_nodes(cluster: &PersistentCluster, node: usize) -> Vec<String> {
    cluster.nodes[node]
        .absent_persistent_nodes()
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn shared_entries_are_restored_and_owned_ones_only_while_their_owner_runs() {
    let mut cluster = PersistentCluster::new(2);
    cluster.sadd(0, "k", "shared");
    cluster.sadd_as(Owner::NODE, 0, "k", "of n0");
    cluster.sadd_as(Owner::NODE, 1, "k", "of n1");
    cluster.flush();
    cluster.persist_all();
    cluster.crash(0);
    cluster.start(0);
    assert_eq!(cluster.smembers_on_all("k"), ["of n1", "shared"]);
    assert_eq!(
        cluster.nodes[0].stats().snapshots_loaded,
        0,
        "the file and the peer's log have it all"
    );
    cluster.crash_all();
    cluster.start(0);
    assert_eq!(cluster.smembers(0, "k"), ["shared"]);
    cluster.start(1);
    assert_eq!(
        [cluster.entry_count(0, "k"), cluster.entry_count(1, "k")],
        [1, 1]
    );
}

#[test]
fn removals_by_forgotten_origins_apply_to_an_old_file_in_any_start_order() {
    for order in [[0, 1], [1, 0]] {
        let mut cluster = PersistentCluster::new(2);
        cluster.sadd(0, "k", "removed");
        cluster.sadd(0, "k", "stays");
        cluster.leave(0);
        cluster.redeploy(1);
        cluster.srem(1, "k", "removed");
        cluster.redeploy(1);
        assert_eq!(cluster.node_origins(1), 1);
        cluster.rewrite(1);
        cluster.leave(1);
        for node in order {
            cluster.start(node);
            cluster.run_rounds(FORGET_ROUNDS);
        }
        assert_eq!(cluster.smembers_on_all("k"), ["stays"]);
        cluster.assert_converged();
    }
}

#[test]
fn a_file_that_lacks_only_a_forgotten_origin_is_brought_up_to_date() {
    let mut cluster = PersistentCluster::new(2);
    cluster.set(0, "k", "v");
    cluster.leave(1);
    cluster.start(1);
    cluster.run_rounds(FORGET_ROUNDS);
    cluster.persist(1);
    let backup = cluster.files[1].pages.clone();
    cluster.crash(1);
    cluster.start(1);
    cluster.del(1, "k");
    cluster.flush();
    cluster.crash(1);
    cluster.restart_with_peers(1, &[0]);
    cluster.run_rounds(FORGET_ROUNDS);
    cluster.crash(1);
    cluster.files[1].pages = backup;
    cluster.start(1);
    assert_eq!(cluster.get_on_all("k"), None);
}

#[test]
fn a_counter_deleted_meanwhile_keeps_only_unreplicated_increments() {
    let mut cluster = PersistentCluster::new(2);
    cluster.incrby(0, "k", 5);
    cluster.flush();
    cluster.incrby(0, "k", 1);
    cluster.persist_all();
    cluster.crash_all();
    cluster.start(1);
    cluster.del(1, "k");
    cluster.run_for(Duration::from_mins(20));
    cluster.rewrite(1);
    cluster.redeploy(1);
    assert_eq!(absent_nodes(&cluster, 1), ["n0"]);
    cluster.start(0);
    cluster.settle();
    assert_eq!(cluster.get_on_all("k").unwrap(), "1");
}

#[test]
fn a_counter_stays_deleted_however_many_others_are_deleted_before_the_file_returns() {
    let mut cluster = PersistentCluster::with_limits(3, &tombstones::limits(), SMALL);
    cluster.incrby(2, "gold", 1000);
    cluster.flush();
    cluster.isolate(2);
    cluster.incrby(2, "gold", 1);
    cluster.persist_all();
    cluster.crash_all();
    cluster.start(0);
    cluster.start(1);
    cluster.del(0, "gold");
    tombstones::count_and_delete(&mut cluster);
    cluster.rewrite(1);
    cluster.redeploy(1);
    cluster.start(2);
    cluster.settle();
    assert_eq!(cluster.get_on_all("gold").unwrap(), "1");
    cluster.assert_converged();
}

#[test]
fn an_old_deadline_removes_no_key_that_was_given_a_later_one() {
    for is_cold in [false, true] {
        let mut cluster = PersistentCluster::new(2);
        let now = cluster.now;
        cluster.sadd(0, "k", "m");
        cluster.nodes[0].replica.expire(b"k", 10, now).unwrap();
        cluster.leave(0);
        cluster.nodes[1].replica.expire(b"k", 100, now).unwrap();
        cluster.advance(20_000);
        if is_cold {
            cluster.leave(1);
            cluster.start(0);
            cluster.start(1);
        } else {
            cluster.restore(0);
            cluster.run_rounds(3);
            let now = cluster.now;
            assert_eq!(
                cluster.nodes[0]
                    .replica
                    .sadd(Owner::SHARED, b"k", &[b"early"], now),
                Err(Error::TryAgain(TryAgain::StaleExpiry))
            );
            cluster.join(0);
        }
        cluster.run_rounds(30);
        assert_eq!(cluster.smembers_on_all("k"), ["m"]);
        cluster.advance(100_000);
        cluster.run_rounds(30);
        assert_eq!(cluster.entry_count(0, "k"), 0);
    }
}

#[test]
fn nodes_that_leave_together_wait_for_each_other_until_one_is_forgotten() {
    let mut cluster = PersistentCluster::new(3);
    cluster.leave(2);
    cluster.nodes[1].close();
    cluster.leave(0);
    cluster.leave(1);
    cluster.start(1);
    assert_eq!(
        absent_nodes(&cluster, 1),
        ["n0"],
        "n2 has handed its data over"
    );
    let name = cluster.members[0].node.clone();
    cluster.nodes[1].forget_node(&name).unwrap();
    assert!(absent_nodes(&cluster, 1).is_empty());
}

#[test]
fn the_only_file_of_a_cluster_resurrects_nothing_after_forget() {
    let mut cluster = PersistentCluster::new(2);
    cluster.set(0, "k", "v");
    cluster.leave(1);
    cluster.restart_with_peers(1, &[0]);
    cluster.files[1].is_open = true;
    cluster.settle();
    cluster.leave(0);
    let name = cluster.members[0].node.clone();
    cluster.nodes[1].forget_node(&name).unwrap();
    cluster.del(1, "k");
    cluster.run_rounds(FORGET_ROUNDS);
    assert!(
        cluster.nodes[1].has_persistence(),
        "so joiners load a snapshot that lists forgotten origins"
    );
    cluster.start(0);
    assert_eq!(cluster.get_on_all("k"), None);
}

#[test]
fn a_partial_snapshot_at_the_end_of_a_file_is_not_merged_with_the_next() {
    let mut cluster = PersistentCluster::new(2);
    cluster.leave(0);
    cluster.fill(1, "k", 10);
    cluster.start(0);
    cluster.persist(0);
    cluster.files[0].pages.pop();
    cluster.crash(0);
    cluster.del(1, "k");
    cluster.start(0);
    cluster.leave(0);
    cluster.restore(0);
    assert_eq!(cluster.entry_count(0, "k"), 0);
}

#[test]
fn a_disk_that_hangs_does_not_fill_the_memory() {
    let mut cluster = PersistentCluster::new(1);
    let value = "x".repeat(1 << 20);
    (0..MAX_UNSAVED_BYTES / value.len() + 2).for_each(|_| cluster.set(0, "k", &value));
    cluster.run_rounds(60);
    assert!(cluster.nodes[0].stats().disk_behind_seconds >= 10);
    let journal = cluster.nodes[0].take_journal();
    assert!(journal.has_gap());
    assert_eq!(journal.into_pages().flatten().count(), 0);
}

#[test]
fn a_node_with_a_broken_disk_does_not_take_over_a_leavers_data() {
    let mut cluster = PersistentCluster::new(2);
    cluster.run_rounds(FORGET_ROUNDS);
    cluster.crash(1);
    let (leaver, now) = (cluster.members[1].clone(), cluster.now);
    cluster.nodes[0].handle_member_gone(&leaver, headcount_cluster::GoneReason::Left, now);
    assert_eq!(absent_nodes(&cluster, 0), ["n1"]);
}

#[test]
fn a_node_that_starts_alone_refuses_to_replace_a_key_that_absent_nodes_may_have_renewed() {
    for waits_out_grace in [false, true] {
        let mut cluster = PersistentCluster::new(3);
        let now = cluster.now;
        cluster.sadd(0, "k", "m");
        cluster.nodes[0].replica.expire(b"k", 10, now).unwrap();
        cluster.flush();
        cluster.persist_all();
        cluster.crash(0);
        cluster.nodes[1].replica.expire(b"k", 9999, now).unwrap();
        cluster.flush();
        cluster.persist(1);
        cluster.crash(1);
        cluster.crash(2);
        cluster.advance(20_000);
        cluster.start(0);
        let add = |cluster: &mut PersistentCluster, key: &[u8]| {
            let now = cluster.now;
            let replica = &mut cluster.nodes[0].replica;
            replica.sadd(Owner::SHARED, key, &[b"new"], now)
        };
        let refusal = Err(Error::TryAgain(TryAgain::StaleExpiry));
        assert_eq!(add(&mut cluster, b"k"), refusal);

        // Its own deadlines are not in doubt.
        add(&mut cluster, b"own").unwrap();
        let now = cluster.now;
        cluster.nodes[0].replica.expire(b"own", 1, now).unwrap();
        cluster.advance(2000);
        assert_eq!(add(&mut cluster, b"own"), Ok(1));

        if waits_out_grace {
            let grace = cluster.nodes[0].limits().grace;
            cluster.run_for(grace + Duration::from_secs(1));
            assert_eq!(add(&mut cluster, b"k"), Ok(1));
        } else {
            cluster.start(1);
            cluster.run_rounds(2);
            assert_eq!(add(&mut cluster, b"k"), Ok(1));
            cluster.settle();
            assert_eq!(cluster.smembers(1, "k"), ["m", "new"]);
        }
    }
}

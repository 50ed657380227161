//! Processes with one `data_dir`, most of which are killed, as when pm2 scales down.

use std::fs;
use std::path::Path;

use rustix::process::Signal;

use super::voters::assert_next_ticket;
use crate::process::{Node, cluster_with};
use crate::wait::blocking_until;

fn start<const N: usize>(names: [&str; N], directory: &Path) -> [Node; N] {
    let flags = ["--data-dir", directory.to_str().unwrap()];
    let mut nodes = cluster_with(names, |plan| plan.flags(&flags));
    await_voters(&mut nodes);
    nodes
}

fn await_voters(nodes: &mut [Node]) {
    let count = nodes.len();
    for node in nodes {
        node.eventually("MEMBERS", "all nodes vote", |lines| {
            let has_role = |it: &&String| it.ends_with("  leader") || it.ends_with("  voter");
            let voters = lines
                .iter()
                .filter(has_role)
                .filter(|it| it.contains(" up "));
            voters.count() == count
        });
    }
}

/// Kills the nodes so that none of them takes part in the removal of another.
fn kill_together(nodes: &mut [Node]) {
    nodes.iter().for_each(Node::pause);
    for node in nodes {
        node.signal(Signal::KILL);
        node.exit();
    }
}

/// Waits until a node has a leader, and asserts that the counter continues.
fn assert_continues(node: &mut Node, ticket: &mut u64) {
    node.eventually("GETSET probe 1", "it serves", |lines| {
        !lines[0].starts_with("(error)")
    });
    assert_next_ticket(node, ticket);
}

fn has_log(directory: &Path, name: &str) -> bool {
    directory.join(name).join("consensus").exists()
}

#[test]
fn a_survivor_continues_with_the_results_that_only_the_killed_voters_had() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = start(["a", "b", "c"], directory.path());
    let members = nodes[0].ask("MEMBERS");
    let leader = members.iter().find(|it| it.ends_with("  leader")).unwrap();
    nodes.sort_by_key(|it| leader.starts_with(&it.plan.name));
    // The leader sends no further entries to a follower that has not answered.
    nodes[0].pause();
    let mut ticket = 0;
    (0..5).for_each(|_| assert_next_ticket(&mut nodes[2], &mut ticket));
    kill_together(&mut nodes[1..]);
    nodes[0].signal(Signal::CONT);

    assert_continues(&mut nodes[0], &mut ticket);
    let logs = nodes
        .each_ref()
        .map(|it| has_log(directory.path(), &it.plan.name));
    assert!(logs[0] && logs != [true; 3], "{logs:?}");

    // The others return later, and can then continue without the survivor.
    for node in &mut nodes[1..] {
        *node = node.plan.start();
    }
    await_voters(&mut nodes);
    kill_together(&mut nodes[..1]);
    assert_continues(&mut nodes[1], &mut ticket);
}

#[test]
fn two_survivors_of_five_continue_as_one_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = start(["a", "b", "c", "d", "e"], directory.path());
    let mut ticket = 0;
    assert_next_ticket(&mut nodes[0], &mut ticket);
    kill_together(&mut nodes[..3]);
    for survivor in [3, 4, 3] {
        assert_continues(&mut nodes[survivor], &mut ticket);
    }
}

#[test]
fn a_supervisor_restarts_the_killed_processes_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = start(["a", "b", "c"], directory.path());
    let mut ticket = 0;
    for _ in 0..3 {
        assert_next_ticket(&mut nodes[2], &mut ticket);
        kill_together(&mut nodes[1..]);
        for node in &mut nodes[1..] {
            *node = node.plan.spawn();
        }
        for node in &mut nodes[1..] {
            node.ready();
        }
        await_voters(&mut nodes);
        for node in &mut nodes {
            assert_continues(node, &mut ticket);
        }
        nodes.rotate_left(1);
    }
}

#[test]
fn a_survivor_waits_while_other_processes_hold_the_directories() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = start(["a", "b", "c"], directory.path());
    let mut ticket = 0;
    assert_next_ticket(&mut nodes[0], &mut ticket);
    let lock = |name: &str| {
        let file = fs::File::create(directory.path().join(name)).unwrap();
        file.lock().map(|()| file).unwrap()
    };
    let merging = lock("@merge");
    kill_together(&mut nodes[1..]);
    let starting = ["b/lock", "c/lock"].map(lock);
    drop(merging);
    blocking_until("it refuses", || {
        nodes[0].ask("ATOMIC INCRBY ticket 0")[0].contains("TRYAGAIN")
    });
    assert!(has_log(directory.path(), "b") && has_log(directory.path(), "c"));
    drop(starting);
    assert_continues(&mut nodes[0], &mut ticket);
}

//! Majorities without named voters: a restarted node counts only once it knows what its predecessor
//! had confirmed.

use headcount_cluster::GoneReason;

use super::*;

fn cluster(nodes: usize, cluster_size: usize) -> World {
    let mut world = World::with_limits(
        nodes,
        &Limits {
            cluster_size,
            ..Limits::default()
        },
    );
    world.settle_and_prune();
    world
}

fn is_refused(outcome: Option<Result<AtomicReply>>) -> bool {
    outcome.is_some_and(|outcome| {
        matches!(outcome, Err(Error::TryAgain(TryAgain::NotCaughtUp { .. })))
    })
}

/// A node that was paused or cut off meets the others again, and learns which of them were
/// restarted.
fn resume(world: &mut World, node: usize) {
    let all: Vec<usize> = (0..world.nodes.len()).collect();
    for other in all.iter().copied().filter(|other| *other != node) {
        if world.members[other] != member(other, 1) {
            world.nodes[node].handle_member_gone(
                &member(other, 1),
                GoneReason::Superseded,
                world.now,
            );
        }
        world.introduce(node, other);
    }
    world.run_rounds_on(&all, 30);
}

/// Nodes 0 and 1 are killed and restarted while node 2, which knows of ticket 1, is paused.
fn two_restarted() -> World {
    let mut world = cluster(3, 3);
    assert_eq!(
        ticket(&mut world, 0, &[0, 1, 2]),
        Some(Ok(AtomicReply::Number(1)))
    );
    world.restart_with_peers(0, &[]);
    world.restart_with_peers(1, &[0]);
    world.run_rounds_on(&[0, 1], 50);
    world
}

#[test]
fn two_restarted_nodes_of_three_wait_for_the_third() {
    let mut world = two_restarted();
    assert!(is_refused(ticket(&mut world, 0, &[0, 1])));
    assert!(is_refused(ticket(&mut world, 1, &[0, 1])));
    resume(&mut world, 2);
    assert_eq!(
        ticket(&mut world, 1, &[0, 1, 2]),
        Some(Ok(AtomicReply::Number(2)))
    );
}

#[test]
fn an_operator_lets_restarted_nodes_proceed_without_the_third() {
    let mut world = two_restarted();
    assert!(world.nodes[1].proceed());
    world.flush();
    assert_eq!(
        ticket(&mut world, 0, &[0, 1]),
        Some(Ok(AtomicReply::Number(1)))
    );
    assert!(!world.nodes[0].proceed(), "it waits no longer");
}

/// Ticket 1 is confirmed by a bare majority. Then one of those is cut off, and the others of it are
/// restarted.
#[test]
fn restarted_nodes_form_no_majority_with_nodes_that_missed_a_reply() {
    for nodes in [3, 5] {
        let mut world = cluster(nodes, 0);
        let all: Vec<usize> = (0..nodes).collect();
        let (majority, minority) = all.split_at(nodes / 2 + 1);
        for node in minority {
            world.mark_down(*node);
        }
        assert_eq!(
            ticket(&mut world, 0, majority),
            Some(Ok(AtomicReply::Number(1)))
        );
        world.mark_down(0);
        for node in &majority[1..] {
            world.isolate(*node);
        }
        let mut running = minority.to_vec();
        for (a, b) in world
            .pairs()
            .into_iter()
            .filter(|(a, b)| running.contains(a) && running.contains(b))
        {
            world.introduce(a, b);
        }
        for node in &majority[1..] {
            world.restart_with_peers(*node, &running);
            running.push(*node);
            world.run_rounds_on(&running, 40);
        }
        assert!(is_refused(ticket(&mut world, 1, &running)), "{nodes} nodes");
        resume(&mut world, 0);
        assert_eq!(
            ticket(&mut world, 1, &all),
            Some(Ok(AtomicReply::Number(2))),
            "{nodes} nodes"
        );
    }
}

#[test]
fn a_restarted_node_votes_once_the_absent_one_is_forgotten() {
    let mut world = cluster(3, 3);
    world.mark_down(2);
    world.restart_with_peers(0, &[1]);
    world.run_rounds_on(&[0, 1], 40);
    assert!(is_refused(ticket(&mut world, 1, &[0, 1])));
    assert_eq!(world.nodes[0].forget_node(&member(2, 1).node), Ok(()));
    world.remove_node(2, GoneReason::Forgotten, &[1]);
    world.run_rounds_on(&[0, 1], 2);
    assert_eq!(
        ticket(&mut world, 1, &[0, 1]),
        Some(Ok(AtomicReply::Number(1)))
    );
}

#[test]
fn many_new_nodes_vote_while_another_is_dead() {
    let mut world = cluster(3, 3);
    world.mark_down(2);
    let mut running = vec![0, 1];
    for node in 3..8 {
        running.push(world.add_with_peers(
            member(node, 1),
            world.nodes[0].limits.clone(),
            &running,
        ));
    }
    world.run_rounds_on(&running, 40);
    assert_eq!(
        ticket(&mut world, 7, &running),
        Some(Ok(AtomicReply::Number(1)))
    );
}

#[test]
fn a_join_or_a_restart_fails_no_call() {
    let mut world = cluster(1, 0);
    world.add(member(1, 1), world.nodes[0].limits.clone());
    world.send_to(1, 0);
    assert_eq!(
        ticket(&mut world, 0, &[0, 1]),
        Some(Ok(AtomicReply::Number(1)))
    );
    world.restart(1);
    world.send_to(1, 0);
    assert_eq!(
        ticket(&mut world, 0, &[0, 1]),
        Some(Ok(AtomicReply::Number(2)))
    );
}

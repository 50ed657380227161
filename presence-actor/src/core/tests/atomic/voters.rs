//! Majorities of named voters, which are unaffected by other nodes joining or failing.

use super::*;
use crate::core::atomic::quorum::ForgetError;
use crate::core::tests::world::World;

fn limits() -> Limits {
    let voters = [0, 1, 2].map(|node| member(node, 1).node).into();
    Limits {
        home_requires: HomeRequires::Majority,
        voters,
        ..Limits::default()
    }
}

/// Three voters and `others` game servers.
fn cluster(others: usize) -> World {
    let mut world = World::with_limits(3 + others, &limits());
    world.settle_and_prune();
    world
}

#[test]
fn game_servers_that_crash_never_count() {
    let mut world = cluster(4);
    assert_eq!(
        ticket(&mut world, 5, &[0, 1, 2, 3, 4, 5, 6]),
        Some(Ok(AtomicReply::Number(1)))
    );
    for pod in 3..7 {
        world.mark_down(pod);
    }
    assert_eq!(
        ticket(&mut world, 1, &[0, 1, 2]),
        Some(Ok(AtomicReply::Number(2))),
        "three nodes of seven"
    );
    world.mark_down(0);
    assert_eq!(
        ticket(&mut world, 1, &[1, 2]),
        Some(Ok(AtomicReply::Number(3)))
    );
    world.mark_down(2);
    assert_eq!(
        ticket(&mut world, 1, &[1]),
        Some(Err(Error::TryAgain(TryAgain::NoVoters {
            up: 1,
            voters: 3
        })))
    );
}

#[test]
fn many_game_servers_are_no_majority_without_voters() {
    let mut world = cluster(4);
    world.mark_down(0);
    world.mark_down(1);
    let refused = ticket(&mut world, 5, &[2, 3, 4, 5, 6]);
    assert_eq!(
        refused,
        Some(Err(Error::TryAgain(TryAgain::NoVoters {
            up: 1,
            voters: 3
        })))
    );
}

/// Node 1 has lost what it confirmed with 0. With node 2, which never received it, it would repeat
/// a ticket.
#[test]
fn a_restarted_voter_votes_only_after_it_has_caught_up() {
    let mut world = cluster(0);
    world.mark_down(2);
    assert_eq!(
        ticket(&mut world, 0, &[0, 1]),
        Some(Ok(AtomicReply::Number(1)))
    );
    world.isolate(0);
    world.set_status(2, 0, false);
    world.restart_with_peers(1, &[2]);
    world.run_rounds_on(&[1, 2], 30);
    for node in [1, 2] {
        assert!(
            !matches!(ticket(&mut world, node, &[1, 2]), Some(Ok(_))),
            "n{node} served without the last ticket"
        );
    }
    let (former, now) = (member(1, 1), world.now);
    world.nodes[0].handle_member_gone(&former, headcount_cluster::GoneReason::Superseded, now);
    world.introduce(0, 1);
    world.introduce(0, 2);
    world.run_rounds_on(&[0, 1, 2], 30);
    assert!(matches!(
        ticket(&mut world, 1, &[0, 1, 2]),
        Some(Ok(AtomicReply::Number(2..)))
    ));
}

#[test]
fn a_rolling_restart_of_the_voters_loses_no_ticket() {
    let mut world = cluster(1);
    for node in [0, 1, 2, 0, 1, 2] {
        let before = ticket(&mut world, 3, &[0, 1, 2, 3]);
        world.restart(node);
        world.run_rounds_on(&[0, 1, 2, 3], 30);
        let after = ticket(&mut world, node, &[0, 1, 2, 3]);
        assert!(
            matches!((&before, &after), (Some(Ok(AtomicReply::Number(a))), Some(Ok(AtomicReply::Number(b)))) if b > a),
            "{before:?} {after:?}"
        );
    }
}

#[test]
fn while_voters_differ_both_majorities_are_needed() {
    let mut world = cluster(0);
    let old = Limits {
        home_requires: HomeRequires::Majority,
        ..Limits::default()
    };
    let pods: Vec<usize> = (3..6)
        .map(|pod| world.add(member(pod, 1), old.clone()))
        .collect();
    world.settle_and_prune();
    for pod in pods {
        world.mark_down(pod);
    }
    assert_eq!(
        ticket(&mut world, 0, &[0, 1, 2]),
        Some(Err(Error::TryAgain(TryAgain::NoMajority {
            up: 3,
            known: 6
        }))),
        "the others could be a majority of their own"
    );
}

#[test]
fn a_forgotten_node_no_longer_counts_towards_the_majority() {
    let mut world = with_majority(4);
    world.settle_and_prune();
    assert_eq!(
        world.nodes[0].forget_node(&member(3, 1).node),
        Err(ForgetError::Up)
    );
    assert_eq!(
        world.nodes[0].forget_node(&member(9, 1).node),
        Err(ForgetError::Unknown)
    );
    for dead in [2, 3] {
        world.mark_down(dead);
    }
    assert!(world.nodes[0].check_majority().is_err());
    world.mark_gone_at(0, 3);
    assert_eq!(world.nodes[0].forget_node(&member(3, 1).node), Ok(()));
    world.run_rounds_on(&[0, 1], 5);
    let left = world.members[3].clone();
    for node in [0, 1] {
        let now = world.now;
        world.nodes[node].handle_member_gone(&left, headcount_cluster::GoneReason::Left, now);
        assert_eq!(
            world.nodes[node].check_majority(),
            Ok(()),
            "n{node} counts {}",
            world.nodes[node].cluster_size()
        );
    }
}

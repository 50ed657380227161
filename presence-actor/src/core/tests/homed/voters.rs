//! Majorities of named voters, which are unaffected by other nodes joining or failing.

use super::*;
use crate::core::homed::quorum::ForgetError;
use crate::core::tests::world::World;

fn limits() -> Limits {
    let voters = [0, 1, 2].map(|node| member(node, 1).node).into();
    Limits { home_requires: HomeRequires::Majority, voters, ..Limits::default() }
}

/// Three voters and `others` game servers.
fn fleet(others: usize) -> World {
    let mut world = World::with(3 + others, &limits());
    world.rest();
    world
}

#[test]
fn game_servers_that_crash_never_count() {
    let mut world = fleet(4);
    assert_eq!(ticket(&mut world, 5, &[0, 1, 2, 3, 4, 5, 6]), Some(Ok(Answer::Number(1))));
    for pod in 3..7 {
        world.down(pod);
    }
    assert_eq!(ticket(&mut world, 1, &[0, 1, 2]), Some(Ok(Answer::Number(2))), "three nodes of seven");
    world.down(0);
    assert_eq!(ticket(&mut world, 1, &[1, 2]), Some(Ok(Answer::Number(3))));
    world.down(2);
    assert_eq!(ticket(&mut world, 1, &[1]), Some(Err(Error::TryAgain(TryAgain::NoVoters { up: 1, voters: 3 }))));
}

#[test]
fn many_game_servers_are_no_majority_without_voters() {
    let mut world = fleet(4);
    world.down(0);
    world.down(1);
    let refused = ticket(&mut world, 5, &[2, 3, 4, 5, 6]);
    assert_eq!(refused, Some(Err(Error::TryAgain(TryAgain::NoVoters { up: 1, voters: 3 }))));
}

/// Node 1 has lost what it confirmed with 0. With node 2, which never received it, it would repeat a ticket.
#[test]
fn a_restarted_voter_votes_only_after_it_has_caught_up() {
    let mut world = fleet(0);
    world.down(2);
    assert_eq!(ticket(&mut world, 0, &[0, 1]), Some(Ok(Answer::Number(1))));
    world.isolate(0);
    world.believe(2, 0, false);
    world.restart_knowing(1, &[2]);
    world.rounds_of(&[1, 2], 30);
    for node in [1, 2] {
        assert!(!matches!(ticket(&mut world, node, &[1, 2]), Some(Ok(_))), "n{node} served without the last ticket");
    }
    let (former, now) = (member(1, 1), world.now);
    world.nodes[0].handle_member_gone(&former, headcount_cluster::GoneReason::Superseded, now);
    world.introduce(0, 1);
    world.introduce(0, 2);
    world.rounds_of(&[0, 1, 2], 30);
    assert!(matches!(ticket(&mut world, 1, &[0, 1, 2]), Some(Ok(Answer::Number(2..)))));
}

#[test]
fn a_rolling_restart_of_the_voters_loses_no_ticket() {
    let mut world = fleet(1);
    for node in [0, 1, 2, 0, 1, 2] {
        let before = ticket(&mut world, 3, &[0, 1, 2, 3]);
        world.restart(node);
        world.rounds_of(&[0, 1, 2, 3], 30);
        let after = ticket(&mut world, node, &[0, 1, 2, 3]);
        assert!(
            matches!((&before, &after), (Some(Ok(Answer::Number(a))), Some(Ok(Answer::Number(b)))) if b > a),
            "{before:?} {after:?}"
        );
    }
}

#[test]
fn while_voters_differ_both_majorities_are_needed() {
    let mut world = fleet(0);
    let old = Limits { home_requires: HomeRequires::Majority, ..Limits::default() };
    let pods: Vec<usize> = (3..6).map(|pod| world.add(member(pod, 1), old.clone())).collect();
    world.rest();
    for pod in pods {
        world.down(pod);
    }
    assert_eq!(
        ticket(&mut world, 0, &[0, 1, 2]),
        Some(Err(Error::TryAgain(TryAgain::NoMajority { up: 3, known: 6 }))),
        "the others could be a majority of their own"
    );
}

#[test]
fn a_forgotten_node_no_longer_counts_towards_the_majority() {
    let mut world = with_majority(4);
    world.rest();
    assert_eq!(world.nodes[0].forget_node(&member(3, 1).node), Err(ForgetError::Up));
    assert_eq!(world.nodes[0].forget_node(&member(9, 1).node), Err(ForgetError::Unknown));
    for dead in [2, 3] {
        world.down(dead);
    }
    assert!(world.nodes[0].check_majority().is_err());
    world.gone_at(0, 3);
    assert_eq!(world.nodes[0].forget_node(&member(3, 1).node), Ok(()));
    world.rounds_of(&[0, 1], 5);
    let left = world.members[3].clone();
    for node in [0, 1] {
        let now = world.now;
        world.nodes[node].handle_member_gone(&left, headcount_cluster::GoneReason::Left, now);
        assert_eq!(world.nodes[node].check_majority(), Ok(()), "n{node} counts {}", world.nodes[node].known_nodes());
    }
}

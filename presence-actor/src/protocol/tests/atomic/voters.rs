//! Majorities of named voters, which are unaffected by other nodes joining or failing.

use super::*;
use crate::ForgetError;
use crate::protocol::tests::world::World;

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
fn the_voters_change_once_all_nodes_have_the_new_setting() {
    let mut world = cluster(2);
    let names = |nodes: [usize; 3]| nodes.map(|node| member(node, 1).node);
    let all = [0, 1, 2, 3, 4];
    for (count, node) in (1..).zip(all) {
        assert_eq!(world.nodes[4].voters().unwrap().names, names([0, 1, 2]));
        world.nodes[node].replica.limits.voters = names([2, 3, 4]).into();
        assert_eq!(
            ticket(&mut world, node, &all),
            Some(Ok(AtomicReply::Number(count)))
        );
    }
    assert_eq!(world.nodes[4].voters().unwrap().names, names([2, 3, 4]));
    world.mark_down(0);
    world.mark_down(1);
    assert_eq!(
        ticket(&mut world, 3, &[2, 3, 4]),
        Some(Ok(AtomicReply::Number(6)))
    );
}

#[test]
fn a_forgotten_node_no_longer_counts_towards_the_majority() {
    let mut world = World::new(5);
    world.settle_and_prune();
    assert_eq!(
        world.nodes[0].forget_node(&member(3, 1).node),
        Err(ForgetError::Up)
    );
    assert_eq!(
        world.nodes[0].forget_node(&member(9, 1).node),
        Err(ForgetError::Unknown)
    );
    for dead in [2, 3, 4] {
        world.mark_down(dead);
    }
    world.flush();
    assert!(world.nodes[0].lacks_majority());
    for dead in [2, 3, 4] {
        assert!(
            world.nodes[1].lacks_majority(),
            "n{dead} may have a majority with others"
        );
        assert_eq!(world.nodes[0].forget_node(&member(dead, 1).node), Ok(()));
        world.remove_node(dead, headcount_cluster::GoneReason::Forgotten, &[0, 1]);
        world.run_rounds_on(&[0, 1], 5);
    }
    assert_eq!(
        ticket(&mut world, 1, &[0, 1]),
        Some(Ok(AtomicReply::Number(1)))
    );
    assert_eq!(world.nodes[1].voters().unwrap().names.len(), 2);
}

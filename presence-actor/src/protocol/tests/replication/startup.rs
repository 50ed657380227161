//! When a starting node becomes ready, if its seeds die or start together with it.

use headcount_cluster::GoneReason;
use headcount_cluster::primitives::timing::DISCOVERY_ROUNDS;

use crate::protocol::State;
use crate::protocol::replication::readiness::{ReadyBy, VOTE_TIMEOUT_ROUNDS};
use crate::protocol::tests::world::{ROUND_MS, World, member};
use crate::types::limits::Limits;

#[test]
fn a_joiner_whose_only_seed_dies_gets_ready() {
    let mut world = World::new(1);
    let mut state = State::clustered(&member(1, 1), Limits::default(), world.now, 1);
    let seed = world.members[0].clone();
    state.handle_seeds_tried(1);
    state.handle_member_up(&seed, world.now);
    state.handle_link_up(&seed);
    state.handle_link_down(seed.origin(), world.now);
    state.handle_member_down(&seed, world.now);
    for _ in 0..4_000 {
        world.now = world.now.plus_ms(200);
        state.handle_gossip(world.now);
    }
    state.handle_member_gone(&seed, GoneReason::GraceOver, world.now);
    state.handle_gossip(world.now);
    assert!(state.ready().is_some());
}

#[test]
fn a_joiner_with_a_known_peer_starts_alone_only_once_that_peer_is_down() {
    let mut world = World::new(1);
    let mut state = State::clustered(&member(1, 1), Limits::default(), world.now, 1);
    let other = world.members[0].clone();
    state.handle_seeds_tried(0);
    state.handle_member_up(&other, world.now);
    let tried = vec![("seed:1".to_owned(), "nobody listens".to_owned())];
    state.handle_alone(tried.clone());
    assert!(state.ready().is_none(), "it is about to be linked");
    state.handle_member_down(&other, world.now);
    // It cannot elect itself, because that peer may be running.
    for _ in 0..=VOTE_TIMEOUT_ROUNDS {
        world.now = world.now.plus_ms(ROUND_MS);
        state.handle_gossip(world.now);
        state.drive_atomic(world.now);
    }
    assert_eq!(state.ready(), Some(&ReadyBy::Alone { tried }));
}

/// A survivor keeps sending gossip to its restarted seed until it probes that seed again.
#[test]
fn a_node_starts_no_cluster_while_a_stranger_contacts_it() {
    let mut now = World::new(1).now;
    let mut state = State::clustered(&member(1, 1), Limits::default(), now, 1);
    let mut run_round = |state: &mut State| {
        now = now.plus_ms(ROUND_MS);
        state.handle_gossip(now);
        state.drive_atomic(now);
    };
    state.handle_seeds_tried(0);
    state.handle_stranger_ignored();
    state.handle_alone(vec![("seed:1".to_owned(), "it is this node".to_owned())]);
    for _ in 0..2 * DISCOVERY_ROUNDS {
        run_round(&mut state);
        state.handle_stranger_ignored();
    }
    assert_eq!(state.ready(), None);
    for _ in 0..DISCOVERY_ROUNDS {
        run_round(&mut state);
    }
    assert!(matches!(state.ready(), Some(ReadyBy::Alone { .. })));
}

/// Two seeds have answered, but one is dead, or both are one node under two names. The joiners must
/// not wait for both.
#[test]
fn nodes_that_start_together_get_ready_without_a_seed_that_dies() {
    for dies in [true, false] {
        let mut world = World::new(1);
        for index in 1..4 {
            let state = State::clustered(
                &member(index, 1),
                Limits::default(),
                world.now,
                index as u64,
            );
            world.nodes.push(state);
            world.members.push(member(index, 1));
        }
        world.introduce(1, 2);
        if dies {
            let (seed, now) = (world.members[3].clone(), world.now);
            (1..3).for_each(|node| world.nodes[node].handle_member_up(&seed, now));
            world.mark_down(3);
        }
        (1..3).for_each(|node| world.nodes[node].handle_seeds_tried(2));
        world.run_rounds(50);
        assert!(
            (1..3).all(|node| world.nodes[node].ready().is_some()),
            "dies {dies}"
        );
    }
}

/// All seeds of a running cluster restart at once. They must not form a new cluster before the
/// other nodes find them, or they would grant a lock that is held.
#[test]
fn seeds_that_start_together_wait_for_running_nodes_to_find_them() {
    let mut world = World::new(1);
    world.set(0, "lock", "held");
    for index in 1..3 {
        world.add_with_peers(
            member(index, 1),
            Limits::default(),
            &(1..index).collect::<Vec<_>>(),
        );
    }
    world.run_rounds(5);
    assert!(
        (1..3).all(|node| world.nodes[node].ready().is_none()),
        "another node may be running"
    );
    world.introduce(0, 2);
    world.introduce(0, 1);
    world.run_rounds(20);
    for node in 1..3 {
        assert!(
            matches!(
                world.nodes[node].ready(),
                Some(ReadyBy::Synchronised { .. })
            ),
            "n{node}"
        );
        assert_eq!(world.get(node, "lock").as_deref(), Some("held"));
    }
}

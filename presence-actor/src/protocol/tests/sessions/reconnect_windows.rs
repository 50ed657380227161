//! A session with a reconnect window outlasts its node, and then leaves nothing behind.

use std::time::Duration;

use crate::format::dot::Owner;
use crate::protocol::tests::world::World;
use crate::replica::presences::keys::{session_field, topic_key};
use crate::replica::presences::login::{Login, LoginTime, SessionOptions};
use crate::types::reserved_keys::LOSSES_KEY;

const ROUNDS_PER_SECOND: usize = 5;

/// Node 0 has a session for each of these windows.
fn with_sessions(windows: &[u16]) -> World {
    let mut world = World::new(3);
    world.settle();
    for (time, window_seconds) in (0..).zip(windows.iter().copied()) {
        let options = SessionOptions {
            window_seconds,
            ..SessionOptions::default()
        };
        let login = Login {
            time: LoginTime(time),
            options,
        };
        let replica = &mut world.nodes[0].replica;
        (replica.track_login(login, &topic_key(b"t"), b"ann", b"", world.now)).unwrap();
    }
    world.flush();
    world
}

/// Whether each listed session is away. The length of the hash and the totals must agree.
fn away(world: &World, node: usize) -> Vec<bool> {
    let (state, key) = (&world.nodes[node], topic_key(b"t"));
    state.check_invariants();
    let list = state.copy_presences(&key, world.now).unwrap().presences();
    let away: Vec<bool> = list.values().flatten().map(|it| it.is_away).collect();
    let totals = state.presence_totals();
    assert_eq!(state.hlen(&key, world.now), Ok(away.len()));
    assert_eq!(totals.sessions, away.len());
    assert_eq!(totals.away_sessions, away.iter().filter(|it| **it).count());
    away
}

#[test]
fn each_window_ends_at_its_own_time_and_a_return_connects_all_sessions_again() {
    let mut world = with_sessions(&[0, 2, 4, 600]);
    world.mark_down(0);
    for expected in [&[true; 3][..], &[true; 2], &[true]] {
        assert_eq!(away(&world, 1), expected);
        world.run_rounds(2 * ROUNDS_PER_SECOND - 1);
        assert_eq!(away(&world, 1), expected);
        world.run_rounds(1);
    }
    world.introduce(0, 1);
    world.introduce(0, 2);
    world.run_rounds(3);
    assert_eq!(away(&world, 1), [false; 4]);
    assert_eq!(world.nodes[0].hlen(LOSSES_KEY, world.now), Ok(0));
}

/// Its login marks remain until a handler has reported them, with that time.
#[test]
fn the_time_of_a_loss_is_kept_for_a_day_while_the_origin_has_entries() {
    let mut world = with_sessions(&[2]);
    world.set(0, "mark", "ann");
    world.settle();
    let (lost, lost_at) = (world.origin(0), world.now);
    world.restart(0);
    world.run_for(Duration::from_hours(1));
    world.run_rounds(100);
    world.restart(2);
    world.settle();
    for node in [1, 2] {
        assert!(world.nodes[node].origins.find(lost).is_none());
        assert_eq!(world.nodes[node].lost_at(lost), Some(lost_at));
    }
    world.run_for(Duration::from_hours(24));
    assert_eq!(world.nodes[1].hlen(LOSSES_KEY, world.now), Ok(0));
}

#[test]
fn a_restarted_node_gets_the_sessions_of_its_predecessor_and_nothing_remains_of_them() {
    let mut world = with_sessions(&[0, 4, 4]);
    world.restart(0);
    world.run_rounds(3 * ROUNDS_PER_SECOND);
    assert_eq!([0, 1].map(|it| away(&world, it)), [[true; 2]; 2]);
    world.run_rounds(2 * ROUNDS_PER_SECOND);
    assert_eq!([0, 1].map(|it| away(&world, it)), [[false; 0]; 2]);
    world.run_for(Duration::from_mins(2));
    world.settle_and_prune();
    world.run_for(Duration::from_mins(12));
    for state in &world.nodes {
        assert_eq!(state.stats().rows, 0);
        assert!(!state.origins.may_hide_entries());
    }
}

#[test]
fn a_reincarnation_replaces_the_sessions_that_the_others_have_kept() {
    let mut world = with_sessions(&[30]);
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.run_rounds(ROUNDS_PER_SECOND);
    assert_eq!(away(&world, 1), [true]);
    world.reincarnate(0);
    world.introduce(0, 1);
    world.introduce(0, 2);
    world.settle();
    assert_eq!(away(&world, 1), [false]);
    assert!(!world.nodes[1].origins.may_hide_entries());
}

#[test]
fn a_session_that_two_nodes_hold_counts_once() {
    let mut world = with_sessions(&[]);
    let login = Login {
        time: LoginTime(1),
        options: SessionOptions::default(),
    };
    let field = session_field(login.reference(world.origin(0)), b"ann");
    for (node, owner) in [Owner::NODE, Owner::NODE, Owner::SHARED]
        .into_iter()
        .enumerate()
    {
        let replica = &mut world.nodes[node].replica;
        (replica.hset(owner, &topic_key(b"t"), &[&field, b""], world.now)).unwrap();
    }
    world.flush();
    assert_eq!(world.nodes[1].stats().rows, 3);
    assert_eq!(away(&world, 1).len(), 1);
    world.mark_down(0);
    assert_eq!(away(&world, 1).len(), 1);
}

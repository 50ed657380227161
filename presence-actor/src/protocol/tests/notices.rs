//! Operator notices: a condition is reported once when it begins and once when it ends.

use headcount_cluster::NodeId;

use super::world::{World, member};
use crate::format::dot::Owner;
use crate::protocol::Shortfall;
use crate::protocol::monitoring::notices::MemoryPressure;
use crate::protocol::replication::readiness::ReadyBy;
use crate::protocol::{State, StateEvent};
use crate::types::limits::Limits;

fn drain_events(node: &mut State) -> Vec<StateEvent> {
    std::iter::from_fn(|| node.poll_event()).collect()
}

fn memory_events(world: &mut World) -> Vec<MemoryPressure> {
    world.run_rounds(3);
    let memory = |event| {
        if let StateEvent::Memory { memory, .. } = event {
            Some(memory)
        } else {
            None
        }
    };
    drain_events(&mut world.nodes[0])
        .into_iter()
        .filter_map(memory)
        .collect()
}

#[test]
fn memory_is_reported_when_it_becomes_low_full_and_available_again() {
    let limits = Limits {
        max_memory_bytes: 100_000,
        ..Limits::default()
    };
    let mut world = World::with_limits(1, &limits);
    let fill = |world: &mut World, until: usize| {
        for n in 0.. {
            if world.nodes[0].stats().memory_bytes >= until {
                return;
            }
            let now = world.now;
            let value = [b'x'; 1000];
            world.nodes[0]
                .replica
                .set(
                    Owner::SHARED,
                    format!("{until}/{n}").as_bytes(),
                    &value,
                    None,
                    now,
                )
                .unwrap();
        }
    };
    fill(&mut world, 50_000);
    assert_eq!(memory_events(&mut world), []);
    fill(&mut world, 82_000);
    assert_eq!(memory_events(&mut world), [MemoryPressure::High]);
    fill(&mut world, 100_001);
    assert_eq!(memory_events(&mut world), [MemoryPressure::Full]);
    for n in 0..15 {
        world.del(0, &format!("50000/{n}"));
    }
    assert_eq!(memory_events(&mut world), [MemoryPressure::High]);
    for n in 15..40 {
        world.del(0, &format!("50000/{n}"));
    }
    assert_eq!(memory_events(&mut world), [MemoryPressure::Normal]);
}

#[test]
fn a_majority_is_reported_when_it_is_lost_and_regained() {
    let mut world = World::new(3);
    drain_events(&mut world.nodes[0]);
    let absent: Vec<NodeId> = (1..3)
        .map(|node| world.members[node].node.clone())
        .collect();
    for node in [1, 2] {
        world.mark_down(node);
    }
    world.work();
    world.nodes[0].handle_gossip(world.now);
    let lost = Shortfall {
        reason: crate::TryAgain::NoMajority {
            up: 1,
            known: 3,
            absent: vec!["n1".into(), "n2".into()],
        },
        absent,
        behind: vec![],
        is_new: false,
    };
    assert_eq!(
        drain_events(&mut world.nodes[0]),
        [StateEvent::Majority(Some(lost))]
    );
    world.introduce(0, 1);
    world.run_rounds(5);
    assert!(drain_events(&mut world.nodes[0]).contains(&StateEvent::Majority(None)));
}

#[test]
fn calls_that_are_refused_for_lack_of_a_majority_are_counted() {
    let mut world = World::new(3);
    for node in [1, 2] {
        world.mark_down(node);
    }
    world.work();
    let end = crate::format::element::End::Left;
    let pop = crate::format::atomic::AtomicCommand::Pop {
        key: b"jobs"[..].into(),
        end,
        wait: None,
    };
    assert!(world.nodes[0].try_reply_locally(&pop, world.now).is_err());
    assert!(
        world.nodes[0]
            .begin_blocking_pop(end, &[b"jobs"], world.now)
            .is_err()
    );
    assert_eq!(world.nodes[0].stats().calls_to_try_again, 2);
}

/// The last node to leave must not warn that its writes may be lost if a dead node had confirmed
/// them all.
#[test]
fn writes_confirmed_by_a_node_that_died_count_as_replicated() {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "alice");
    assert_eq!(world.nodes[0].unreplicated_ops(), 1);
    world.settle();
    world.mark_down(1);
    assert_eq!(world.nodes[0].unreplicated_ops(), 0);
    world.sadd(0, "lobby", "bob");
    assert_eq!(
        world.nodes[0].unreplicated_ops(),
        1,
        "only the second write is unreplicated"
    );
    world.mark_gone_at(0, 1);
    assert_eq!(world.nodes[0].unreplicated_ops(), 1);
}

#[test]
fn a_joiner_reports_which_nodes_it_waits_for() {
    let mut world = World::new(2);
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
    for _ in 0..10 {
        world.now = world.now.plus_ms(200);
        world.gossip(joiner);
        world.flush();
    }
    let waiting_for = vec![world.members[1].node.clone()];
    let mut events = drain_events(&mut world.nodes[joiner]);
    events.retain(|event| !matches!(event, StateEvent::Leader { .. }));
    assert_eq!(events, [StateEvent::StillJoining { waiting_for }]);
}

/// A node whose only peer is Up by gossip and cannot be linked does not get ready. Its own log must
/// say why.
#[test]
fn a_joiner_reports_peers_that_it_has_no_link_to() {
    let mut world = World::new(1);
    let mut state = State::clustered(&member(1, 1), Limits::default(), world.now, 1);
    let seed = world.members[0].clone();
    state.handle_seeds_tried(1);
    state.handle_member_up(&seed, world.now);
    for _ in 0..100 {
        world.now = world.now.plus_ms(200);
        state.handle_gossip(world.now);
    }
    assert!(state.ready().is_none());
    assert_eq!(
        drain_events(&mut state),
        [StateEvent::Unlinked {
            peers: vec![seed.node]
        }]
    );
}

#[test]
fn a_node_without_seeds_is_first_and_one_whose_seeds_are_dead_is_alone() {
    let ready = |tried: Vec<(String, String)>| {
        let world = World::new(1);
        let mut node = State::clustered(&member(7, 1), Limits::default(), world.now, 7);
        node.handle_seeds_tried(0);
        node.handle_alone(tried);
        node.drive_atomic(world.now);
        node.ready().cloned()
    };
    assert_eq!(ready(vec![]), Some(ReadyBy::First));
    let tried = vec![("10.0.0.9:7946".to_owned(), "refused".to_owned())];
    assert_eq!(ready(tried.clone()), Some(ReadyBy::Alone { tried }));
}

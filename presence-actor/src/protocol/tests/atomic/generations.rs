//! The writes of two generations merge when a minority that has proceeded meets the majority again.

use std::time::Duration;

use super::*;
use crate::format::atomic::Edit;
use crate::format::dot::Owner;

const MAJORITY: [usize; 2] = [0, 1];
const MINORITY: usize = 2;

/// Cuts off one node of three, and lets it elect itself.
fn split_brain(world: &mut World) {
    world.split(&MAJORITY, &[MINORITY]);
    for lost in MAJORITY {
        let name = world.members[lost].node.clone();
        world.nodes[MINORITY].forget_node(&name).unwrap();
    }
    world.run_rounds(10);
    assert!(world.nodes[0].is_leader() && world.nodes[MINORITY].is_leader());
}

fn rejoin(world: &mut World) {
    for node in MAJORITY {
        world.introduce(node, MINORITY);
    }
    world.settle_and_prune();
    world.assert_converged();
    assert_eq!(world.nodes.iter().filter(|it| it.is_leader()).count(), 1);
}

fn execute(world: &mut World, node: usize, command: AtomicCommand) -> AtomicReply {
    let mut call = world.call(node, command);
    world.flush();
    call.outcome().unwrap().unwrap()
}

#[test]
fn the_increments_of_both_sides_count() {
    for loads_snapshots in [false, true] {
        let mut world = World::new(3);
        execute(&mut world, 1, incr(KEY));
        split_brain(&mut world);
        for node in [1, MINORITY, MINORITY] {
            execute(&mut world, node, incr(KEY));
        }
        if loads_snapshots {
            (0..3).for_each(|node| world.clear_logs(node));
        }
        rejoin(&mut world);
        assert_eq!(execute(&mut world, 1, incr(KEY)), AtomicReply::Number(5));
        // The origins of the terms are forgotten meanwhile.
        world.run_for(Duration::from_mins(30));
        assert_eq!(execute(&mut world, 0, incr(KEY)), AtomicReply::Number(6));
        world.assert_converged();
        world.check_invariants();
    }
}

#[test]
fn a_history_keeps_the_messages_of_both_sides() {
    let publish = |world: &mut World, node, payload| {
        let edit = Edit::AppendMessage {
            payload: key(payload),
            max_len: 10,
            max_age_ms: None,
        };
        execute(
            world,
            node,
            AtomicCommand::Edit {
                key: key(KEY),
                edit,
            },
        );
        world.advance(1);
    };
    let mut world = World::new(3);
    publish(&mut world, 1, "a");
    split_brain(&mut world);
    publish(&mut world, 1, "b");
    publish(&mut world, MINORITY, "c");
    rejoin(&mut world);
    publish(&mut world, 1, "d");
    for node in &world.nodes {
        let messages = node
            .messages_newest_first(KEY.as_bytes(), world.now)
            .unwrap();
        let payloads: Vec<&[u8]> = messages.map(|(_, it)| it.payload).collect();
        assert_eq!(payloads.concat(), b"dcba");
    }
}

/// The author of the renewal is a term, and its leader no longer leads when the removal arrives.
#[test]
fn a_list_that_the_majoritys_leader_has_renewed_is_restored_once() {
    let mut world = World::new(3);
    let (now, name) = (world.now, KEY.as_bytes());
    let replica = &mut world.nodes[1].replica;
    (replica.push(Owner::SHARED, End::Right, name, &[b"job"], now)).unwrap();
    replica.expire(name, 10, now).unwrap();
    world.flush();
    split_brain(&mut world);
    let now = world.now;
    world.nodes[0].run_round(now, |state| state.replica.persist(name, now).unwrap());
    world.run_rounds(60);
    assert!(world.nodes[MINORITY].keyspace.keys.get(name).is_none());
    // Node 0 learns of the other generation first.
    world.introduce(0, MINORITY);
    world.deliver_all(0, MINORITY);
    world.deliver_all(MINORITY, 0);
    rejoin(&mut world);
    for node in 0..3 {
        assert_eq!(world.elements(node, KEY), ["job"]);
    }
}

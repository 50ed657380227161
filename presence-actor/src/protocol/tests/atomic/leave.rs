//! View changes among connected nodes, through graceful leaves and joins. No time passes, so no
//! timer can help.

use super::*;

/// Delivers single frames, each on the link and with the work that `order` picks.
fn deliver_in_order(world: &mut World, order: &[usize]) {
    let nodes = world.nodes.len();
    for pick in order {
        world.transmit(pick % nodes, 1);
        world.deliver(pick % nodes, pick / nodes % nodes, false);
        world.work();
    }
}

/// Nodes 0 to 2 each increment six keys.
fn incr_all(world: &mut World) -> Vec<CallHandle> {
    (0..18)
        .map(|call| world.call(call % 3, incr(&format!("k{}", call / 3))))
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_call_succeeds_across_a_leave_and_a_join_in_any_frame_order(
        orders in prop::array::uniform4(prop::collection::vec(0_usize..400, 0..200)),
    ) {
        let mut world = World::new(4);
        let mut calls = incr_all(&mut world);
        deliver_in_order(&mut world, &orders[0]);
        world.nodes[3].close();
        calls.extend(incr_all(&mut world));
        deliver_in_order(&mut world, &orders[1]);
        calls.extend(incr_all(&mut world));
        world.flush();
        prop_assert!(world.nodes[3].is_flushed());
        prop_assert!(calls.iter_mut().all(|call| call.outcome().is_some()), "{calls:?}");
        world.restart(3);
        for order in &orders[2..] {
            calls.extend(incr_all(&mut world));
            deliver_in_order(&mut world, order);
        }
        world.flush();
        let mut sums: Vec<i64> = calls.iter_mut().map(|call| call.outcome().unwrap().unwrap().into_number()).collect();
        sums.sort_unstable();
        prop_assert_eq!(sums, (0..90).map(|call| call / 6 + 1).collect::<Vec<_>>());
    }
}

#[test]
fn a_leader_that_leaves_hands_over_though_a_joiner_lacks_its_writes() {
    let mut world = World::new(3);
    world.set(0, KEY, "1");
    world.nodes[0].handle_member_up(&member(3, 1), world.now);
    world.nodes[0].close();
    let mut call = world.call(1, incr(KEY));
    world.flush();
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(2))));
    assert!(!world.nodes[0].is_flushed());
}

#[test]
fn a_node_that_is_finishing_its_calls_rejects_new_ones() {
    let mut world = World::new(2);
    assert!(world.nodes[1].drain_calls());
    assert_eq!(world.call(1, incr("n")).outcome(), Some(Err(Error::Closed)));
    assert_eq!(world.try_blpop(1, &["jobs"]).unwrap_err(), Error::Closed);
}

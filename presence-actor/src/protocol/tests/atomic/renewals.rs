//! Lease renewals, whose grants carry no version vector.

use headcount_cluster::Hlc;

use super::faults::{InFlightFrame, ROUND_MS, key_where};
use super::primary::candidates;
use super::*;
use crate::format::wire::Frame;

/// Two nodes, of which node 0 serves.
fn serving() -> World {
    let mut world = World::new(2);
    world.settle();
    world.run_until_serving(0, &[0, 1]);
    world
}

/// Runs gossip rounds on node 0 alone. Returns its lease requests and renewals.
fn requests_within(world: &mut World, rounds: usize) -> Vec<InFlightFrame> {
    for _ in 0..rounds {
        world.advance(ROUND_MS);
        world.gossip_undelivered(&[0]);
    }
    let mut sent = world.take_sent(0, 1);
    sent.retain(is_lease_request);
    sent
}

fn is_lease_request(frame: &InFlightFrame) -> bool {
    matches!(
        frame.decode(),
        Frame::LeaseRequest(_) | Frame::LeaseRenewal(_)
    )
}

#[test]
fn a_serving_home_gets_no_vector() {
    let mut world = serving();
    let requests = requests_within(&mut world, 2);
    world.deliver_frame(&requests[0]);
    let grants = world
        .take_sent(1, 0)
        .into_iter()
        .filter_map(|it| match it.decode() {
            Frame::LeaseReply { vector, .. } => vector,
            _ => None,
        });
    assert_eq!(grants.collect::<Vec<_>>(), [vec![]]);
}

#[test]
fn a_renewal_that_is_granted_after_a_lapse_does_not_resume_serving() {
    let mut world = serving();
    let name = world.key_with_home(0);
    let requests = requests_within(&mut world, 5);
    assert!(matches!(requests[0].decode(), Frame::LeaseRenewal(_)));
    world.incrby(1, &name, 10);
    let mut call = world.call(0, incr(&name));
    let mut writes = Vec::new();
    for request in &requests {
        world.deliver_frame(request);
        writes.extend(world.deliver_all_but_ops(1, 0));
        assert_eq!(call.outcome(), None);
    }
    for write in &writes {
        world.deliver_frame(write);
    }
    world.flush();
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(11))));
}

/// A home node that serves without an unresponsive peer resumes as soon as no denial stands.
#[test]
fn a_denied_renewal_that_is_granted_later_does_not_resume_serving() {
    let mut world = serving();
    let name = world.key_with_home(0);
    let mut renewal = None;
    for _ in 0..20 {
        drop(world.call(0, incr(&name)));
        for request in requests_within(&mut world, 1) {
            if let Frame::LeaseRenewal(terms) = request.decode() {
                renewal = Some(terms.number);
            }
        }
    }
    assert!(world.call(0, incr(&name)).outcome().is_some());
    let (number, used) = (renewal.unwrap(), Hlc::default());
    for vector in [None, Some(Vec::new())] {
        world.inject_frame(
            1,
            0,
            &Frame::LeaseReply {
                number,
                vector,
                used,
            },
        );
    }
    assert_eq!(world.call(0, incr(&name)).outcome(), None);
}

/// Whether node 0 executes each of its commands at once for two seconds, while only these peers run.
fn keeps_serving(nodes: usize, running: &[usize]) -> bool {
    let mut world = World::new(nodes);
    world.run_until_serving(0, &(0..nodes).collect::<Vec<_>>());
    let name = world.key_with_home(0);
    (0..10).all(|_| {
        world.advance(ROUND_MS);
        world.gossip_undelivered(&[0]);
        for &peer in running {
            for (from, to) in [(0, peer), (peer, 0)] {
                for frame in world.take_sent(from, to) {
                    world.deliver_frame(&frame);
                }
            }
        }
        world.call(0, incr(&name)).outcome().is_some()
    })
}

#[test]
fn a_serving_home_continues_with_the_grants_of_most_of_its_view() {
    assert!(keeps_serving(3, &[1]));
    assert!(keeps_serving(5, &[1, 2]));
    assert!(!keeps_serving(2, &[]));
    assert!(!keeps_serving(4, &[1]));
}

#[test]
fn one_denial_stops_a_home_that_most_of_its_view_supports() {
    let mut world = World::new(5);
    world.run_until_serving(0, &[0, 1, 2, 3, 4]);
    let name = world.key_with_home(0);
    world.set_status(4, 3, false);
    let is_served = |world: &mut World| {
        world.run_rounds(1);
        world.call(0, incr(&name)).outcome().is_some()
    };
    assert!(!(0..6).all(|_| is_served(&mut world)));
}

#[test]
fn each_renewal_asks_half_of_the_view_and_no_grant_expires() {
    let all: Vec<usize> = (0..7).collect();
    let mut world = World::new(all.len());
    world.run_until_serving(0, &all);
    let name = world.key_with_home(0);
    let mut renewals = Vec::new();
    for _ in 0..12 {
        assert!(world.call(0, incr(&name)).outcome().is_some());
        world.advance(ROUND_MS);
        world.gossip_undelivered(&[0]);
        let mut asked = Vec::new();
        for &peer in &all[1..] {
            for frame in world.take_sent(0, peer) {
                asked.extend(is_lease_request(&frame).then_some(peer));
                world.deliver_frame(&frame);
            }
            world.deliver_all(peer, 0);
        }
        renewals.extend(Some(asked).filter(|it| !it.is_empty()));
    }
    assert_eq!(renewals.len(), 6);
    for pair in renewals.windows(2) {
        let mut asked = pair.concat();
        asked.sort_unstable();
        assert_eq!(asked, all[1..]);
    }
}

/// Three nodes, of which the first has served and then been idle for longer than its lease lasts.
fn idle_home() -> (World, String) {
    let mut world = World::new(3);
    world.run_until_serving(0, &[0, 1, 2]);
    world.run_rounds(20);
    let name = world.key_with_home(0);
    (world, name)
}

/// Calls a home node while node 2 is paused. No time passes.
fn call_beside_pause(world: &mut World, home: usize, name: &str) -> CallHandle {
    let call = world.call(home, incr(name));
    world.exchange(&[0, 1]);
    call
}

#[test]
fn a_home_whose_lease_has_lapsed_resumes_with_the_grants_of_most_of_its_view() {
    let (mut world, name) = idle_home();
    let mut call = world.call(0, incr(&name));
    assert_eq!(call.outcome(), None);
    world.exchange(&[0, 1]);
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(1))));
}

#[test]
fn a_home_that_has_never_had_a_command_resumes_once_its_view_is_stable() {
    for (rounds, is_served) in [(1, false), (6, true)] {
        let (mut world, _) = idle_home();
        for is_up in [false, true] {
            world.set_status(1, 2, is_up);
        }
        world.run_rounds(rounds);
        let name = world.key_with_home(1);
        let outcome = call_beside_pause(&mut world, 1, &name).outcome();
        assert_eq!(outcome.is_some(), is_served, "after {rounds} rounds");
    }
}

/// Node 0 notices nothing, as if it were paused, while another node executes a command on its key.
#[test]
fn a_home_that_was_replaced_unnoticed_resumes_only_with_its_substitutes_writes() {
    for substitute in [1, 2] {
        let (mut world, _) = idle_home();
        let name = key_where(|key| {
            world.home(0, key) == 0 && world.home_among(&[1, 2], key) == substitute
        });
        for node in [1, 2] {
            world.set_status(node, 0, false);
        }
        let mut call = world.call(substitute, incr(&name));
        for (from, to) in [(substitute, 3 - substitute), (3 - substitute, substitute)] {
            world.deliver_all(from, to);
        }
        assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(1))));
        for node in [1, 2] {
            world.set_status(node, 0, true);
        }
        // The grants for the other view are released, but the write stays in flight.
        let mut writes = Vec::new();
        for (from, to) in [(1, 2), (2, 1), (1, 0)] {
            writes.extend(world.deliver_all_but_ops(from, to));
        }
        let mut call = world.call(0, incr(&name));
        // The first grant allows no timestamp beyond those of the other view.
        for (from, to) in [(0, 1), (1, 0), (0, 1), (1, 0)] {
            writes.extend(world.deliver_all_but_ops(from, to));
        }
        assert_eq!(call.outcome(), None, "replaced by n{substitute}");
        for write in &writes {
            world.deliver_frame(write);
        }
        world.run_rounds(2);
        assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(2))));
    }
}

#[test]
fn a_timeout_of_long_ago_does_not_replace_a_lease() {
    let mut world = World::new(2);
    let name = world.key_with_home(0);
    let mut call = world.call(0, incr(&name));
    requests_within(&mut world, 12);
    assert!(call.outcome().is_some());
    requests_within(&mut world, 50);
    assert_eq!(world.call(0, incr(&name)).outcome(), None);
}

#[test]
fn idle_nodes_request_a_lease_once_and_only_if_atomic_commands_are_in_use() {
    let mut world = World::new(2);
    let count_requests = |world: &mut World| {
        let mut count = 0;
        for _ in 0..60 {
            world.advance(ROUND_MS);
            world.gossip_undelivered(&[0, 1]);
            world.work();
            for frame in world.take_sent(0, 1) {
                count += usize::from(is_lease_request(&frame));
                world.deliver_frame(&frame);
            }
            world.deliver_all(1, 0);
        }
        count
    };
    assert_eq!(count_requests(&mut world), 0);
    world.run_until_serving(1, &[0, 1]);
    assert_eq!(count_requests(&mut world), 1);
    world.advance(8_000);
    assert_eq!(count_requests(&mut world), 1, "after a pause");
}

/// Runs two nodes for 10 s. `check` is called at each of their ticks, with the elapsed time.
fn run_with_gossip_every(round_ms: u64, world: &mut World, check: impl Fn(&mut World, u64)) {
    for elapsed_ms in (50..=10_000).step_by(50) {
        world.advance(50);
        if elapsed_ms % round_ms == 0 {
            world.gossip_undelivered(&[0, 1]);
        }
        world.work();
        check(world, elapsed_ms);
        world.flush();
    }
}

#[test]
fn a_home_keeps_its_lease_for_its_own_commands_however_slow_gossip_is() {
    for round_ms in [200, 500, 1_000, 5_000] {
        for pause_ms in [100, 1_250] {
            let mut world = serving();
            let name = world.key_with_home(0);
            run_with_gossip_every(round_ms, &mut world, |world, elapsed_ms| {
                if elapsed_ms % pause_ms == 0 {
                    let outcome = world.call(0, incr(&name)).outcome();
                    assert!(outcome.is_some(), "{round_ms} ms, after {elapsed_ms} ms");
                }
            });
        }
    }
}

#[test]
fn a_primary_keeps_its_lease_for_reads_however_slow_gossip_is() {
    for round_ms in [200, 500, 1_000, 5_000] {
        let mut world = candidates(2);
        world.run_until_serving(0, &[0, 1]);
        run_with_gossip_every(round_ms, &mut world, |world, elapsed_ms| {
            let can_read = world.nodes[0].can_read_as_primary(world.now);
            assert!(can_read, "{round_ms} ms, after {elapsed_ms} ms");
        });
    }
}

#[test]
fn a_command_after_renewals_have_stopped_renews_the_lease_at_once() {
    let mut world = serving();
    let name = world.key_with_home(0);
    assert!(world.call(0, incr(&name)).outcome().is_some());
    for _ in 0..11 {
        world.advance(ROUND_MS);
        world.gossip_undelivered(&[0]);
        world.flush();
    }
    assert!(world.call(0, incr(&name)).outcome().is_some());
    assert_eq!(requests_within(&mut world, 0).len(), 1);
}

#[test]
#[ignore = "slow"]
fn an_idle_home_renews_its_lease_for_longer_in_a_large_cluster() {
    for (nodes, rounds, is_serving) in [
        (3, 8, true),
        (3, 16, false),
        (33, 16, true),
        (33, 22, false),
    ] {
        let mut world = World::new(nodes);
        let name = world.key_with_home(0);
        drop(world.call(0, incr(&name)));
        world.flush();
        for _ in 0..rounds {
            world.advance(ROUND_MS);
            world.gossip_undelivered(&[0]);
            world.flush();
        }
        let outcome = world.call(0, incr(&name)).outcome();
        assert_eq!(
            outcome.is_some(),
            is_serving,
            "{nodes} nodes, {rounds} rounds"
        );
    }
}

/// Otherwise the start of a cluster, with a view change for each node, would be cubic.
#[test]
fn an_idle_home_releases_its_lease_once_however_often_its_view_changes() {
    let mut world = World::new(3);
    let name = world.key_with_home(0);
    drop(world.call(0, incr(&name)));
    world.flush();
    for _ in 0..10 {
        world.advance(ROUND_MS);
        world.gossip_undelivered(&[0]);
        world.flush();
    }
    for is_up in [false, true, false, true, false] {
        world.set_status(0, 2, is_up);
    }
    let requests = requests_within(&mut world, 0);
    assert_eq!(requests.len(), 1);
    // The other node need not wait for its grant to expire.
    world.deliver_frame(&requests[0]);
    world.set_status(1, 2, false);
    let name = world.key_with_home(1);
    let mut call = world.call(1, incr(&name));
    world.flush();
    assert_eq!(call.outcome(), Some(Ok(AtomicReply::Number(1))));
}

/// Every starting node is its own primary until it learns that an older one is ready.
#[test]
fn a_former_primary_without_commands_stops_requesting_leases() {
    let mut world = candidates(3);
    for (older, is_up) in [(0, false), (1, false), (1, true)] {
        world.set_status(2, older, is_up);
    }
    world.flush();
    for is_up in [true, false, true] {
        world.set_status(2, 0, is_up);
    }
    world.gossip_undelivered(&[2]);
    let sent = world.take_sent(2, 1);
    assert!(!sent.iter().any(is_lease_request));
}

//! Over a link with limited bandwidth and with writes that never stop, a node catches up at the link's
//! speed, joins safely, and reports its lag.

use super::thin_network::ThinNetwork;
use crate::protocol::StateEvent;
use crate::protocol::tests::world::{World, member};
use crate::telemetry::health::Condition;
use crate::types::limits::{Limits, MAX_OP_BUFFER_BYTES};

const MBIT: usize = 125_000;
const OUTAGE_MS: u64 = 8_000;

/// The last of four nodes has the thin link.
fn network(bandwidth: usize, share: usize, writers: &[usize], limits: &Limits) -> ThinNetwork {
    let mut network = ThinNetwork::new(World::with_limits(4, limits), 3, bandwidth);
    (network.share, network.writers) = (share, writers.to_vec());
    network.run_ms(1_000);
    network
}

/// Adds data that only a snapshot has.
fn preload(world: &mut World, bytes: usize) {
    for player in 0..bytes / 1000 {
        world.set(0, &format!("player:{player}"), &"x".repeat(1000));
        world.flush();
    }
    world.settle_and_prune();
}

fn outage(network: &mut ThinNetwork) {
    network.world.isolate(network.thin);
    (network.received_bytes, network.written_bytes) = (0, 0);
    network.run_ms(OUTAGE_MS);
}

fn link_all(network: &mut ThinNetwork) {
    (0..network.thin).for_each(|peer| network.world.link(peer, network.thin));
}

/// Asserts that the thin node catches up with so many bytes in twice the time that the spare bandwidth
/// needs, and has then received at most a tenth more than it needs.
fn assert_catches_up(network: &mut ThinNetwork, missing_bytes: usize, snapshots: u64) {
    let spare = network.bandwidth * (100 - network.share) / 100;
    let needed_before = missing_bytes + network.received_bytes;
    network.written_bytes = 0;
    let limit_ms = (2000 * missing_bytes / spare) as u64;
    network.run_until(limit_ms, |network| network.staleness_ms() < 500);
    network.run_ms(3_000);
    assert!(network.staleness_ms() < 500, "it stays current");
    let (received, needed) = (
        network.received_bytes,
        needed_before + network.written_bytes,
    );
    assert!(received < needed * 11 / 10, "{received} of {needed} bytes");
    let stats = network.world.nodes[network.thin].stats();
    assert_eq!(stats.snapshots_loaded, snapshots);
}

fn events(network: &mut ThinNetwork, node: usize) -> Vec<StateEvent> {
    std::iter::from_fn(|| network.world.nodes[node].poll_event()).collect()
}

fn has_condition(network: &ThinNetwork, node: usize, condition: Condition) -> bool {
    let health = network.world.nodes[node].health(true, false);
    assert!(health.is_ready(), "lag takes no node out of service");
    health.conditions.contains(&condition)
}

#[test]
fn a_node_catches_up_after_an_outage_at_the_speed_of_its_link() {
    for (bandwidth, share, writers) in [
        (MBIT / 2, 70, &[0][..]),
        (MBIT, 70, &[0, 1, 2]),
        (8 * MBIT, 50, &[0]),
    ] {
        let mut network = network(bandwidth, share, writers, &Limits::default());
        outage(&mut network);
        link_all(&mut network);
        let missed = network.written_bytes;
        assert_catches_up(&mut network, missed, 0);
    }
}

#[test]
fn little_arrives_twice_if_the_link_to_the_author_returns_last() {
    let mut network = network(8 * MBIT, 50, &[0], &Limits::default());
    outage(&mut network);
    network.world.link(1, 3);
    network.world.link(2, 3);
    network.run_ms(2_000);
    assert!(network.staleness_ms() < OUTAGE_MS, "third nodes serve it");
    network.world.link(0, 3);
    let missing = network.written_bytes - network.received_bytes;
    assert_catches_up(&mut network, missing, 0);
}

#[test]
fn a_burst_on_a_slow_link_is_not_fetched_again_from_third_nodes() {
    let mut network = network(MBIT, 30, &[0], &Limits::default());
    network.run_ms(3_000);
    for player in 0..1000 {
        (network.world).set(0, &format!("player:{player}"), &"x".repeat(1000));
    }
    network.received_bytes = 0;
    network.run_ms(1_000);
    let missing = 1_050_000 + MBIT * 30 / 100 - network.received_bytes;
    assert_catches_up(&mut network, missing, 0);
}

#[test]
fn one_snapshot_suffices_although_its_transfer_outlasts_the_log() {
    let limits = Limits {
        oplog_bytes: 200_000,
        ..Limits::default()
    };
    // The writer is not always the first to answer, so third nodes send snapshots too.
    for (writer, first_peer) in [(0, 0), (0, 1)] {
        let mut network = network(2 * MBIT, 70, &[writer], &limits);
        preload(&mut network.world, 1_000_000);
        outage(&mut network);
        network.world.link(first_peer, 3);
        network.run_ms(400);
        link_all(&mut network);
        let mut largest_log = 0;
        network.written_bytes = 0;
        network.run_until(10_000, |network| {
            let nodes = &network.world.nodes;
            largest_log = largest_log.max(nodes[first_peer].stats().oplog_bytes);
            nodes[3].stats().snapshots_loaded == 1
        });
        assert!((500_000..1_300_000).contains(&largest_log), "{largest_log}");
        let missing = network.written_bytes;
        assert_catches_up(&mut network, missing, 1);
        network.run_ms(2_000);
        let served = &network.world.nodes[first_peer].peers[&network.world.origin(3)];
        assert!(served.link.served_snapshot.is_none(), "the limit is back");
    }
}

#[test]
fn operations_that_overflow_the_buffer_are_requested_again_without_a_timeout() {
    let limits = Limits {
        oplog_bytes: 1,
        ..Limits::default()
    };
    let mut world = World::with_limits(3, &limits);
    (0..2).for_each(|node| world.nodes[node].replica.limits.oplog_bytes = usize::MAX);
    world.isolate(2);
    world.set(0, "room", "first");
    world.flush();
    world.set(1, "room", "second");
    let value = "x".repeat(MAX_OP_BUFFER_BYTES / 8);
    (0..12).for_each(|player| world.set(1, &format!("player:{player}"), &value));
    world.flush();
    // All of node 1's writes arrive before the one on which they depend.
    world.link(1, 2);
    world.transmit(2, usize::MAX);
    while world.deliver(2, 1, false) {}
    world.transmit(1, usize::MAX);
    while world.deliver(1, 2, false) {}
    assert_eq!(world.get(2, "room"), None);
    world.link(0, 2);
    world.flush();
    assert_eq!(world.get(2, "player:11"), Some(value));
    assert_eq!(world.nodes[2].stats().snapshots_loaded, 0);
}

#[test]
fn writes_travel_through_a_third_node_within_a_second() {
    let mut network = network(8 * MBIT, 50, &[0], &Limits::default());
    network.world.cut(0, 3);
    (network.received_bytes, network.written_bytes) = (0, 0);
    for _ in 0..100 {
        network.run_ms(100);
        assert!(network.staleness_ms() < 1_000);
    }
    assert!(network.received_bytes < network.written_bytes * 11 / 10);
}

#[test]
fn a_silently_broken_link_is_bypassed_within_a_second() {
    let mut world = World::new(3);
    for write in 0..20 {
        world.set(0, "k", &write.to_string());
        for round in 0.. {
            assert!(round < 5, "write {write} has not arrived");
            world.advance(200);
            (0..3).for_each(|node| world.gossip(node));
            for _ in 0..3 {
                (0..3).for_each(|node| world.transmit(node, usize::MAX));
                for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 1)] {
                    while world.deliver(from, to, false) {}
                }
            }
            if world.get(2, "k") == Some(write.to_string()) {
                break;
            }
        }
    }
}

/// Three nodes with data and writes, and a fourth that has just been linked to them.
pub(in crate::protocol::tests) fn joining(share: usize) -> ThinNetwork {
    let mut world = World::new(3);
    preload(&mut world, 1_000_000);
    let mut network = ThinNetwork::new(world, 3, 2 * MBIT);
    network.share = share;
    network.run_ms(1_000);
    network.world.add(member(3, 1), Limits::default());
    network
}

pub(in crate::protocol::tests) fn is_ready(network: &mut ThinNetwork) -> bool {
    network.world.nodes[network.thin].ready().is_some()
}

#[test]
fn a_joining_node_is_ready_only_within_a_second_of_its_peers() {
    for share in [40, 70] {
        let mut network = joining(share);
        network.run_until(40_000, is_ready);
        assert!(network.staleness_ms() <= 1_000, "{share} %");
        assert_eq!(network.world.nodes[3].stats().snapshots_loaded, 1);
        let is_warning = |event: &_| matches!(event, StateEvent::ReadyWhileLagging(_));
        assert!(!events(&mut network, 3).iter().any(is_warning));
    }
}

#[test]
fn a_node_that_cannot_catch_up_becomes_ready_with_a_warning() {
    let mut network = joining(100);
    network.run_until(100_000, is_ready);
    let is_warning = |event: &_| matches!(event, StateEvent::ReadyWhileLagging(_));
    assert!(events(&mut network, 3).iter().any(is_warning));
}

#[test]
fn lag_is_reported_until_the_node_has_caught_up() {
    let mut network = network(MBIT, 70, &[0], &Limits::default());
    outage(&mut network);
    network.run_ms(OUTAGE_MS);
    link_all(&mut network);
    network.run_until(7_000, |it| has_condition(it, 3, Condition::Lagging));
    network.run_until(80_000, |network| {
        assert!(!has_condition(network, 3, Condition::LinkSaturated));
        assert!(!has_condition(network, 0, Condition::Lagging));
        !has_condition(network, 3, Condition::Lagging)
    });
    assert!(network.staleness_ms() < 1_000);
    assert_eq!(network.world.nodes[3].stats().replication_lag_seconds, 0);
    let is_lag = |event: &StateEvent| matches!(event, StateEvent::Lagging(_));
    let reports: Vec<_> = events(&mut network, 3).into_iter().filter(is_lag).collect();
    assert!(matches!(
        reports[..],
        [StateEvent::Lagging(Some(_)), StateEvent::Lagging(None)]
    ));
}

#[test]
fn writes_beyond_the_capacity_of_a_link_are_reported_as_such() {
    let mut network = network(MBIT, 150, &[0], &Limits::default());
    network.run_until(30_000, |it| has_condition(it, 3, Condition::LinkSaturated));
    for _ in 0..20 {
        network.run_ms(1_000);
        assert!(has_condition(&network, 3, Condition::LinkSaturated));
        let reported_ms = 1000 * network.world.nodes[3].stats().replication_lag_seconds;
        let actual_ms = network.staleness_ms();
        assert!(reported_ms.abs_diff(actual_ms) <= actual_ms / 2);
        assert_eq!(network.world.nodes[0].stats().replication_lag_seconds, 0);
    }
    network.share = 10;
    network.run_until(60_000, |it| !has_condition(it, 3, Condition::Lagging));
    assert!(!has_condition(&network, 3, Condition::LinkSaturated));
}

//! What seats cost in operations, in traffic at rest, and beside a paused server.

use std::time::Duration;

use futures::future::join_all;
use headcount::HomeRequires::{self, Any, Majority};
use headcount::Presence as _;
use headcount::membership::NodeId;
use headcount_cluster::primitives::rendezvous;
use headcount_simulations::{Simulation, World, seeds};
use tokio::time::Instant;

use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

pub(super) const NODES: [&str; 3] = ["n0", "n1", "n2"];
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Longer than a node keeps an unused lease, and than its home node then renews its own.
pub(super) const IDLE: Duration = Duration::from_secs(16);

pub(super) const MAX_MEMORY_BYTES: usize = 1 << 20;

/// Runs a scenario after each node has given a seat.
pub(super) fn run<T: Send>(
    seed: u64,
    requires: HomeRequires,
    scenario: impl FnOnce(&mut World) -> T + Send,
) -> T {
    let latency = ROUND_TRIP / 2;
    Simulation::of(NODES)
        .seed(seed)
        .tick(latency / 2)
        .latency(latency..latency + Duration::from_millis(1))
        .configure(|config| config.home_requires = requires)
        .configure(|config| config.limits.max_memory_bytes = MAX_MEMORY_BYTES)
        .run(|world| {
            world.start_all();
            world.run_for(secs(3));
            for node in NODES {
                visit(world, node, 0..1);
            }
            scenario(world)
        })
}

/// Takes a seat at each of these tables at once, and leaves it. Returns how long each took.
pub(super) fn visit(
    world: &mut World,
    name: &'static str,
    tables: std::ops::Range<u32>,
) -> Vec<Duration> {
    let visits = spawn(world, name, async move |node| {
        let sit = async |table| {
            let (began, table) = (Instant::now(), node.roster(format!("table:{table}")));
            let _seat = table.try_track(name, &(), 6).await.unwrap().unwrap();
            began.elapsed()
        };
        join_all(tables.map(sit)).await
    });
    wait_for_task(world, visits)
}

fn operations(world: &World) -> u64 {
    let written = NODES.map(|node| world.node(node).stats().presence.local_ops);
    written.iter().sum()
}

pub(super) fn leases(world: &World) -> usize {
    let count = async |presence: headcount::ClusterPresence| {
        presence.scard("headcount:leases:1").await.unwrap()
    };
    world.read("n0", count)
}

/// They are the lock's acquisition and release, the session and its removal, and a fence unless the
/// node is the lock's home.
#[test]
fn a_seat_takes_under_five_operations_on_three_nodes() {
    const TABLES: u32 = 90;
    run(0, Any, |world| {
        let before = operations(world);
        for node in NODES {
            visit(world, node, 0..TABLES);
            world.run_for(secs(1));
        }
        let written = operations(world) - before;
        assert!(written < u64::from(3 * TABLES * 5), "{written} operations");
    });
}

#[test]
fn idle_nodes_write_nothing_and_their_next_seat_waits_for_no_timer() {
    for requires in [Any, Majority] {
        run(0, requires, |world| {
            world.run_for(ROUND_TRIP);
            assert_eq!(leases(world), 3);
            world.run_for(IDLE);
            let before = operations(world);
            world.run_for(secs(2));
            assert_eq!((leases(world), operations(world)), (0, before));
            let slowest = visit(world, "n0", 0..10).into_iter().max().unwrap();
            assert!(slowest < 6 * ROUND_TRIP, "{slowest:?} with {requires:?}");
        });
    }
}

#[test]
fn a_paused_server_delays_only_the_seats_whose_home_it_is() {
    const TABLES: u32 = 30;
    let cases = [(false, secs(2)), (false, IDLE), (true, IDLE)];
    for (seed, (was_replaced, idle)) in seeds(0..1).flat_map(|it| cases.map(|case| (it, case))) {
        run(seed, Any, |world| {
            if was_replaced {
                world.run_for(IDLE);
                world.pause("n1");
                visit(world, "n0", 0..TABLES);
                world.run_for(secs(5));
                world.resume("n1");
            }
            world.run_for(idle);
            let nodes = NODES.map(|it| NodeId::new(it).unwrap());
            let is_on_n2 = |table: u32| {
                let lock = format!("headcount:lock:1:headcount:seats:1:table:{table}");
                rendezvous::home(lock.as_bytes(), nodes.iter()) == Some(&nodes[2])
            };
            let others: Vec<u32> = (0..TABLES).filter(|it| !is_on_n2(*it)).collect();
            assert!(others.len() > 10);
            world.pause("n2");
            for table in others {
                let time = visit(world, "n0", table..table + 1)[0];
                assert!(time < 6 * ROUND_TRIP, "{time:?} after {idle:?}");
            }
        });
    }
}

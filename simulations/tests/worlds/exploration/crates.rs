//! The guide's table of crates that are deterministic, and of those that are not.

use std::fmt::Debug;
use std::time::{Instant, SystemTime};

use headcount_simulations::Simulation;
use headcount_simulations::net::UdpSocket;

use crate::simulator::servers::panic_message;

/// Compares runs in which a client sends a value.
fn run_twice<T: Debug + 'static>(generate: fn() -> T) {
    let simulation = Simulation::new(1).nodes(1).clients(1, move |_| async move {
        let socket = UdpSocket::bind("0.0.0.0:0").await?;
        socket
            .send_to(format!("{:?}", generate()).as_bytes(), socket.local_addr()?)
            .await?;
        socket.recv(&mut [0; 1]).await?;
        Ok(())
    });
    simulation.run_twice(|world| {
        world.start_all();
        world.stop_clients();
    });
}

#[track_caller]
fn assert_differs<T: Debug + 'static>(generate: fn() -> T, expected: &str) {
    let message = panic_message(|| run_twice(generate));
    assert!(message.contains(expected), "{message}");
}

#[test]
fn these_are_deterministic() {
    run_twice(|| {
        (
            (Instant::now(), SystemTime::now(), chrono::Utc::now()),
            (
                rand::random::<u64>(),
                rand_0_9::random::<u64>(),
                uuid::Uuid::new_v4(),
            ),
            (0..50).collect::<std::collections::HashSet<_>>(),
            (0..50).collect::<indexmap::IndexSet<_>>(),
        )
    });
}

#[test]
fn rand_0_8_and_fastrand_are_not() {
    assert_differs(rand_0_8::random::<u64>, "two runs of seed 1 differ");
    assert_differs(|| fastrand::u64(..), "two runs of seed 1 differ");
}

/// It keeps the latest time and a counter in a static.
#[test]
fn a_uuid_of_version_7_is_not() {
    assert_differs(uuid::Uuid::now_v7, "two runs of seed 1 differ");
}

#[test]
fn the_order_of_hashbrown_is_not() {
    assert_differs(
        || (0..50).collect::<hashbrown::HashSet<_>>(),
        "two runs of seed 1 differ",
    );
}

#[test]
fn a_value_that_differs_only_between_processes_is_detected() {
    assert_differs(std::process::id, "but only in two processes");
}

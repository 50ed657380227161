//! Outside services, a planted bug in the calls to one, and the supervisor.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_simulations::net::{TcpListener, TcpStream};
use headcount_simulations::{
    Exploration, Server, ServerResult, Service, Simulation, World, reached, with_state,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use super::assert_only_the_bug_fails;
use crate::inspect::secs;
use crate::simulator::servers::panic_message;

/// The idempotency key with which each order was charged.
type Charges = BTreeMap<u64, u64>;

async fn payments(_: Service) -> ServerResult {
    let listener = TcpListener::bind("0.0.0.0:443").await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        tokio::spawn(async move {
            let (key, order) = (stream.read_u64().await?, stream.read_u64().await?);
            tracing::info!("charges order {order:x} with key {key:x}");
            let first_key = with_state(|it: &mut Charges| *it.entry(order).or_insert(key));
            assert!(first_key == key, "order {order:x} is charged twice");
            stream.write_u8(1).await
        });
    }
}

async fn charge(key: u64, order: u64) -> std::io::Result<u8> {
    let mut stream = TcpStream::connect("payments:443").await?;
    stream.write_u64(key).await?;
    stream.write_u64(order).await?;
    stream.read_u8().await
}

async fn sell(has_bug: bool) -> ServerResult {
    loop {
        let order = rand::random();
        let key = || if has_bug { rand::random() } else { order };
        while !matches!(timeout(secs(1), charge(key(), order)).await, Ok(Ok(_))) {
            tracing::info!("retries order {order:x}");
            sleep(secs(1) / 5).await;
        }
        reached("a charge");
        sleep(secs(1) / 2).await;
    }
}

fn simulation() -> Simulation {
    Simulation::new(0)
        .nodes(2)
        .tick(Duration::from_millis(20))
        .service("payments", payments)
}

fn checkout(has_bug: bool) -> Exploration {
    let simulation = simulation().node(move |_| sell(has_bug));
    simulation
        .explore()
        .duration(secs(20))
        .sometimes("a charge")
}

#[test]
#[ignore = "slow"]
fn a_second_charge_after_a_timeout_is_found() {
    let report = assert_only_the_bug_fails(&checkout(true), &checkout(false), "is charged twice");
    assert!(report.contains("retries order"));
}

#[test]
#[ignore = "slow"]
fn the_correct_checkout_passes() {
    checkout(false).run(0..2);
}

/// Exits as soon as its service is unreachable.
async fn needs_payments(server: Server) -> ServerResult {
    loop {
        timeout(secs(1), charge(0, 0)).await??;
        reached(&format!("a charge in start {}", server.start().min(2)));
        sleep(secs(1) / 4).await;
    }
}

#[test]
fn each_fault_of_a_service_makes_a_server_exit_and_only_a_supervisor_restarts_it() {
    for fault in ["crash_service", "pause_service", "cut_service"] {
        let plan = format!(
            r#"{{"version": 2, "seed": 1, "storm_ms": 9000, "steps": [[5000, {{"{fault}": {{"service": 0, "ms": 3000}}}}]]}}"#
        );
        let simulation = simulation().nodes(1).node(needs_payments);
        let report = simulation
            .clone()
            .explore()
            .try_replay(&plan)
            .unwrap_err()
            .to_string();
        let is_after_the_fault = ["at 5.", "at 6."].iter().any(|it| report.contains(it));
        assert!(
            is_after_the_fault && report.contains("the server of n0 failed"),
            "{report}"
        );
        let supervised = simulation.restart_on_error(secs(1)).explore();
        supervised.sometimes("a charge in start 2").replay(&plan);
    }
}

#[test]
fn a_supervisor_does_not_hide_a_panic() {
    let simulation = simulation()
        .restart_on_error(secs(1))
        .node(async |_| panic!("a bug"));
    let message = panic_message(|| simulation.run(World::start_all));
    assert!(message.contains("it panicked: a bug"), "{message}");
}

#[test]
fn a_supervisor_does_not_hide_a_server_that_exits_without_a_fault() {
    let simulation = simulation().nodes(1).restart_on_error(secs(1));
    let simulation = simulation.node(async |_| {
        charge(0, 0).await?;
        sleep(secs(6)).await;
        Err("a bug".into())
    });
    let failure = simulation.explore().duration(secs(10)).try_run(0..1);
    let report = failure.unwrap_err().to_string();
    assert!(
        report.contains("without any fault") && report.contains("a bug"),
        "{report}"
    );
}

#[test]
fn a_service_that_nothing_reaches_fails_the_exploration() {
    let simulation = simulation().nodes(1).service("bank", payments);
    let exploration = simulation.node(|_| sell(false)).explore();
    let failure = exploration.duration(secs(10)).try_run(0..1).unwrap_err();
    assert!(
        failure
            .to_string()
            .contains("nothing has reached the service bank"),
        "{failure}"
    );
}

#[test]
fn a_call_to_a_service_is_not_a_client_that_has_reached_a_server() {
    let simulation = simulation()
        .node(needs_payments)
        .clients(1, async |_| Ok(()));
    let plan = r#"{"version": 2, "seed": 1, "storm_ms": 9, "steps": []}"#;
    let failure = simulation.explore().try_replay(plan).unwrap_err();
    assert!(failure.to_string().contains("no client has reached"));
}

#[test]
fn a_service_needs_a_host_name_of_its_own() {
    for (name, expected) in [
        ("db:5432", "cannot name a service"),
        ("n0", "two machines"),
        ("payments", "two machines"),
    ] {
        let message = panic_message(|| simulation().service(name, payments).run(|_| ()));
        assert!(message.contains(expected), "{message}");
    }
}

//! Blocking jobs are deterministic, and a hang ends with its cause.

use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use headcount_simulations::net::UdpSocket;
use headcount_simulations::{Exploration, Server, ServerResult, Simulation, World, reached};
use tokio::task::spawn_blocking;

use crate::inspect::secs;

fn one_node() -> Simulation {
    Simulation::new(0).nodes(1).tick(secs(1) / 2)
}

fn explore<F>(server: fn(Server) -> F) -> Exploration
where
    F: Future<Output = ServerResult> + 'static,
{
    one_node()
        .node(server)
        .explore()
        .faults([])
        .duration(secs(10))
}

#[test]
fn jobs_have_a_fixed_order_seeded_randomness_and_virtual_time() {
    static JOBS: AtomicU64 = AtomicU64::new(0);

    let simulation = Simulation::new(1).nodes(1).clients(1, async |_| {
        let socket = std::sync::Arc::new(UdpSocket::bind("0.0.0.0:7").await?);
        for _ in 0..3 {
            for number in 0..5 {
                let socket = socket.clone();
                tokio::spawn(async move {
                    let job = spawn_blocking(move || {
                        // Each run has other durations.
                        let delay = JOBS.fetch_add(1, Ordering::Relaxed) % 7;
                        std::thread::sleep(Duration::from_millis(delay));
                        format!("{:?}", (number, rand::random::<u64>(), SystemTime::now()))
                    });
                    socket.send_to(job.await?.as_bytes(), "c0:7").await
                });
            }
            for _ in 0..5 {
                socket.recv(&mut [0; 1]).await?;
            }
        }
        Ok(())
    });
    simulation.run_twice(|world| {
        world.start_all();
        world.stop_clients();
    });
}

#[test]
fn the_log_lines_situations_and_panics_of_a_job_count() {
    let passing = explore(|_| async { Ok(spawn_blocking(|| reached("a hash")).await?) });
    passing.sometimes("a hash").run(0..1);
    let failing = explore(|_| async {
        drop(spawn_blocking(|| {
            tracing::info!("hashing");
            panic!("a bad salt")
        }));
        Ok(())
    });
    let report = failing.try_run(0..1).unwrap_err().to_string();
    assert!(
        report.contains("panicked on n0: a bad salt") && report.contains("n0  log    hashing"),
        "{report}"
    );
}

#[test]
fn a_long_lived_worker_fails_with_its_cause() {
    let simulation = one_node().hang_timeout(secs(3)).node(async |_| {
        let (_sender, receiver) = std::sync::mpsc::channel::<()>();
        spawn_blocking(move || receiver.iter().count());
        std::future::pending().await
    });
    let report = simulation.explore().try_run(0..1).unwrap_err().to_string();
    assert!(
        report.contains("a `spawn_blocking` job on n0 has not returned"),
        "{report}"
    );
}

#[test]
fn a_job_that_a_destructor_spawns_does_not_hang_a_crash() {
    struct Flush;

    impl Drop for Flush {
        fn drop(&mut self) {
            if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                runtime.spawn_blocking(|| ());
            }
        }
    }

    let simulation = Simulation::new(1).nodes(1).node(async |_| {
        tokio::spawn(async {
            let _flush = Flush;
            std::future::pending::<()>().await;
        });
        Ok(())
    });
    simulation.run(|world| {
        world.start_all();
        world.restart("n0");
    });
}

#[test]
fn a_task_that_never_yields_ends_the_program_with_its_cause() {
    const VARIABLE: &str = "WORLDS_TEST_HANG";

    if std::env::var_os(VARIABLE).is_some() {
        let simulation = Simulation::new(7).nodes(1).node(async |_| {
            std::thread::sleep(secs(100));
            Ok(())
        });
        return simulation.hang_timeout(secs(1) / 5).run(World::start_all);
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args([std::thread::current().name().unwrap(), "--exact"])
        .env(VARIABLE, "1")
        .output()
        .unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(101) && message.contains("seed 7 hangs on n0"),
        "{message}"
    );
}

#[test]
fn a_shrunk_plan_that_does_not_fail_again_is_reported_as_such() {
    let runs = AtomicU64::new(0);
    let exploration = explore(|_| async { Ok(()) }).at_end("it is a later run", move |_| {
        assert!(runs.fetch_add(1, Ordering::Relaxed) >= 2);
    });
    let report = exploration.try_run(0..1).unwrap_err().to_string();
    assert!(
        report.contains("does not fail again") && report.contains("statics"),
        "{report}"
    );
}

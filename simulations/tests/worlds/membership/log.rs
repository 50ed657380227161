//! The log names the node that failed, and blames neither healthy nodes, the network nor clocks.

use std::cell::RefCell;
use std::io;
use std::sync::Once;
use std::time::Duration;

use headcount::Presence as _;
use headcount_simulations::{Simulation, seeds};
use tokio::time::{sleep, timeout};
use tracing_subscriber::filter::LevelFilter;

const SECOND: Duration = Duration::from_secs(1);

thread_local! {
    /// The warnings of the world that runs on this thread.
    static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

struct ThreadLog;

impl io::Write for ThreadLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Makes all worlds record their warnings.
pub(crate) fn capture_warnings() {
    static SUBSCRIBER: Once = Once::new();
    SUBSCRIBER.call_once(|| {
        let log = tracing_subscriber::fmt()
            .with_max_level(LevelFilter::WARN)
            .with_ansi(false)
            .without_time();
        log.with_writer(|| ThreadLog).init();
    });
}

/// Three nodes that log their warnings. Those in `callers` send atomic commands all the time.
fn busy_cluster(seed: u64, callers: &'static [&str]) -> Simulation {
    capture_warnings();
    Simulation::new(seed).node(move |server| async move {
        if callers.contains(&server.name()) {
            for key in (0..20).cycle() {
                // Calls to a failed leader may fail, and must not hold up the others.
                let atomic = server.presence().atomic();
                let _ = timeout(SECOND / 10, atomic.incr(format!("k{key}"))).await;
                sleep(SECOND / 50).await;
            }
        }
        Ok(())
    })
}

pub(crate) fn warnings_with(text: &str) -> Vec<String> {
    let has_text = |line: &&str| line.contains(text);
    LOG.with_borrow(|log| {
        String::from_utf8_lossy(log)
            .lines()
            .filter(has_text)
            .map(str::to_owned)
            .collect()
    })
}

/// No warning names a node other than `failed` as unresponsive, or asks to look at the network or a
/// clock.
#[track_caller]
fn assert_blames_only(failed: &str) {
    for blame in ["is not responding", "responds much more slowly"] {
        for line in warnings_with(blame) {
            assert!(line.contains(&format!("{failed} {blame}")), "{line}");
        }
    }
    for text in ["TCP", "UDP", "MTU", "the clock of"] {
        assert_eq!(warnings_with(text), [""; 0]);
    }
}

#[test]
fn a_paused_node_is_the_only_one_that_is_blamed() {
    for seed in seeds(0..2) {
        busy_cluster(seed, &["n0", "n1", "n2"])
            .configure(|config| config.set_cluster_size(3))
            .run(|world| {
                world.start_all();
                for pause_ms in [2_500, 4_500, 6_000] {
                    world.run_for(4 * SECOND);
                    world.pause("n2");
                    world.run_for(Duration::from_millis(pause_ms));
                    world.resume("n2");
                }
                world.run_for(5 * SECOND);
                assert_blames_only("n2");
                assert!(!warnings_with("n2 is not responding").is_empty());
            });
    }
}

#[test]
fn a_killed_node_is_the_only_one_that_is_blamed() {
    for seed in seeds(0..2) {
        busy_cluster(seed, &["n0", "n1"]).run(|world| {
            world.start_all();
            for dead_ms in [500, 2_500, 6_000] {
                world.run_for(4 * SECOND);
                world.crash("n2");
                world.run_for(Duration::from_millis(dead_ms));
                world.start("n2");
            }
            world.run_for(5 * SECOND);
            assert_blames_only("n2");
            assert!(!warnings_with("n2 is not responding").is_empty());
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_restart_loop_raises_no_clock_warning() {
    busy_cluster(1, &["n0", "n1"])
        .configure(|config| config.limits.max_clock_skew = 5 * SECOND)
        .run(|world| {
            world.start_all();
            for _ in 0..30 {
                world.leave("n2");
                world.run_for(SECOND / 10);
                world.start("n2");
                world.run_for(SECOND / 10);
            }
            assert_blames_only("n2");
            assert_eq!(world.node("n0").stats().presence.clocks_ahead, 0);

            world.set_clock("n2", 5_000);
            world.run_for(3 * SECOND);
            assert!(!warnings_with("the clock of n2 is 5.0 s ahead").is_empty());
        });
}

#[test]
#[ignore = "slow"]
fn a_node_that_leaves_between_two_checks_of_its_lease_does_not_report_losing_it() {
    capture_warnings();
    for delay_ms in 0..100 {
        let simulation = Simulation::new(1).node(|server| async move {
            let _lock = server.node().lock("held").await?;
            std::future::pending().await
        });
        simulation.run(|world| {
            world.start("n0");
            world.run_for(3 * SECOND + Duration::from_millis(delay_ms));
            world.leave("n0");
            world.run_for(SECOND);
        });
    }
    assert_eq!(warnings_with("could not renew"), [""; 0]);
}

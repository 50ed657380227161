//! Mistakes in a scenario are reported at the scenario's own line, with a message that says what to
//! do.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::time::Duration;

use headcount::Presence;
use headcount_simulations::isolation::run_isolated;
use headcount_simulations::{Simulation, World};

const MS: Duration = Duration::from_millis(1);

type Mistake = fn(&mut World);

thread_local! {
    /// The location and message of this thread's last panic.
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

fn record_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // The first call installs its own panic hook, which must not happen while this one is being
        // installed.
        run_isolated(0, || ()).unwrap();
        let default_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            LAST_PANIC.set(info.to_string());
            default_hook(info);
        }));
    });
}

fn assert_panics_here(mistake: impl FnOnce(), expected: &str) {
    record_panics();
    catch_unwind(AssertUnwindSafe(mistake)).expect_err(expected);
    let message = LAST_PANIC.take();
    assert!(
        message.starts_with(concat!("panicked at ", file!(), ":")) && message.contains(expected),
        "{message}"
    );
}

#[test]
fn an_invalid_simulation_is_rejected_at_the_callers_line() {
    let simulation = || Simulation::new(1);
    assert_panics_here(
        || drop(simulation().nodes(0)),
        "a world needs at least one machine",
    );
    assert_panics_here(
        || drop(Simulation::of([""; 0])),
        "a world needs at least one machine",
    );
    assert_panics_here(
        || drop(Simulation::of(["a", "b", "a"])),
        "duplicate machine name \"a\"",
    );
    assert_panics_here(
        || drop(simulation().latency(20 * MS..MS)),
        "the minimum latency 20ms exceeds the maximum 1ms",
    );
    assert_panics_here(
        || drop(simulation().tick(MS / 2)),
        "a tick must be at least 1 ms, not 500µs",
    );
}

/// The message also lists the names that exist.
#[test]
fn an_invalid_scenario_step_is_reported_at_the_callers_line() {
    let unknown_machine = "there is no machine \"n9\" in this world; there are n0, n1, n2";
    let mistakes: [(Mistake, &str); 28] = [
        (|world| world.boot("n9"), unknown_machine),
        (|world| world.start("n9"), unknown_machine),
        (|world| world.crash("n9"), unknown_machine),
        (|world| world.restart("n9"), unknown_machine),
        (|world| world.power_off("n9"), unknown_machine),
        (|world| world.pause("n9"), unknown_machine),
        (|world| world.resume("n9"), unknown_machine),
        (|world| drop(world.leave("n9")), unknown_machine),
        (
            |world| world.partition(&["n0"], &["n1", "n9"]),
            unknown_machine,
        ),
        (
            |world| world.partition_one_way(&["n0"], &["n9"]),
            unknown_machine,
        ),
        (|world| world.mend("n0", "n9"), unknown_machine),
        (|world| world.set_clock("n9", 1), unknown_machine),
        (
            |world| assert_eq!(world.state_of("n0", "n9"), None),
            unknown_machine,
        ),
        (|world| assert!(world.is_ready("n9")), unknown_machine),
        (
            |world| world.on("n9", async |presence| drop(presence.get("key").await)),
            unknown_machine,
        ),
        (
            |world| world.read("n1", async |presence| drop(presence.get("key").await)),
            "n1 is not running",
        ),
        (|world| drop(world.node("n1")), "n1 is not running"),
        (|world| world.crash("n1"), "n1 is not running"),
        (|world| world.begin_leave("n1"), "n1 is not running"),
        (|world| world.set_dns("game", &["n9"]), unknown_machine),
        (|world| world.swap_disks("n0", "n9"), unknown_machine),
        (|world| world.release_address("n9"), unknown_machine),
        (
            |world| world.set_balancer(world.address("n0").ip(), &["n1"]),
            "10.0.0.1 belongs to a machine",
        ),
        (
            |world| world.configure("n0", |config| config.listen = "[::]:1".to_owned()),
            "the address of n0 is fixed",
        ),
        (
            |world| world.cut("n0", "n0"),
            "a machine cannot be cut off from itself",
        ),
        (
            |world| world.slow_link("n0", "n1", 9 * MS..MS),
            "the minimum latency 9ms exceeds the maximum 1ms",
        ),
        (
            |world| world.lose("n0", "n1", 101),
            "a percentage must be at most 100, not 101",
        ),
        (
            |world| assert!(world.until("it snows", MS, |_| false) < MS),
            "timed out after 1ms waiting for the condition: it snows",
        ),
    ];
    Simulation::new(1).run(|world| {
        for (mistake, expected) in mistakes {
            assert_panics_here(|| mistake(world), expected);
        }
    });
}

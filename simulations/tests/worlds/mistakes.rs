//! Mistakes in a scenario are reported at the scenario's own line, with a message that says what to do.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::time::Duration;

use headcount::Presence;
use headcount_simulations::alone::alone;
use headcount_simulations::{Simulation, World};

const MS: Duration = Duration::from_millis(1);

type Mistake = fn(&mut World);

thread_local! {
    /// The location and message of this thread's last panic.
    static TOLD: RefCell<String> = const { RefCell::new(String::new()) };
}

fn note_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // The first call installs its own panic hook, which must not happen while this one is being installed.
        alone(0, || ()).unwrap();
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            TOLD.set(info.to_string());
            usual(info);
        }));
    });
}

fn is_told_here(mistake: impl FnOnce(), words: &str) {
    note_panics();
    catch_unwind(AssertUnwindSafe(mistake)).expect_err(words);
    let told = TOLD.take();
    assert!(told.starts_with(concat!("panicked at ", file!(), ":")) && told.contains(words), "{told}");
}

#[test]
fn an_invalid_simulation_is_rejected_at_the_callers_line() {
    let choose = || Simulation::new(1);
    is_told_here(|| drop(choose().nodes(0)), "a world needs at least one machine");
    is_told_here(|| drop(Simulation::of([""; 0])), "a world needs at least one machine");
    is_told_here(|| drop(Simulation::of(["a", "b", "a"])), "duplicate machine name \"a\"");
    is_told_here(|| drop(choose().latency(20 * MS..MS)), "the minimum latency 20ms exceeds the maximum 1ms");
    is_told_here(|| drop(choose().tick(MS / 2)), "a tick must be at least 1 ms, not 500µs");
}

/// The message also lists the names that exist.
#[test]
fn an_invalid_scenario_step_is_reported_at_the_callers_line() {
    let nobody = "there is no machine \"n9\" in this world; there are n0, n1, n2";
    let mistakes: [(Mistake, &str); 22] = [
        (|world| world.boot("n9"), nobody),
        (|world| world.start("n9"), nobody),
        (|world| world.crash("n9"), nobody),
        (|world| world.restart("n9"), nobody),
        (|world| world.power_off("n9"), nobody),
        (|world| world.pause("n9"), nobody),
        (|world| world.resume("n9"), nobody),
        (|world| drop(world.leave("n9")), nobody),
        (|world| world.partition(&["n0"], &["n1", "n9"]), nobody),
        (|world| world.partition_one_way(&["n0"], &["n9"]), nobody),
        (|world| world.mend("n0", "n9"), nobody),
        (|world| world.set_clock("n9", 1), nobody),
        (|world| assert_eq!(world.state_of("n0", "n9"), None), nobody),
        (|world| assert!(world.is_ready("n9")), nobody),
        (|world| world.on("n9", async |presence| drop(presence.get("key").await)), nobody),
        (|world| world.read("n1", async |presence| drop(presence.get("key").await)), "n1 is not running"),
        (|world| drop(world.node("n1")), "n1 is not running"),
        (|world| world.crash("n1"), "n1 is not running"),
        (|world| world.cut("n0", "n0"), "a machine cannot be cut off from itself"),
        (|world| world.slow_link("n0", "n1", 9 * MS..MS), "the minimum latency 9ms exceeds the maximum 1ms"),
        (|world| world.lose("n0", "n1", 101), "a percentage must be at most 100, not 101"),
        (
            |world| assert!(world.until("it snows", MS, |_| false) < MS),
            "timed out after 1ms waiting for the condition: it snows",
        ),
    ];
    Simulation::new(1).run(|world| {
        for (mistake, words) in mistakes {
            is_told_here(|| mistake(world), words);
        }
    });
}

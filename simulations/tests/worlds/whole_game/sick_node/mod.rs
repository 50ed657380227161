//! Fault isolation (G10): a sick node harms only its own players.
//!
//! From before a fault until after it, a round of calls starts every 100 ms on a healthy node,
//! without waiting for earlier rounds. The verdict depends on the injected fault and on what the
//! callers saw, and never on which peers a node takes for overdue or slow.
//!
//! - `case`: the cluster and the fault of a seed; `run`: its script; `host`: a game server
//! - `bounds` and `round_trips`: how long a call may take; `manual`: the same as the manual's tables
//! - `report`: the violations, and the table of delays
//! - the calls, each with its properties: `messages`, `players`, `keys`, `everyone` and `saves`
//! - `in_game`: gray failures, also of disks, in the whole game

mod bounds;
mod case;
mod everyone;
mod host;
mod in_game;
mod keys;
mod manual;
mod messages;
mod players;
mod report;
mod round_trips;
mod run;
mod saves;

use self::case::Case;
pub(super) use self::in_game::{FROM, PROMPT_CALLS, Sickness, UNTIL};
use self::report::DelayTable;
use crate::seeds::{Failures, seeds_with};

/// Most of them come closest to a bound, or have exceeded one.
const EXTRA_SEEDS: [(u64, &str); 9] = [
    (13, "a waiter that loses large packets gets the lock"),
    (24, "a pause, with five nodes"),
    (52, "logins and joins wait for a leader with a broken link"),
    (54, "awards and a contended lock call a distant leader"),
    (57, "logins and joins wait for a starved leader"),
    (60, "as 52, with five nodes"),
    (62, "as 54, with five nodes"),
    (153, "calls meet only the ends of a starved node's stalls"),
    (170, "verdicts queue behind a saturated node's backlog"),
];

/// `HEADCOUNT_SIMULATION_SEEDS=0..64` runs every case once with a third of the calls, and `64..192`
/// twice with all of them. `--nocapture` shows the worst delays.
#[test]
#[ignore = "slow"]
fn a_sick_node_harms_only_its_own_players() {
    // The range has each fault with three nodes.
    let seeds = seeds_with(0..8, &EXTRA_SEEDS);
    let mut delays = DelayTable::default();
    let mut failures = Failures::default();
    for &seed in &seeds {
        let case = Case::new(seed);
        let report = case.simulation().node(host::serve).run(|world| {
            let report = run::play(world, case);
            println!("seed {seed} ({case}) {report}");
            // A panic in the world prints its timeline.
            if seeds.len() == 1 {
                let mut failures = Failures::default();
                failures.add(seed, report.broken_rules());
                failures.assert_none();
            }
            report
        });
        delays.add(case.fault, &report);
        failures.add(seed, report.broken_rules());
    }
    println!("{delays}");
    failures.assert_none();
}

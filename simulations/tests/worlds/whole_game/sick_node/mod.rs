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

use headcount_simulations::full::seeds::from_env;

use self::case::Case;
pub(super) use self::in_game::{FROM, PROMPT_CALLS, Sickness, UNTIL};
use self::report::DelayTable;

/// Each fault with three nodes and `any`, and a pause with five and `majority`.
const DEFAULT_SEEDS: [u64; 9] = [0, 1, 2, 3, 4, 5, 6, 7, 24];

/// The cases that come closest to a bound, or have exceeded one.
const REGRESSION_SEEDS: [u64; 7] = [
    13,  // A waiter that loses large packets gets the lock, and keeps it until its lease expires.
    52,  // Logins and joins wait for the commits of a leader with a broken link.
    54,  // Concurrent awards and a contended lock make four calls to a distant leader.
    57,  // Logins and joins wait for the commits of a starved leader.
    60,  // As 52, with five nodes.
    62,  // As 54, with five nodes.
    153, // Each server's calls have the period of the starved node's stalls, and meet only their ends.
];

/// `HEADCOUNT_SIMULATION_SEEDS=0..64` runs every case once with a third of the calls, and `64..192`
/// twice with all of them. `--nocapture` shows the worst delays.
#[test]
#[ignore = "slow"]
fn a_sick_node_harms_only_its_own_players() {
    let seeds: Vec<u64> = from_env().map_or_else(
        || [&DEFAULT_SEEDS[..], &REGRESSION_SEEDS].concat(),
        Iterator::collect,
    );
    let mut delays = DelayTable::default();
    let mut failures = Vec::new();
    for &seed in &seeds {
        let case = Case::new(seed);
        let report = case.simulation().node(host::serve).run(|world| {
            let report = run::play(world, case);
            println!("seed {seed} ({case}) {report}");
            // A panic in the world prints its timeline.
            assert!(report.passes() || seeds.len() > 1, "there are violations");
            report
        });
        delays.add(case.fault, &report);
        if !report.passes() {
            failures.push(seed);
        }
    }
    println!("{delays}");
    assert!(failures.is_empty(), "the seeds that fail: {failures:?}");
}

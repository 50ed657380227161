//! Fault isolation (G10): a sick node harms only its own players.
//!
//! From before a fault until after it, a round of calls starts every 100 ms on a healthy node,
//! without waiting for earlier rounds. The verdict depends on the injected fault and on what the
//! callers saw, and never on which peers a node takes for overdue or slow.
//!
//! - `case`: the cluster and the fault of a seed; `run`: its script; `host`: a game server
//! - `bounds`: how long a call may take; `report`: the violations, and the table of delays
//! - the calls, each with its properties: `messages`, `players`, `keys`, `everyone` and `saves`
//! - `in_game`: gray failures, also of disks, in the whole game

mod bounds;
mod case;
mod everyone;
mod host;
mod in_game;
mod keys;
mod messages;
mod players;
mod report;
mod run;
mod saves;

use headcount_simulations::full::seeds::from_env;

use self::case::Case;
pub(super) use self::in_game::{FROM, PROMPT_CALLS, Sickness, UNTIL};
use self::report::DelayTable;

/// Each fault with three nodes and `any`, and a pause with five and `majority`.
const DEFAULT_SEEDS: [u64; 9] = [0, 1, 2, 3, 4, 5, 6, 7, 24];

/// `HEADCOUNT_SIMULATION_SEEDS=0..64` runs every case once. `--nocapture` shows the worst delays.
#[test]
fn a_sick_node_harms_only_its_own_players() {
    let seeds: Vec<u64> = from_env().map_or_else(|| DEFAULT_SEEDS.into(), Iterator::collect);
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

//! The `list` subcommand: prints the scenarios.

use headcount_simulations::scenarios;

use super::stdout::say;

pub(super) fn print() {
    for scenario in scenarios::all() {
        say!("{:<26} {} ({} nodes)", scenario.name, scenario.about, scenario.nodes);
    }
    say!("\nAppend +knobs to a name to run it with some internal limits shrunk, as a swarm does by default.");
}

//! The `list` subcommand: prints the scenarios.

use headcount_simulations::scenarios;

use super::stdout::outln;

pub(super) fn print() {
    for scenario in scenarios::ALL {
        outln!(
            "{:<26} {} ({} nodes)",
            scenario.name,
            scenario.about,
            scenario.nodes
        );
    }
    outln!(
        "\nAppend +knobs to a name to run it with some internal limits shrunk, as a swarm does by \
         default."
    );
}

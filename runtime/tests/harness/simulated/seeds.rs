//! The seeds with which a scenario runs.
//!
//! A test runs a range from 0, and perhaps some regression seeds, so that no failing seed can be left
//! out unnoticed. `runtime/tests/structure.rs` checks that. `HEADCOUNT_SIMULATION_SEEDS` replaces both.

use std::ops::Range;

use headcount_simulations::full::seeds::from_env;

/// Like [`headcount_simulations::seeds`], with further seeds, each with the reason why it is kept.
pub fn seeds_with(range: Range<u64>, extra: &[(u64, &str)]) -> Vec<u64> {
    match from_env() {
        Some(selected) => selected.collect(),
        None => range.chain(extra.iter().map(|(seed, _)| *seed)).collect(),
    }
}

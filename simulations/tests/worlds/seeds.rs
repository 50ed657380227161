//! The seeds with which a scenario runs.
//!
//! There is one by default, which finds the bugs that any history shows; `./test --long` runs 20.
//! `HEADCOUNT_SIMULATION_SEEDS=1..1000` searches for rarer ones, and
//! `HEADCOUNT_SIMULATION_SEEDS=120` repeats one seed. A seed that once found a bug stays in its
//! scenario as an extra.

use headcount_simulations::full::seeds::from_env;

/// The seeds of this run. The defaults include `extra`, the scenario's regression seeds.
pub(crate) fn seeds(extra: &[u64]) -> Vec<u64> {
    from_env().map_or_else(
        || std::iter::once(1).chain(extra.iter().copied()).collect(),
        Iterator::collect,
    )
}

//! The seeds with which a scenario runs.
//!
//! A test runs a range from 0, and perhaps some regression seeds, so that no failing seed can be left
//! out unnoticed. `runtime/tests/structure.rs` checks that. `HEADCOUNT_SIMULATION_SEEDS` replaces both.

use std::collections::BTreeSet;
use std::ops::Range;

use headcount_simulations::full::seeds::from_env;

/// Like [`headcount_simulations::seeds`], with further seeds, each with the reason why it is kept.
pub fn seeds_with(range: Range<u64>, extra: &[(u64, &str)]) -> Vec<u64> {
    match from_env() {
        Some(selected) => selected.collect(),
        None => range.chain(extra.iter().map(|(seed, _)| *seed)).collect(),
    }
}

/// The rules that the seeds of a test have violated.
#[derive(Debug, Default)]
pub struct Failures {
    rules: BTreeSet<String>,
    seeds: BTreeSet<u64>,
}

impl Failures {
    /// Records the rules that a seed has violated, if any.
    pub fn add(&mut self, seed: u64, rules: impl IntoIterator<Item = impl AsRef<str>>) {
        for rule in rules {
            self.rules.insert(rule.as_ref().to_owned());
            self.seeds.insert(seed);
        }
    }

    /// Fails the test if a rule was violated. The message begins with the rules, because
    /// `simulations/open-failures.toml` matches only its start.
    #[track_caller]
    pub fn assert_none(self) {
        assert!(
            self.rules.is_empty(),
            "violated: {}; the seeds that fail: {:?}",
            Vec::from_iter(self.rules).join("; "),
            Vec::from_iter(self.seeds)
        );
    }
}

//! Regression seeds: seeds that once exposed a bug.
//!
//! They are listed in `regressions.toml`, each with a one-line reason. A seed produces the same
//! plan only while its scenario is unchanged. A change to the generator can therefore turn it into
//! an ordinary seed, so each bug also has its own test next to the fix.

use std::time::Duration;

use serde::Deserialize;

use crate::shared::plan::Plan;
use crate::verification::scenarios;
use crate::verification::trial::WorldKind;

/// A seed that once exposed a bug.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Regression {
    /// The scenario.
    pub scenario: String,
    /// The seed.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// The length of the fault phase, in minutes.
    pub minutes: u64,
    /// The world to run it in.
    pub world: WorldKind,
    /// The bug that it exposed.
    pub why: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    regression: Vec<Regression>,
}

/// Returns all regression seeds.
///
/// # Panics
/// If `regressions.toml`, which is compiled in, is invalid.
pub fn all() -> Vec<Regression> {
    let file: Result<File, _> = toml::from_str(include_str!("../../regressions.toml"));
    file.expect("regressions.toml is checked by a test")
        .regression
}

impl Regression {
    /// Generates the seed's plan.
    ///
    /// # Panics
    /// If the scenario does not exist.
    pub fn plan(&self) -> Plan {
        let scenario =
            scenarios::by_name(&self.scenario).expect("regressions.toml is checked by a test");
        scenario.plan(self.seed, self.nodes, Duration::from_mins(self.minutes))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::verification::trial::Trial;

    /// `checks/full.sh` runs one of them for each commit.
    const SHARES: usize = 6;

    fn check_share(share: usize) {
        let (mut rules, mut details) = (BTreeSet::new(), Vec::new());
        for regression in all().into_iter().skip(share).step_by(SHARES) {
            let trial = Trial::of(&regression.plan(), regression.world);
            for verdict in trial.broken() {
                rules.insert(format!("{}: {}", verdict.promise, verdict.words));
                details.push(format!("{regression:?}: {:#?}", verdict.broken));
            }
        }
        // `open-failures.toml` matches the start of the message.
        assert!(
            rules.is_empty(),
            "violated: {}; the seeds that fail:\n{}",
            Vec::from_iter(rules).join("; "),
            details.join("\n")
        );
    }

    mod regression_seeds_pass {
        macro_rules! shares {
            ($($name:ident = $share:literal),+) => {$(
                #[test]
                #[ignore = "slow"]
                fn $name() {
                    super::check_share($share);
                }
            )+};
        }

        shares! { share_0 = 0, share_1 = 1, share_2 = 2, share_3 = 3, share_4 = 4, share_5 = 5 }
    }
}

//! The promises that depend on the settings and the faults. All others always hold.

use headcount::HomeRequires;

use super::setup::{Scenario, Setup};

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Promises {
    /// Graceful operations fail no call through the other nodes.
    pub(super) calls_succeed: bool,
    /// With `any`, each side of a long partition proceeds. Results can then repeat, and the heal discards
    /// the smaller side's actors.
    pub(super) no_split_brain: bool,
}

impl Promises {
    pub(super) fn new(setup: Setup) -> Self {
        Self {
            calls_succeed: matches!(
                setup.scenario,
                Scenario::Operations | Scenario::NewVoters | Scenario::NewVersion
            ),
            no_split_brain: setup.home_requires == HomeRequires::Majority,
        }
    }
}

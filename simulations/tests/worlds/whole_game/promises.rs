//! The promises that depend on the settings and the faults. All others always hold.

use headcount::HomeRequires;

use super::setup::{Scenario, Setup};

#[derive(Debug, Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub(super) struct Promises {
    /// Graceful operations fail no call through the other nodes.
    pub(super) calls_succeed: bool,
    /// No link fails, so no message to an actor is overtaken.
    pub(super) links_work: bool,
    /// A plain `save()` survives deploys and a crash, but not a partition.
    pub(super) answers_survive: bool,
    /// With `any`, each side of a long partition proceeds. Results can then repeat, and the heal discards
    /// the smaller side's actors.
    pub(super) no_split_brain: bool,
}

impl Promises {
    pub(super) fn new(setup: Setup) -> Self {
        let is_graceful = matches!(
            setup.scenario,
            Scenario::Operations | Scenario::NewVoters | Scenario::NewVersion
        );
        Self {
            calls_succeed: is_graceful,
            links_work: is_graceful,
            answers_survive: is_graceful || setup.scenario == Scenario::OneCrash,
            no_split_brain: setup.home_requires == HomeRequires::Majority,
        }
    }
}

//! The seeds of a node for which the scenario has chosen none.
//!
//! A node starts a cluster only if it sees most of its seeds' machines. A machine that the scenario
//! has never started does not exist yet, so it must not keep the first ones waiting. One that has
//! stopped counts, as in production.

use super::{Machine, node_address};
use crate::simulator::full::context;

impl Machine {
    /// Adapts the default list, which names the first `listed` machines, to those that exist now.
    /// A node that starts before most of those becomes a seed too, or they would never find it.
    pub(super) fn default_seeds(&self, listed: usize) -> Vec<String> {
        let machines = context::current().map_or_else(Vec::new, |it| it.all_machines());
        let existing = machines.iter().take(listed);
        let has_majority = 2 * existing.filter(|it| it.has_ever_started()).count() > listed;
        self.inner.is_early_seed.update(|it| it || !has_majority);
        let is_seed = |(index, machine): &(usize, &Self)| {
            let is_listed = *index < listed && (has_majority || machine.has_ever_started());
            is_listed || machine.inner.is_early_seed.get()
        };
        let seeds = machines.iter().enumerate().filter(is_seed);
        seeds.map(|(index, _)| node_address(index)).collect()
    }
}

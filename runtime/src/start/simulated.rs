//! The start of a node inside a simulation, which gives the node of the simulated machine.

use std::cell::Cell;

use headcount_presence::simulation::{self, Simulator};

use crate::config::{Config, discarded_settings};
use crate::node::{Node, NodeError};

/// Returns the node of the simulated machine for these settings, or the reason for a refusal.
pub type StartNode = fn(&Config) -> Result<Node, String>;

/// The settings that say where a node runs, and which its simulated machine therefore replaces.
const MACHINE_SETTINGS: [&str; 7] = [
    "name",
    "listen",
    "advertise",
    "seeds",
    "http",
    "require_key",
    "save_on_leave",
];

thread_local! {
    static START_NODE: Cell<Option<StartNode>> = const { Cell::new(None) };
}

/// Makes this thread part of a simulation, for the rest of its life.
pub fn install(simulator: &'static dyn Simulator, start_node: StartNode) {
    simulation::install(simulator);
    START_NODE.set(Some(start_node));
}

/// The keys of the settings that a program has changed, and that its simulated node would lack.
pub fn missing_settings(program: &Config, simulated: &Config) -> Vec<&'static str> {
    let has_disk = simulated.data_dir.is_some();
    let mut keys = discarded_settings(program, simulated);
    keys.retain(|key| !(MACHINE_SETTINGS.contains(key) || has_disk && *key == "data_dir"));
    keys
}

/// The result of starting a node, if this thread is part of a simulation.
pub(super) fn start_node(config: &Config) -> Option<Result<Node, NodeError>> {
    let start = START_NODE.get()?;
    Some(start(config).map_err(NodeError::Simulation))
}

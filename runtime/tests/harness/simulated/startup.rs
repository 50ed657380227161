//! Starting nodes that would wait for others.

use headcount_simulations::World;

use super::inspect::{TIMEOUT, secs};

/// Starts a node, and waits until it is ready. If it waits for absent nodes or their data files, it is
/// told to proceed without them.
#[track_caller]
pub fn start_without_absent_nodes(world: &mut World, name: &str) {
    world.boot(name);
    // The start returns once each seed has answered or timed out.
    world.run_for(secs(5));
    world.until(&format!("{name} is ready"), TIMEOUT, |world| {
        world.is_ready(name) || {
            world.node(name).proceed();
            false
        }
    });
}

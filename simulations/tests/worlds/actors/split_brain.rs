//! The two ways in which a side of a partition proceeds without a majority.

use std::time::Duration;

use headcount::HomeRequires;
use headcount::membership::MemberState;
use headcount_simulations::{Simulation, World};

use crate::inspect::{run_command, secs};

/// How long after a partition a side with `any` has proceeded, and has taken over the others' actors.
pub(super) const PROCEED_TIME: Duration = Duration::from_secs(42);

/// Makes each side proceed by itself.
pub(super) fn proceeding(simulation: Simulation) -> Simulation {
    simulation.configure(|config| config.home_requires = HomeRequires::Any)
}

/// Makes a node forget others, as soon as it has marked them Down, and waits until it has a leader.
pub(super) fn forget(world: &mut World, node: &str, absent: &[&str]) {
    world.until("they are not Up", secs(10), |world| {
        let is_up = |it: &&str| world.state_of(it, node) == Some(MemberState::Up);
        !absent.iter().any(is_up)
    });
    run_command(world, node, &format!("FORGET {}", absent.join(" ")));
    world.until("there is a leader", secs(5), |world| {
        world.node(node).leader().is_some()
    });
}

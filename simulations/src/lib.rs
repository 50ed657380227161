//! Deterministic simulation testing: production nodes on a simulated network with a virtual clock.
//!
//! A [`Simulation`] holds the settings: a seed, the machines and the node configuration. A scenario
//! runs in its [`World`], where it starts nodes, writes through them, partitions the network, kills
//! and restarts nodes, and waits for conditions. The same seed always produces the same run, in any
//! process and build, down to each delivered byte. The [`Trace`] records the run, and shows where
//! two runs differ.
//!
//! An [`Exploration`] needs no scenario: it runs your server and clients, on the sockets of [`net`],
//! under random faults. With [`Simulation::main`], that server is the program that you ship.
//!
//! # Example
//! ```
//! use std::time::Duration;
//! use headcount::Presence;
//! use headcount_simulations::Simulation;
//!
//! Simulation::of(["a", "b"]).seed(7).run(|world| {
//!     world.start_all();
//!     world.on("a", async |presence| presence.sadd("lobby", "alice").await).unwrap();
//!     world.until("b knows alice", Duration::from_secs(5), |world| {
//!         world.read("b", async |presence| presence.sismember("lobby", "alice").await).unwrap()
//!     });
//! });
//! ```

mod shared;
mod simulator;
mod verification;

pub use shared::generator::FaultType;
pub use simulator::exploration::{Exploration, Failure};
pub use simulator::full::{
    Client, Event, Kind, MainResult, Server, ServerResult, Service, Simulation, Trace, World,
    reached, seeds, with_state,
};
#[cfg(feature = "script")]
#[doc(hidden)] // for the CLI and `cargo simulate`
pub use simulator::script;
pub use simulator::{net, signal};

// The verification of headcount itself, for the CLI and the tests.
#[doc(hidden)]
pub use self::{
    shared::{entropy, generator, plan, shrinking, stage},
    simulator::{full, isolation},
    verification::{
        checkers, core, history, model, play, regressions, report, scenarios, sometimes, trial,
    },
};

//! Deterministic simulation testing: production nodes on a simulated network with a virtual clock.
//!
//! A [`Simulation`] holds the settings: a seed, the machines and the node configuration. A scenario
//! runs in its [`World`], where it starts nodes, writes through them, partitions the network, kills
//! and restarts nodes, and waits for conditions. The same seed always produces the same run, in any
//! process and build, down to each delivered byte. The [`Trace`] records the run, and shows where
//! two runs differ.
//!
//! An [`Exploration`] needs no scenario: it runs your server and clients, on the sockets of [`net`],
//! under random faults.
//!
//! # Layout
//! - [`full`]: complete nodes on a simulated network; use this for your own simulations
//! - [`core`]: the nodes' state machines without sockets or tasks, driven by an event queue; it is
//!   fast and scales to hundreds of nodes
//! - [`plan`]: a simulation's faults and commands as data, generated from a seed or read from a
//!   file
//! - [`stage`]: the interface that both worlds offer to [`play`], which executes a plan
//! - [`history`]: the commands, replies, messages and states recorded during a run
//! - [`generator`]: generates plans from seeds; [`scenarios`]: the named kinds of plan
//! - [`checkers`]: the guarantees that every history must satisfy
//! - [`model`]: the reference models that the checkers use: a single Redis server, and the CRDTs
//! - [`trial`]: runs one plan on a dedicated thread ([`isolation`]) and checks it
//! - [`sometimes`]: events that must occur in some runs
//! - [`shrinking`]: minimizes failing plans; [`regressions`]: seeds that once violated a guarantee
//! - [`report`]: an HTML report of a run
//! - [`entropy`]: seeded randomness; `knobs`: the internal limits that a seed shrinks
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

pub mod checkers;
pub mod core;
pub mod entropy;
mod exploration;
pub mod full;
pub mod generator;
pub mod history;
pub mod isolation;
mod knobs;
pub mod model;
pub mod net;
pub mod plan;
pub mod play;
pub mod regressions;
pub mod report;
pub mod scenarios;
pub mod shrinking;
pub mod sometimes;
pub mod stage;
pub mod trial;

pub use exploration::{Exploration, Failure};
pub use full::{
    Client, Event, Kind, Server, ServerResult, Service, Simulation, Trace, World, reached, seeds,
    with_state,
};
pub use generator::FaultType;

// Names used by releases up to 0.1.2.
#[doc(hidden)]
pub use self::{generator as drawing, isolation as alone};

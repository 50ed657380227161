//! Deterministic worlds: whole nodes, as they run in production, on a simulated network under a virtual clock.
//!
//! A [`Simulation`] has the settings: a seed, machines, the configuration of nodes. A story runs in its [`World`]: it
//! starts nodes, writes through them, cuts the network, kills and restarts nodes, and waits for conditions. One seed
//! always gives one history, in any process and build, down to each byte that is delivered. The [`Trace`] proves it,
//! and shows where two histories differ.
//!
//! # Layout
//! - [`full`]: whole nodes on a simulated network; your own simulations use this
//! - [`core`]: the state machines of the nodes without sockets and tasks, driven by a queue of events: fast, and for
//!   hundreds of nodes
//! - [`plan`]: the faults and the commands of a simulation as data, drawn from a seed or read from a file
//! - [`stage`]: the interface of both worlds to [`play`], which plays a plan in them
//! - [`history`]: the commands, answers, messages and states of a played plan
//! - [`drawing`]: draws plans from seeds; [`scenarios`]: the kinds of plans, by name
//! - [`checkers`]: the promises that every history must keep; [`model`]: the answers of a single Redis, to compare with
//! - [`trial`]: plays one plan on a thread [`alone`], and judges it; [`sometimes`]: events that must occur in some
//!   histories; [`shrinking`]: finds smaller plans; [`regressions`]: seeds that once broke a promise; [`report`]: a
//!   page about a history
//! - [`entropy`]: randomness from the seed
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

pub mod alone;
pub mod checkers;
pub mod core;
pub mod drawing;
pub mod entropy;
pub mod full;
pub mod history;
pub mod model;
pub mod plan;
pub mod play;
pub mod regressions;
pub mod report;
pub mod scenarios;
pub mod shrinking;
pub mod sometimes;
pub mod stage;
pub mod trial;

pub use full::{Event, Kind, Server, ServerResult, Simulation, Trace, World, seeds};

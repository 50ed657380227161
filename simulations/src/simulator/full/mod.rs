//! The full world: production nodes on a simulated network with a virtual clock.
//!
//! A [`Simulation`] holds the settings: a seed, the machines, the node configuration and your own
//! game server. A scenario runs in its [`World`], where it starts nodes, writes through them,
//! partitions the network, kills and restarts nodes, and waits for conditions. The same seed always
//! produces the same run, in any process and build, down to each delivered byte. The [`Trace`]
//! records the run, and shows where two runs differ. This world suits 3 to 20 nodes. For more nodes
//! or many seeds, use the [core world](crate::verification::core).

pub(crate) mod call_faults;
mod client;
pub(crate) mod context;
pub(crate) mod diagnostics;
pub(crate) mod gray_failures;
mod hooks;
pub mod machine;
pub mod network;
pub mod seeds;
pub mod server;
mod service;
pub mod simulation;
mod stage;
pub mod world;

pub use self::{diagnostics::trace, machine::clock};
pub use client::Client;
pub use context::{reached, with_state};
pub use diagnostics::trace::{Event, Kind, Trace};
pub use seeds::seeds;
pub use server::{MainResult, Server, ServerResult};
pub use service::Service;
pub use simulation::Simulation;
pub use world::World;

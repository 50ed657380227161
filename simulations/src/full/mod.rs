//! The full world: production nodes on a simulated network with a virtual clock.
//!
//! A [`Simulation`] holds the settings: a seed, the machines, the node configuration and your own
//! game server. A scenario runs in its [`World`], where it starts nodes, writes through them,
//! partitions the network, kills and restarts nodes, and waits for conditions. The same seed always
//! produces the same run, in any process and build, down to each delivered byte. The [`Trace`]
//! records the run, and shows where two runs differ. This world suits 3 to 20 nodes. For more nodes
//! or many seeds, use the [core world](crate::core).
//!
//! - `lifecycle`: the scheduler; `process`: a tokio runtime; `machine`: what runs in it
//! - `blocking`: the jobs of `spawn_blocking`; `watchdog`: processes that hang
//! - `network_faults`: partitions, and the other faults of routes
//! - `gray_failures`: flapping links, stalling disks and starved processes
//! - `route` decides delays and losses, `fabric` delivers, and `network` has the sockets
//! - `context`, `timeline`, `log_capture`, `spans` and `failure`: what a failed run reports
//! - `determinism`: the comparison of two runs

mod blocking;
mod client;
pub mod clock;
pub(crate) mod context;
pub(crate) mod determinism;
mod disk;
pub(crate) mod fabric;
pub(crate) mod failure;
mod frame_meter;
pub(crate) mod gray_failures;
mod lifecycle;
mod log_capture;
pub mod machine;
pub mod network;
mod network_faults;
mod process;
pub(crate) mod route;
pub mod seeds;
pub mod server;
mod service;
pub mod simulation;
mod spans;
mod stage;
pub(crate) mod timeline;
pub mod trace;
mod watchdog;
pub mod world;

pub use client::Client;
pub use context::{reached, with_state};
pub use seeds::seeds;
pub use server::{Server, ServerResult};
pub use service::Service;
pub use simulation::Simulation;
pub use trace::{Event, Kind, Trace};
pub use world::World;

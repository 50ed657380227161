//! The full world: production nodes on a simulated network with a virtual clock.
//!
//! A [`Simulation`] holds the settings: a seed, the machines, the node configuration and your own
//! game server. A scenario runs in its [`World`], where it starts nodes, writes through them,
//! partitions the network, kills and restarts nodes, and waits for conditions. The same seed always
//! produces the same run, in any process and build, down to each delivered byte. The [`Trace`]
//! records the run, and shows where two runs differ. This world suits 3 to 20 nodes. For more nodes
//! or many seeds, use the [core world](crate::core).
//!
//! turmoil schedules the machines and provides their time. The network is implemented here (`route`
//! decides delays and losses, `fabric` delivers), because turmoil's streams do not survive a
//! partition as TCP streams do.

pub mod clock;
mod disk;
mod fabric;
mod frame_meter;
pub mod machine;
pub mod network;
mod route;
pub mod seeds;
pub mod server;
pub mod simulation;
mod stage;
pub mod trace;
pub mod world;

pub use seeds::seeds;
pub use server::{Server, ServerResult};
pub use simulation::Simulation;
pub use trace::{Event, Kind, Trace};
pub use world::World;

//! The full world: whole nodes, as they run in production, on a simulated network under a virtual clock.
//!
//! A [`Simulation`] has the settings: a seed, machines, the configuration of nodes, a game server of your own. A story
//! runs in its [`World`]: it starts nodes, writes through them, cuts the network, kills and restarts nodes, and waits
//! for conditions. One seed always gives one history, in any process and build, down to each byte that is delivered.
//! The [`Trace`] proves it, and shows where two histories differ. This world is for 3 to 20 nodes; for more nodes, and
//! for many seeds, use the [core world](crate::core).
//!
//! turmoil gives machines their turns and their time. The network between them is our own (`route` decides, `fabric`
//! carries), because turmoil's streams do not survive a cut as those of TCP do.

pub mod clock;
mod disk;
mod fabric;
pub mod machine;
mod meter;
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

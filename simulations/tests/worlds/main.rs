//! Small simulations in the full world, one file for each topic. The few that plain `cargo test` runs
//! are in `runtime/tests/simulated/`.

// All of this is test code, its helpers too.
#![allow(clippy::unwrap_used)]

mod actors;
mod deployments;
mod exploration;
mod grants;
mod healing;
mod matchmaking;
mod membership;
mod messaging;
mod persistence;
mod players;
mod redis_clients;
mod simulator;
mod unpolled_calls;
mod whole_game;

use runtime_harness::simulated::{inspect, seeds, startup, tasks};

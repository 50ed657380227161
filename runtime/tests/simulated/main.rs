//! The simulated tests that plain `cargo test` runs: rosters, delivery, membership and timers.
//!
//! They run unoptimised, so they are few and short. The others are in `simulations/tests/worlds/`.

// All of this is test code, its helpers too.
#![allow(clippy::unwrap_used)]

mod membership;
mod messaging;
mod timers;

use runtime_harness::simulated::{inspect, seeds, tasks};

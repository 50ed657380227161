//! The simulations of the tutorials, and the example of the simulation guide.

// The page is written for a new project, which has the default lints.
#![allow(
    unreachable_pub,
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::disallowed_methods
)]

mod lobby_simulation;
mod simulation_guide;

include!(concat!(env!("OUT_DIR"), "/step5/src/main.rs"));

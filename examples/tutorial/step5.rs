//! The tutorial's simulated crash test, and the example of the simulation guide.

// The page is written for a new project, which has the default lints.
#![allow(
    unreachable_pub,
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::disallowed_methods
)]

mod simulation_guide;

include!(concat!(env!("OUT_DIR"), "/step5/src/main.rs"));

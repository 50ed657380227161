//! The tutorial's simulated crash test.

// The page is written for a new project, which has the default lints.
#![allow(
    unreachable_pub,
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::disallowed_methods
)]

include!(concat!(env!("OUT_DIR"), "/step5/src/main.rs"));

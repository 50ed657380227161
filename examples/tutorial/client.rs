//! The tutorial's client.

// The page is written for a new project, which has the default lints.
#![allow(
    unreachable_pub,
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::disallowed_methods
)]

include!(concat!(env!("OUT_DIR"), "/step1/src/bin/client.rs"));

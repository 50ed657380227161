//! The tutorial's server from step 4 on.

// The page is written for a new project, which has the default lints.
#![allow(
    unreachable_pub,
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::disallowed_methods
)]

include!(concat!(env!("OUT_DIR"), "/step4/src/main.rs"));

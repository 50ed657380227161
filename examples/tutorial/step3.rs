//! The tutorial's server in step 3.

// The page is written for a new project, which has the default lints.
#![allow(
    unreachable_pub,
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::disallowed_methods
)]

include!(concat!(env!("OUT_DIR"), "/step3/src/main.rs"));

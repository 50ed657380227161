//! The server of the lobby tutorial.

// The page is written for a new project, which has the default lints.
#![allow(unreachable_pub, clippy::pedantic, clippy::disallowed_methods)]

include!(concat!(env!("OUT_DIR"), "/lobby/src/main.rs"));

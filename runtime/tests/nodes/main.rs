//! Real nodes on loopback, through the library. One program, because each costs seconds to build.

#![allow(clippy::unwrap_used)] // all of this is a test

mod acknowledgement;
mod busy;
mod files;
mod former_names;
mod homes;
mod keys;
mod large_join;
mod large_messages;
mod late_joiner;
mod members;
mod short_lives;
mod tracking;

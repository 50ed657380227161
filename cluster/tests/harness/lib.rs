//! Test helpers for all crates of headcount.
//!
//! Helpers that need a whole node are in `runtime-harness`. If they were here, each change of the
//! runtime would recompile the tests of the crates below it.

pub mod cut;
#[cfg(feature = "damage")]
pub mod damage;
pub mod ports;
pub mod signals;
pub mod wait;

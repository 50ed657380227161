//! Helpers for the tests in simulated clusters.

pub mod inspect;
pub mod seeds;
pub mod startup;
pub mod tasks;

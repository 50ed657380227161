//! The simulator itself.

mod bandwidth;
mod determinism;
mod getrandom;
mod mistakes;
mod plans;
pub(crate) mod servers;
mod storm;

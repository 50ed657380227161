//! The simulator itself.

mod bandwidth;
mod determinism;
mod getrandom;
mod mistakes;
mod plans;
mod provisioning;
pub(crate) mod servers;
mod storm;

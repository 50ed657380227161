//! Nodes that crash, restart, have wrong clocks or are partitioned.

mod clocks;
mod cold_seeds;
mod crash_detection;
mod deploy;
mod exits;
mod isolation;
pub(crate) mod log;
mod partition;
mod seed_names;
mod steady_state;

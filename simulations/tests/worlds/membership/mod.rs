//! Nodes that join, leave, crash or are partitioned.

mod clocks;
mod cold_seeds;
mod crash_detection;
mod crashes;
mod deploy;
mod isolation;
mod joining;
mod leaving;
pub(crate) mod log;
mod partition;
mod seed_names;
mod steady_state;

//! Telemetry: what a node counts and measures about itself.

pub(crate) mod health;
pub(crate) mod histogram;
pub(crate) mod hot_names;
pub(crate) mod stalls;
pub mod stats;
pub(crate) mod uptime;

//! Monitoring: what a node detects about itself and its peers, and how it reports that.

pub(super) mod health_checks;
mod invariants;
pub(crate) mod log;
pub(crate) mod notices;
pub(super) mod slow_nodes;
pub(super) mod view;

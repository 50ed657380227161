//! Verification of headcount itself: scenarios, the core world, and a checker for each guarantee.

pub mod checkers;
pub mod core;
pub mod history;
pub mod model;
pub mod play;
pub mod regressions;
pub mod report;
pub mod scenarios;
pub mod sometimes;
pub mod trial;

//! Game features, built on presence commands, leases and requests. The crate `headcount` re-exports
//! them.

// Some types are public only for the crate `headcount`.
#![allow(missing_debug_implementations)]

pub mod actors;
#[doc(hidden)] // for the node that persists them
pub mod copies;
mod key_listener;
pub mod leaderboard;
#[doc(hidden)] // for the benchmark of grouping
pub mod matchmaking;
#[doc(hidden)] // for the node that starts them
pub mod services;

pub use self::leaderboard::{Leaderboard, LeaderboardEntry};

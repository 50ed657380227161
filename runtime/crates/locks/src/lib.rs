//! Node leases and cluster-wide locks, built on presence commands. The crate `headcount` re-exports
//! [`Lock`].

// Some types are public only for the crates `headcount` and `headcount-game`.
#![allow(missing_debug_implementations)]

#[doc(hidden)] // for the node that starts it, and for hosted actors
pub mod lease;
mod lock;
#[doc(hidden)] // for game features
pub mod store;
#[doc(hidden)] // for actor placement
pub mod topology;
#[doc(hidden)] // for leaderboards
pub mod wait_queue;

pub use self::lock::Lock;

//! Game features, built on presence commands and requests. The crate `headcount` re-exports them.
//!
//! # Layout
//! Each module may depend only on the modules listed before it.
//! - `store/`: the interface to the core
//! - `copies/`: the snapshots that a node stores for other hosts
//! - `lease/`: a node's lease and worker threads
//! - `key_listener`: notifications about changed keys
//! - `players`: sessions and the online status of friends
//! - `wait_queue`: first-come, first-served queues of nodes
//! - `lock`: distributed locks
//! - `leaderboard/`: players ranked by score
//! - `actors/`: hosted actors and matchmaking

// Some types are public only for the crate `headcount`.
#![allow(missing_debug_implementations)]

pub mod actors;
#[doc(hidden)] // for the node that persists them
pub mod copies;
mod key_listener;
pub mod leaderboard;
#[doc(hidden)] // for the node that starts it
pub mod lease;
mod lock;
mod players;
mod store;
mod wait_queue;

pub use self::leaderboard::{Leaderboard, LeaderboardEntry};
pub use self::lock::Lock;
pub use self::players::{PlayerSession, Players, StatusChange, StatusChanges};

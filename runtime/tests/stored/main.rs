//! Stored data of every release still opens whole.
//!
//! Each folder that is named after a release has the fixtures that its own build wrote. They never
//! change. The readers follow the current API, and each one's comment says what its fixtures hold.
//! Those of the npm package are in `npm/`, and run with its `npm test`.

#![cfg(unix)]
#![allow(clippy::unwrap_used)] // The helpers are test code too.

mod actors;
mod fixtures;
mod keys;
mod matchmaking;
mod nodes;
mod plans;
mod rosters;

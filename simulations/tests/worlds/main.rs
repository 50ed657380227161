//! Small simulations of whole nodes, one file for each topic.
//!
//! - `determinism`, `getrandom`: one seed, one history
//! - `joining`, `leaving`, `death`, `partition`: membership changes, and their effect on entries
//! - `deploy`: starts and rolling restarts
//! - `disks`: clusters that lose power
//! - `clocks`: wrong clocks; `log`: what the warnings blame
//! - `actors`: hosted actors, matchmaking, locks and leaderboards
//! - `mistakes`: errors in a scenario, reported at its own line
//! - `plans`: each kind of fault in a plan
//! - `servers`: user-defined servers
//! - `topics`: messages
//! - `requests`: requests between nodes; `rooms`: sockets and packets to them
//! - `storm`: all of it at random
//! - `reading`, `seeds`: shared helpers

// All of this is test code, its helpers too.
#![allow(clippy::unwrap_used)]

mod actors;
mod clocks;
mod cold_seeds;
mod death;
mod deploy;
mod determinism;
mod disks;
mod getrandom;
mod joining;
mod leaving;
mod log;
mod mistakes;
mod partition;
mod plans;
mod reading;
mod requests;
mod rooms;
mod seeds;
mod servers;
mod storm;
mod topics;

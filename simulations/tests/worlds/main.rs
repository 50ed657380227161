//! Small simulations in the full world, one file for each topic.
//!
//! - `determinism`, `getrandom`: the same seed gives the same history
//! - `joining`, `leaving`, `crashes`, `partition`: membership changes, and their effect on entries
//! - `crash_detection`: crashes, and the firewalls that look like them
//! - `deploy`: starts and rolling restarts; `cold_seeds`: all seed nodes restart together
//! - `persistence`: clusters that lose power
//! - `clocks`: wrong clocks; `log`: what the warnings blame
//! - `actors`: hosted actors, matchmaking, locks and leaderboards
//! - `mistakes`: errors in a scenario, reported at its own line
//! - `plans`: each kind of fault in a plan
//! - `servers`: user-defined servers; `exploration`: their clients, sockets and bugs
//! - `topics`: messages; `history`: topics that keep them; `players`: sessions and friends
//! - `presence`: presence queries, and the address for actix applications
//! - `requests`: requests between nodes; `rooms`: sockets and packets to them
//! - `redis_clients`: primary mode, checked for linearizability
//! - `storm`: all of it at random; `whole_game`: every game feature under random faults
//! - `inspect`, `seeds`: shared helpers

// All of this is test code, its helpers too.
#![allow(clippy::unwrap_used)]

mod actors;
mod clocks;
mod cold_seeds;
mod crash_detection;
mod crashes;
mod deploy;
mod determinism;
mod exploration;
mod getrandom;
mod history;
mod inspect;
mod joining;
mod leaving;
mod log;
mod mistakes;
mod partition;
mod persistence;
mod plans;
mod players;
mod presence;
mod redis_clients;
mod requests;
mod rooms;
mod seeds;
mod servers;
mod storm;
mod topics;
mod whole_game;

//! Tests of the core in worlds with manual time and a manual network.

mod atomic;
mod bounds;
mod data;
#[cfg(debug_assertions)]
mod many_players;
mod notices;
mod persistence;
mod replication;
mod sessions;
mod topics;
mod world;

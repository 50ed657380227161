//! Linearizability tests of the Redis port, for simulated nodes and for real processes.

mod checker;
pub mod client;

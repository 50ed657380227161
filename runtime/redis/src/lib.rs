//! Redis backend: the presence API for teams that already run Redis and want to keep it.
//!
//! Keys, values and topics are stored as ordinary Redis data, so other programs, such as Colyseus'
//! `RedisPresence`, can use them. The backend adds what Redis lacks: ephemeral entries, which are
//! removed with their node or session. They are recorded under a lease that the node renews. When a
//! lease expires, any live node removes (*sweeps*) its entries, with one atomic script for each
//! batch. Redis is a single server, so every command is already atomic and
//! [`atomic`](headcount_presence::Presence::atomic) has no effect. It is also a single point of failure, so
//! every operation has a timeout.
//!
//! # Layout
//! - `options`: [`RedisBuilder`]; `presence`: [`RedisPresence`]; `commands`: its commands;
//!   `backend`: the state shared by all handles
//! - `connect`: opening connections; `sentinel`: finding the primary
//! - `server_checks`: startup checks; `command_connection`: the
//!   command connection; `pubsub`: the pub/sub connection; `pubsub_queue`: its queue;
//!   `blocking_pops`: connections for blocking pops; `reply`: reply parsing; `error`: errors
//! - `scripts` and `lua/`: atomic updates of ephemeral entries; `owned_cache`: the ownership cache;
//!   `removal_guard`: removals from it; `lease`: renewal, recovery and sweeping
//! - `tracking`: presence tracking; `topic_mirror`: local copies of watched topics
//! - `membership`: the backend's part of a `RedisNode`; `members`: the member list; `transport`:
//!   the request transport
//! - `import`: [`Import`], which copies Redis data into any presence; `export`: the opposite
//!   direction; `bulk`: the connection of both

// Some types are public only for the other crates of headcount.
#![allow(missing_debug_implementations)]

mod backend;
mod blocking_pops;
mod bulk;
mod command_connection;
mod commands;
mod connect;
mod error;
mod export;
mod import;
mod lease;
mod members;
mod membership;
mod options;
mod owned_cache;
mod presence;
mod pubsub;
mod pubsub_queue;
mod removal_guard;
mod reply;
mod scripts;
mod sentinel;
mod server_checks;
mod topic_mirror;
mod tracking;
mod transport;

pub use self::export::Export;
pub use self::import::{Import, ImportError, ImportRefusal, ImportRefusedKeys, ImportReport};
pub use self::members::{RedisMember, RedisMemberEvent, RedisMembers};
pub use self::membership::{Membership, RedisStats};
pub use self::options::{RedisBuilder, RedisClients};
pub use self::presence::RedisPresence;

/// Returns a random value. This backend has no deterministic core, so there is no injected
/// generator to use.
#[allow(clippy::disallowed_methods)]
pub fn random<T>() -> T
where
    rand::distr::StandardUniform: rand::distr::Distribution<T>,
{
    rand::random()
}

//! Redis backend: the presence API for teams that already run Redis and want to keep it.
//!
//! Keys, values and topics are stored as ordinary Redis data, so other programs, such as Colyseus'
//! `RedisPresence`, can use them. The backend adds what Redis lacks: ephemeral entries, which are
//! removed with their node or session. They are recorded under a lease that the node renews. When a
//! lease expires, any live node removes (*sweeps*) its entries, with one atomic script for each
//! batch. Redis is a single server, so every command is already atomic and
//! [`atomic`](headcount_presence::Presence::atomic) has no effect. It is also a single point of failure, so
//! every operation has a timeout.

// Some types are public only for the other crates of headcount.
#![allow(missing_debug_implementations)]

mod backend;
mod background_writes;
mod blocking_pops;
mod call_order;
mod clock;
mod commands;
mod connections;
mod error;
mod export;
mod history;
mod import;
mod installation;
mod options;
mod ownership;
mod presence;
mod rosters;
mod scripts;
mod topics;
mod tracking;
mod write_queue;

#[doc(hidden)] // for the npm package
pub use self::call_order::CallKind;
pub use self::export::Export;
pub use self::import::{Import, ImportError, ImportRefusal, ImportRefusedKeys, ImportReport};
pub use self::options::{RedisBuilder, RedisClients};
pub use self::ownership::members::{RedisMember, RedisMemberEvent, RedisMembers};
pub use self::ownership::membership::{Membership, RedisStats};
pub use self::presence::RedisPresence;
#[doc(hidden)] // for rosters
pub use self::rosters::copies::PlayerHold;

/// Returns a random value. This backend has no deterministic core, so there is no injected
/// generator to use.
#[allow(clippy::disallowed_methods)]
pub fn random<T>() -> T
where
    rand::distr::StandardUniform: rand::distr::Distribution<T>,
{
    rand::random()
}

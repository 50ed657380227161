//! Replicated data and pub/sub for one node, and the actor that exchanges both with peers.
//!
//! The core, [`State`](core::State), is a deterministic state machine: it takes commands and frames and returns frames
//! and events, with no I/O, clock or task. Two thin shells wrap it. [`ClusterPresence`] lets any thread read and write
//! without a round trip, and [`PresenceActor`](actor::PresenceActor) handles all traffic with peers.
//!
//! # Layout
//! A module may only use modules that are listed before it.
//! - [`values`], [`reply`], [`error`], [`integer`], [`args`]: argument and result types; `ack`: write acknowledgement
//!   levels
//! - `home_requires`, [`limits`], `portions`: settings, limits and batch sizes; [`stats`]: metrics; `life`: the node's
//!   running time
//! - `raw`, `blob`, `few`, `rows`, `small_map`: compact byte strings and collections
//! - `busiest`: the most frequently used names
//! - `dot`, `element`, `answers/`, `op`: replicated operations, and the atomic command results that they may carry
//! - [`pubsub`]: topics, patterns, interest, subscriptions; [`checks`]: command validation that needs no stored data
//! - `wire`: frames; `parcels`: chunking of large messages; `outbox`: the send queue for each peer
//! - `journal`: the records that a node persists
//! - `store/`: keys and entries, their visibility to readers, and change notifications
//! - `origin/`: per-origin operation streams, their logs, and causal buffering
//! - `presences/`: how tracked sessions are stored as entries
//! - [`core`]: the state machine that combines the above
//! - [`api`]: the trait [`Presence`]; [`command`]: commands parsed from argument lists
//! - `told`: log messages
//! - [`handle`], [`local`], [`actor`], [`watch`], [`track`]: the shells

mod ack;
pub mod actor;
mod answers;
pub mod api;
pub mod args;
mod blob;
mod busiest;
pub mod checks;
pub mod command;
pub mod core;
mod dot;
mod element;
pub mod error;
mod few;
pub mod handle;
mod home_requires;
pub mod integer;
mod journal;
mod life;
pub mod limits;
pub mod local;
mod op;
mod origin;
mod outbox;
mod parcels;
mod portions;
mod presences;
pub mod pubsub;
mod raw;
pub mod reply;
mod rows;
mod small_map;
pub mod stats;
mod store;
mod told;
pub mod track;
pub mod values;
pub mod watch;
mod wire;

/// Internals for servers that execute batches of commands directly on the [`State`](core::State), under one lock.
#[doc(hidden)]
pub mod door {
    pub use crate::answers::{Answer, Edit, HomedCommand, Lifetime, Only, Replaces};
    pub use crate::blob::Blob;
    pub use crate::core::replica::table::{Named, Table};
    pub use crate::element::{ElementKey, End};
    pub use crate::pubsub::glob::matches;
    pub use crate::pubsub::listener::{Listener, Passing, SHARD_PREFIX};
    pub use crate::pubsub::topics::SubscriptionId;
    pub use crate::store::index_memory::IndexMemory;
}

pub use crate::core::homed::quorum::ForgetError;
pub use crate::core::notices::Memory;
pub use crate::core::peer::readiness::ReadyBy;
pub use crate::core::replica::inspect::{Inspected, Item, Most};
pub use ack::Ack;
pub use api::{Presence, Result};
pub use args::{Arg, ArgBytes, Args};
pub use command::Command;
pub use dot::Owner;
pub use error::{Error, TryAgain};
pub use handle::ClusterPresence;
pub use home_requires::{HomeRequires, UnknownRequirement};
pub use limits::Limits;
pub use local::LocalPresence;
pub use pubsub::{Event, Subscribers, Subscription};
pub use reply::{Reply, Ttl, Type};
pub use stats::Stats;
pub use track::{Diff, PresenceDiffs, PresenceRef, Presences, Present, Tracked, Tracking};
pub use values::Values;
pub use watch::{Author, Change, ChangeKind, Watch, WatchEvent, Watching};

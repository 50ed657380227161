//! The data of a node, its topics, and the actor that exchanges both with peers.
//!
//! The core is a plain value, [`State`](core::State): commands and frames in, frames and events out, no IO, no clock,
//! no task. Around it are thin shells: [`ClusterPresence`], through which any thread reads and writes without a round
//! trip, and the [`PresenceActor`](actor::PresenceActor), which alone moves what peers send and get.
//!
//! # Layout
//! A part uses only parts that stand before it here.
//! - [`values`], [`reply`], [`error`], [`integer`], [`args`]: what users pass and get; `ack`: how many nodes must have
//!   a write before its call returns
//! - `home_requires`, [`limits`], `portions`: settings and caps; [`stats`]: counts; `life`: the time that a node has
//!   lived
//! - `raw`, `blob`, `few`, `rows`: bytes and tables that take little room
//! - `busiest`: which names come up most
//! - `dot`, `element`, `answers/`, `op`: what a write is, and the answer that it may carry
//! - [`pubsub`]: topics, patterns, interest, subscriptions; [`checks`]: what is checked of a command before any data is
//!   looked at
//! - `wire`: frames; `parcels`: large messages for a peer; `outbox`: what waits for its turn on a peer's link
//! - `journal`: what a node keeps on disk
//! - `store/`: keys and rows, what readers see of them, and what watchers hear
//! - `origin/`: streams of operations, their logs, and those that wait
//! - `presences/`: how sessions that are present stand in rows
//! - [`core`]: where these meet
//! - [`api`]: the trait [`Presence`]; [`command`]: commands as words
//! - `told`: the lines of the log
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
pub mod stats;
mod store;
mod told;
pub mod track;
pub mod values;
pub mod watch;
mod wire;

/// What a door needs that carries commands out on the [`State`](core::State) itself, many under one hold of the lock.
#[doc(hidden)]
pub mod door {
    pub use crate::answers::{Answer, Edit, HomedCommand, Lifetime, Only, Replaces};
    pub use crate::blob::Blob;
    pub use crate::core::replica::table::{Named, Table};
    pub use crate::element::{ElementKey, End};
    pub use crate::pubsub::glob::matches;
    pub use crate::pubsub::listener::{Listener, Passing, SHARD_PREFIX};
    pub use crate::pubsub::topics::SubscriptionId;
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

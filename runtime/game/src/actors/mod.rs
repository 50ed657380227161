//! Hosted actors: `actix` actors that run on one node of the cluster at a time and fail over to
//! another node.
//!
//! `Node::actors` returns the [`Actors`] handle for a kind. That type has a
//! short example, and `docs/guides/hosted-actors.md` has a complete game.
//!
//! # Layout
//! - public API: `hosted`, `context`, `handle`, `actor_ref`, `updates`, `seat`, `error`
//! - shared by all nodes: `kind` (key layout), `placement_record` (which node runs an actor),
//!   `host_status` (the load of each host), `failed` (failed actors), `wire` (formats),
//!   `epochs` (fencing tokens), `router` (routing), `cold_start` (the wait for data files),
//!   `conflicts` (the vote after a partition), `discarded` (the loser's state), `stats` (metrics)
//! - on a host: `host/` (placement), `cell` and `job` (the mailbox), `forwarding` (undelivered messages),
//!   `task`, `driver` and `actor_future` (the actor's task), `snapshot` (saves and awards),
//!   `confirmation` (when a save counts), `versions` (of snapshots), `allowance` (saves at the memory limit),
//!   `supervision` (restarts), `deadlock` (actors that wait for each other), `alarm`, `message_registry`, `seat_assignment` (a match's players)
//! - `backups/`: the copies of periodic snapshots on a few other nodes
//! - `matchmaking/`: pools, queues and the matchmaker
//! - `durable_rooms/`: the Colyseus rooms of the npm package, as actors

mod actor_future;
mod actor_ref;
mod alarm;
mod allowance;
#[doc(hidden)] // for the node
pub mod backups;
mod cell;
mod cold_start;
mod confirmation;
#[doc(hidden)] // for the node
pub mod conflicts;
mod context;
mod deadlock;
#[doc(hidden)] // for the console
pub mod discarded;
mod driver;
#[doc(hidden)] // for the npm package
pub mod durable_rooms;
mod epochs;
mod error;
#[doc(hidden)] // for the console
pub mod failed;
mod forwarding;
mod handle;
mod host;
#[doc(hidden)] // for the console
pub mod host_status;
mod hosted;
mod job;
mod kind;
mod matchmaking;
mod message_registry;
mod placement_record;
mod router;
mod seat;
mod seat_assignment;
mod snapshot;
#[doc(hidden)] // for the metrics
pub mod stats;
mod supervision;
mod task;
mod updates;
mod versions;
mod wire;

use headcount_rpc::json;

pub use self::actor_ref::ActorRef;
pub use self::context::Here;
pub use self::error::ActorError;
pub use self::failed::FailedActor;
pub use self::handle::{Actors, Hosting, Listed};
pub use self::hosted::Hosted;
#[doc(hidden)] // for the npm package
pub use self::matchmaking::ServerInbox;
pub use self::matchmaking::{
    Assignment, Found, GameServer, Lineup, MatchStatus, MatchStatuses, Matchmaking, Pool,
    QueueStats, Rules, ServerMatch, ServerOptions, Ticket,
};
pub use self::message_registry::Calls;
pub use self::seat::Seat;
pub use self::updates::{Update, Updates};

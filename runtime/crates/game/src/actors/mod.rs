//! Hosted actors: `actix` actors that run on one node of the cluster at a time and fail over to
//! another node.
//!
//! `Node::actors` returns the [`Actors`] handle for a kind. That type has a
//! short example, and `docs/guides/matches/hosted-actors.md` has a complete game.

mod actor_ref;
#[doc(hidden)] // for the node
pub mod backups;
#[doc(hidden)] // for the node
pub mod calls;
mod context;
#[doc(hidden)] // for the npm package
pub mod durable_rooms;
pub(crate) mod error;
mod handle;
pub(crate) mod host;
mod hosted;
#[doc(hidden)] // for the console
pub mod instance;
#[doc(hidden)] // for the node and the console
pub mod placement;
pub(crate) mod seats;
#[doc(hidden)] // for the console
pub mod snapshots;
#[doc(hidden)] // for the metrics
pub mod stats;

pub(crate) use headcount_rpc::json;

pub use self::actor_ref::ActorRef;
pub use self::calls::message_registry::Calls;
pub use self::context::Here;
pub use self::error::ActorError;
pub use self::handle::{Actors, Hosting, Listed};
pub use self::hosted::Hosted;
pub use self::instance::failed::FailedActor;
pub use self::seats::seat::Seat;
pub use self::seats::updates::{Update, Updates};
#[doc(hidden)] // for the npm package
pub use crate::matchmaking::ServerInbox;
pub use crate::matchmaking::{
    Assignment, Found, GameServer, Lineup, MatchStatus, MatchStatuses, Matchmaking, Pool,
    QueueStats, Rules, ServerMatch, ServerOptions, Ticket,
};

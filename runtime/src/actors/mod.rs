//! Hosted actors: `actix` actors that run on one node of the fleet at a time, and go on elsewhere when it is gone.
//!
//! [`Node::actors`](crate::Node::actors) gives the [`Actors`] of a kind. `docs/actors.md` has a whole game.
//!
//! # Layout
//! - what users write and hold: `hosted`, `here`, `handle`, `reference`, `updates`, `seat`, `error`
//! - what nodes share: `kind` (its keys), `claim` (where an actor is), `wire` (calls), `door` (how they get there)
//! - a host: `host/` (which actors run here), `cell` (an actor's mailbox), `running` and `driver` (its task),
//!   `calls` (its messages), `seating` (its players)
//! - `pool/`: matchmaking

mod calls;
mod cell;
mod claim;
mod door;
mod driver;
mod error;
mod handle;
mod here;
mod host;
mod hosted;
mod kind;
mod pool;
mod reference;
mod running;
mod seat;
mod seating;
mod updates;
mod wire;

pub use self::calls::Calls;
pub use self::error::ActorError;
pub use self::handle::{Actors, Hosting, Listed};
pub use self::here::Here;
pub use self::hosted::Hosted;
pub use self::pool::{Found, Pool};
pub use self::reference::ActorRef;
pub use self::seat::Seat;
pub use self::updates::{Update, Updates};

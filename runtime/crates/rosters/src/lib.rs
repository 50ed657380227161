//! Rosters: who is online, or in a room, across all servers. The crate `headcount` re-exports them as
//! `headcount::roster`.
//!
//! The API, its guards and the offline events are written once. What differs between a cluster, Redis and
//! a simulation is behind the trait in `backend`.

// Some types are public only for the crate `headcount`.
#![allow(missing_debug_implementations)]

mod backend;
mod early_calls;
mod guard;
mod json_update;
mod listings;
mod login;
mod login_clock;
mod offline;
mod recording;
mod results;
mod resumption;
mod roster;
mod services;
mod streams;
mod tasks;

pub use self::guard::Guard;
pub use self::json_update::JsonUpdate;
pub use self::listings::{Listing, ListingPage, ListingUpdate, ListingUpdates, Rosters};
pub use self::offline::{OfflineEvent, OfflineEvents};
pub use self::results::{List, Page, Session, Update};
pub use self::roster::Roster;
#[doc(hidden)] // for the node
pub use self::services::RosterServices;
pub use self::streams::{Follower, Updates};

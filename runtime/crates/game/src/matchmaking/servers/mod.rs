//! Game servers: matches that run outside the actor runtime.
//!
//! A server states how much room it has, and nobody else counts for it, so no failure can leave an
//! idle server marked as busy. All state is in the replicated data, so a Redis client can continue
//! on any node.
//!
//! - `inbox`: a server's offer, and the delivery of its assignments
//! - `offer_index`: all offers, for the matchmakers
//! - `proposal`: the atomic decision whether an assignment is accepted
//! - `record`: the players of a running match
//! - `game_server`: the Rust API
//! - `stats`: the free servers, for the metrics

mod game_server;
mod inbox;
mod offer_index;
mod proposal;
mod record;
mod stats;

pub use self::game_server::{Assignment, GameServer, ServerMatch, ServerOptions};
pub use self::inbox::ServerInbox;
pub(super) use self::inbox::ServerOffer;
pub(super) use self::offer_index::{OfferGroup, OfferIndex};
pub(super) use self::proposal::{PROPOSAL_TTL, Proposal};
pub(super) use self::record::{MATCH_TTL, MatchRecord};
pub use self::stats::ServerStats;

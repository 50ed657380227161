//! Matchmaking: queues that group tickets into matches on hosted actors or game servers.
//!
//! Each pool has one hosted actor, its matchmaker. It needs no snapshot: matches track their own
//! seats, and each *ticket* (a party's request for a match) is kept on its caller's node, which
//! resubmits it periodically.
//!
//! A ticket passes from `callers` to its pool's `matchmaker`, which runs `grouping` and gives each
//! group to a hosted actor or to one of the `servers`.

pub(crate) mod callers;
mod client_json;
mod commands;
pub mod grouping;
mod handle;
mod hash_cache;
mod matchmaker;
mod pool;
mod protocol;
mod rules;
mod servers;
mod stats;
mod ticket;

pub use self::callers::status::{MatchStatus, MatchStatuses};
pub(crate) use self::grouping::{Criteria, Vacancy};
pub use self::grouping::{Lineup, Ticket};
pub use self::handle::Matchmaking;
pub(crate) use self::matchmaker::Matchmaker;
pub use self::pool::Pool;
pub use self::rules::Rules;
pub use self::servers::ServerStats;
pub use self::servers::{Assignment, GameServer, ServerInbox, ServerMatch, ServerOptions};
pub use self::stats::QueueStats;
pub use self::ticket::Found;

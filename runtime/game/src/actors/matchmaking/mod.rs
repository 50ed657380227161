//! Matchmaking: queues that group tickets into matches on hosted actors or game servers.
//!
//! Each pool has one hosted actor, its matchmaker. It needs no snapshot: matches track their own
//! seats, and each *ticket* (a party's request for a match) is kept on its caller's node, which
//! resubmits it periodically.
//!
//! - API: `handle`, `pool`, `ticket`, `rules`; `commands`: the same for Node.js and Redis clients,
//!   whose arguments `client_json` reads
//! - on a caller's node: `submission` (one ticket), `detached` (one that no call holds),
//!   `exclusive` (one for each player), `client` and `protocol` (calls to the matchmaker)
//! - on every node: `status` (each player's state and result), `cancellation`, `stats`
//! - the `matchmaker`: its `queue`, `capacity` (where there is room), `formation` (a group's ready
//!   check and placement). The crate `headcount-grouping` decides which tickets form a match.
//! - between matchmakers: `contest` (which pool gets the room at a `destination`)
//! - hosted matches: `seating` (the matchmaker's calls), `backfill` (a match's side)
//! - `hash_cache`: what the matchmakers of a node read in each pass
//! - `servers/`: game servers

mod backfill;
mod cancellation;
mod capacity;
mod client;
mod client_json;
mod commands;
mod contest;
mod destination;
mod detached;
mod exclusive;
mod formation;
mod handle;
mod hash_cache;
mod matchmaker;
mod pool;
mod protocol;
mod queue;
mod rules;
mod seating;
mod servers;
mod stats;
pub(super) mod status;
mod submission;
mod ticket;

pub use self::handle::Matchmaking;
pub(super) use self::matchmaker::Matchmaker;
pub use self::pool::Pool;
pub use self::rules::Rules;
pub use self::servers::{Assignment, GameServer, ServerInbox, ServerMatch, ServerOptions};
pub use self::stats::QueueStats;
pub use self::status::{MatchStatus, MatchStatuses};
pub use self::ticket::Found;
pub(super) use headcount_grouping::{Criteria, Vacancy};
pub use headcount_grouping::{Lineup, Ticket};

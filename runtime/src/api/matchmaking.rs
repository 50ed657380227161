//! Matchmaking: queues that group players into matches.
//!
//! A [`Ticket`] asks for a match for one party, and waits in a [`Pool`]. The match runs in a
//! [hosted actor](crate::actors), or on a dedicated [`GameServer`]. [`Matchmaking`] is the handle
//! for the queues, players and servers of one kind of match.

#[doc(inline)]
pub use headcount_game::actors::{
    Assignment, Found, GameServer, Lineup, MatchStatus, MatchStatuses, Matchmaking, Pool,
    QueueStats, Rules, ServerMatch, ServerOptions, Ticket,
};

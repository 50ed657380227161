//! Leaderboards, which rank players by score. A [`Roster`](crate::Roster) lists who is online.

#[doc(inline)]
pub use headcount_game::{Leaderboard, LeaderboardEntry};

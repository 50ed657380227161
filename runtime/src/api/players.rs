//! Players: logins, online status and leaderboards.
//!
//! [`Players`] gives each account one [`PlayerSession`] in the cluster, and reports when friends
//! log in or out. A [`Leaderboard`] ranks players by score.

#[doc(inline)]
pub use headcount_game::{
    Leaderboard, LeaderboardEntry, PlayerSession, Players, StatusChange, StatusChanges,
};

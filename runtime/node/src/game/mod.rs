//! Game features: actors, players, locks, leaderboards and matchmaking.

pub(crate) mod actors;
pub(crate) mod durable_rooms;
mod friends;
pub(crate) mod guards;
pub(crate) mod leaderboards;
pub(crate) mod matchmaking;

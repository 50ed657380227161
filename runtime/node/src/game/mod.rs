//! Game features: actors, durable rooms, leaderboards, locks and matchmaking.

pub(crate) mod actors;
pub(crate) mod durable_rooms;
pub(crate) mod leaderboards;
pub(crate) mod locks;
pub(crate) mod matchmaking;

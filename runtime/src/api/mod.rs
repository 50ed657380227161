//! The public API by task. These modules only introduce and re-export what is defined elsewhere.

pub mod matchmaking;
pub mod membership;
pub mod players;
pub mod presence;
pub mod pubsub;
pub mod requests;
pub mod rooms;
pub mod roster;
pub mod tracking;
pub mod transport;

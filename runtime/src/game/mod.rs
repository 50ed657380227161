//! Game features, built on presence commands and requests.

pub mod actors;
pub(crate) mod disconnect_reason;
pub(crate) mod leaderboard;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod players;
pub(crate) mod rooms;
#[cfg(feature = "socketioxide")]
pub(crate) mod socketio;
pub(crate) mod wait_queue;

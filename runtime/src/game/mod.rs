//! Game features, built on presence commands and requests.

pub mod actors;
pub(crate) mod leaderboard;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod rooms;
#[cfg(feature = "socketioxide")]
pub(crate) mod socketio;
pub(crate) mod wait_queue;

//! Checkers of messages and watch events.

mod message_loss;
mod message_outages;
pub(super) mod reloads;
pub(super) mod topics;
pub(super) mod watchers;

//! Delivery of messages.

mod catch_up;
mod chunking;
mod direct;
mod early_messages;
mod held_packets;
mod late_interest;
mod link_loss;
mod many_subscriptions;
pub(super) mod resumption;

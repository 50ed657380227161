//! Delivery of messages.

mod chunking;
mod direct;
mod held_packets;
mod late_interest;
mod link_loss;
mod many_subscriptions;
mod resumption;

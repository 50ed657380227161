//! Delivery of messages.

mod chunking;
mod direct;
mod link_loss;
mod many_subscriptions;
mod resumption;

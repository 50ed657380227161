//! Calls to actors: their format, routing and delivery.

mod deadlock;
pub(super) mod forwarding;
pub(crate) mod job;
pub(super) mod message_registry;
pub mod order;
pub(crate) mod router;
pub(crate) mod wire;

//! Hosted actors.

mod actors;
mod backed_up_actors;
#[cfg(feature = "http")]
mod blocked_actor;
mod soak;
mod stopped_holder;

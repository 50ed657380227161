//! Behaviour that depends on a short timer, tested in virtual time so that a stall cannot fail it.

mod deadlines;
mod expiry;
mod leaving;
// The feature brings the subscriber that records the log.
#[cfg(feature = "cli")]
mod seed_log;

//! Checkers of failure detection, and of the entries that depend on it.

pub(super) mod crash_detection;
pub(super) mod ephemeral;
pub(super) mod false_death;
pub(super) mod leave;
pub(super) mod orphans;
pub(super) mod unreachable;

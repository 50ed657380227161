//! Checkers of expiry and clocks.

pub(super) mod clock_bounds;
pub(super) mod concurrent_expiry;
pub(super) mod expiry;
mod wrong_clock;

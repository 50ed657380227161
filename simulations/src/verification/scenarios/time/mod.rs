//! Scenarios of expiry and wrong clocks.

pub(super) mod clock_jump;
pub(super) mod deadline_race;
pub(super) mod sliding_expiry;
pub(super) mod wrong_clock_restart;

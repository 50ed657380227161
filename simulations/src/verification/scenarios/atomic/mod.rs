//! Scenarios of concurrent atomic commands.

pub(super) mod guarded_data;
pub(super) mod lock_race;
pub(super) mod pipelined_calls;
pub(super) mod popped_twice;
pub(super) mod races;
pub(super) mod stale_majority;

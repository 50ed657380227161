//! Seats: the players of a match, and the events that they receive.

pub(super) mod seat;
pub(crate) mod seat_assignment;
pub(super) mod updates;

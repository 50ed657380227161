//! The seats of rosters, and the delivery of messages.

mod early_calls;
mod seat_cost;
mod seats;
mod topics;

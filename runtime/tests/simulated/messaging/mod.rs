//! The seats of rosters, and the delivery of messages.

mod early_calls;
mod idle_leases;
mod seat_cost;
mod seats;
mod topics;

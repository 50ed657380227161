//! The seats of rosters, and the delivery of messages.

mod early_calls;
mod idle_leases;
mod lost_seats;
mod offline_handler;
mod seat_cost;
mod seats;
mod topics;
mod waiting_calls;
mod without_leader;

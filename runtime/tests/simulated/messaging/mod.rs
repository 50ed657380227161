//! The seats of rosters, and the delivery of messages.

mod early_calls;
mod seats;
mod topics;

//! The seats of rosters, and the delivery of messages.

mod seats;
mod topics;

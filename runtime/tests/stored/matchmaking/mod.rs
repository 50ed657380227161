//! Matchmaking: tickets, offers and assignments.

mod contest;
mod extension;
mod offers;
#[cfg(feature = "resp")]
mod refusal;
#[cfg(feature = "resp")]
mod tickets;

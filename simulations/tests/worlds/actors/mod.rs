//! Hosted actors, and what stands on them and on their leases.
//!
//! - `tally`: the actor of these worlds, and the log of all that it does
//! - `calls`: messages, saves and panics; `moves`: hosts that die, stand still, are cut off or leave
//! - `pools`, `queues`: matchmaking; `locks`, `rankings`
//! - `storm`: all of it under random faults

#![allow(clippy::disallowed_methods)] // in a world, `rand` follows the seed

mod calls;
mod locks;
mod moves;
mod pools;
mod queues;
mod rankings;
mod storm;
mod tally;

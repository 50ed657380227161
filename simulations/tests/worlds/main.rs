//! Small simulations in the full world, one file for each topic.

// All of this is test code, its helpers too.
#![allow(clippy::unwrap_used)]

mod actors;
mod exploration;
mod healing;
mod inspect;
mod matchmaking;
mod membership;
mod messaging;
mod persistence;
mod players;
mod redis_clients;
mod seeds;
mod simulator;
mod unpolled_calls;
mod whole_game;

//! Matchmaking: queues, tickets and game servers.

mod cancels;
mod engine_json;
mod fairness;
mod idle_servers;
mod latest_result;
mod loading;
mod pools;
mod queues;
mod replacement;
mod scarcity;
mod servers;
mod tickets;

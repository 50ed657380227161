//! Hosted actors, and the features built on them and on their leases.
//!
//! - `tally`: the test actor and its event log
//! - `calls`: messages, snapshots and panics; `failover`: hosts that crash, pause, are partitioned
//!   or leave
//! - `results`: saves and awards; `supervision`: panics and full mailboxes; `events`
//! - `deploys`: rebalancing, capacity, draining, and hosts of an incompatible version
//! - `pools`, `queues`, `tickets`, `fairness`, `servers`: matchmaking; `locks`, `leaderboards`, `seasons`
//! - `engine_json`: the arguments of `MATCH`
//! - `idle_servers`: the cost of waiting game servers
//! - `scarcity`: pools that compete for room
//! - `latest_result`: players who queue again before their match ends
//! - `cancels`: cancelled tickets under faults
//! - `replacement`: exclusive tickets
//! - `leases`: how soon a lease ends after a crash, a restart or a suspension
//! - `large_state`: large snapshots, and those that cannot be saved
//! - `full_memory`: what must work at the memory limit, so that memory can be freed
//! - `durable_rooms`: the Colyseus rooms of the npm package, and their migration
//! - `guild`: the test actor of `backups` (backup nodes), `regions` and `sleep` (also alarms)
//! - `alarms`: alarms that are set at each start, or that panic
//! - `long_partitions`: partitions and losses that outlast the grace period
//! - `confirmed_saves`: with `majority`, the log confirms saves and awards
//! - `early_takeover`: with `majority`, actors that move before a lease has expired
//! - `heals`: with `any`, which saves are confirmed, and which state survives a heal
//! - `versions`: deploys that change an actor's state
//! - `deadlocks`: actors that wait for each other
//! - `bystanders`: calls while an uninvolved node is paused

#![allow(clippy::disallowed_methods)] // in a world, `rand` follows the seed

mod alarms;
mod backups;
mod bystanders;
mod calls;
mod cancels;
mod confirmed_saves;
mod deadlocks;
mod deploys;
mod durable_rooms;
mod early_takeover;
mod engine_json;
mod events;
mod failover;
mod fairness;
mod full_memory;
pub(crate) mod guild;
mod heals;
mod idle_servers;
mod large_state;
mod latest_result;
mod leaderboards;
mod leases;
mod locks;
mod long_partitions;
mod pools;
mod queues;
mod regions;
mod replacement;
mod results;
mod scarcity;
mod seasons;
mod servers;
mod sleep;
mod supervision;
mod tally;
mod tickets;
mod versions;

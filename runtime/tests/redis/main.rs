//! `RedisPresence` against a real Redis, which each test starts on a free port and stops when it
//! ends.

#![allow(clippy::unwrap_used)] // All of this is a test, what helps there too.

mod abandoned_connections;
mod acl;
mod addresses;
mod benchmark;
mod call_order;
#[cfg(feature = "cli")]
mod cli;
mod clock;
mod commands;
mod concurrent_calls;
mod data_loss;
mod failover;
mod faults;
mod full_redis;
mod gaps;
mod histories;
mod import;
mod installations;
mod interop;
mod large_rosters;
mod minimal_acl;
mod node;
mod ownership;
mod pops;
mod pops_without_client;
mod presence_counts;
mod proxy;
mod removal_batches;
mod requests;
mod roster_copies;
mod roster_losses;
mod rosters;
mod sentinel;
mod settings;
mod start_pages;
mod stored_rosters;
mod sweeping;
mod tls;
mod topic_bursts;
mod topics;
mod tracking;
mod unpolled_calls;
mod visits;
mod write_bursts;

use cluster_harness::ports;
use runtime_harness::redis_server;

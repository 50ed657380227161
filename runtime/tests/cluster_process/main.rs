//! End-to-end tests of the CLI: real processes on loopback, commands on standard input, replies on
//! standard output.
//!
//! No test relies on a fixed delay: each polls for its condition and checks every intermediate
//! reply for forbidden states. A failing test prints the logs of all its processes.
//!
//! - `redis_cluster`: the harness for `alerts`, `backups` and `health`, which test operators' tasks
//! - `actors`: actor failover when hosts are killed or paused
//! - `backed_up_actors`: actors in backups and restores
//! - `soak`: hundreds of matches and their awards under kills, pauses and restarts
//! - `ask`: the remote console
//! - `client_memory`: the memory of stalled subscribers and of lobby watchers
//! - `commands`: replication of console commands
//! - `joining`: live and dead seeds, and refusals
//! - `faults`: crashes, pauses, restarts and graceful leaves
//! - `firewall`: packet filters that look like a crash, in network namespaces
//! - `cluster_size`: nodes that wait for the expected cluster size
//! - `demo`: `headcount demo`
//! - `emit`: `headcount emit`
//! - `keys`: cluster keys
//! - `large_data`: memory use, and commands on very large keys
//! - `linearizable`: the histories of Redis clients under kills, pauses and partitions
//! - `log`: logging of dead nodes
//! - `messages`: subscribers of a paused node
//! - `restarts`: rolling restarts under load
//! - `full_shutdown`: full cluster shutdown and recovery from disk
//! - `http`: probes and routes; `metrics`: latency, sleeping actors and free servers
//! - `port_health`: nodes that turn clients away
//! - `deploy`: the files for systemd, Compose and Kubernetes
//! - `import`: copying a Redis into a cluster
//! - `port_ranges`: port ranges, for processes with identical settings on one machine
//! - `prompt`: the console on a terminal
//! - `redis`: the CLI with the Redis backend
//! - `redis_port`: the Redis port's log lines and TLS certificate
//! - `upgrade`: mixed clusters with a released version, and rollbacks
//! - `usage`: invalid settings and arguments, and the standard streams
//! - `voters`: moving and removing voters, and the commands that end an outage

#![allow(clippy::disallowed_methods)] // it waits for real processes, in real time
#![cfg(unix)]
// The helpers are test code too.
#![allow(clippy::unwrap_used)]

mod actors;
#[cfg(all(feature = "http", feature = "resp"))]
mod alerts;
mod ask;
mod backed_up_actors;
#[cfg(all(feature = "http", feature = "resp"))]
mod backups;
#[cfg(feature = "http")]
mod blocked_actor;
#[cfg(all(target_os = "linux", feature = "resp"))]
mod client_memory;
#[cfg(feature = "http")]
mod cluster_size;
mod commands;
mod demo;
#[cfg(all(feature = "http", feature = "resp"))]
mod deploy;
mod emit;
mod faults;
#[cfg(target_os = "linux")]
mod firewall;
mod full_shutdown;
#[cfg(all(feature = "http", feature = "resp"))]
mod health;
#[cfg(feature = "http")]
mod http;
#[cfg(feature = "redis")]
mod import;
mod joining;
mod keys;
#[cfg(all(feature = "resp", target_os = "linux"))]
mod large_data;
#[cfg(all(feature = "resp", target_os = "linux"))]
mod linearizable;
mod log;
#[cfg(feature = "resp")]
mod messages;
#[cfg(all(feature = "http", feature = "resp"))]
mod metrics;
mod mixed_hosts;
#[cfg(target_os = "linux")]
mod namespaces;
#[cfg(all(feature = "http", feature = "resp"))]
mod port_health;
mod port_ranges;
mod prompt;
#[cfg(feature = "redis")]
mod redis;
#[cfg(all(feature = "http", feature = "resp"))]
mod redis_cluster;
#[cfg(feature = "resp")]
mod redis_port;
mod restarts;
mod soak;
mod upgrade;
mod usage;
mod voters;

use cluster_harness::{ports, wait};
use runtime_harness::process;
#[cfg(feature = "redis")]
use runtime_harness::redis_server;
#[cfg(feature = "resp")]
use runtime_harness::wire;

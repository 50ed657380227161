//! The program as its users have it: real processes on loopback, commands on standard input, replies on standard
//! output.
//!
//! No test here relies on a span of time being long enough: everything is waited for, and what must not happen is
//! looked for in each answer on the way. When something fails, the logs of all processes of the test are shown.
//!
//! - `process`: one `headcount node`, and the addresses for it
//! - `actors`: hosts of an actor that are killed or stopped
//! - `ask`: the console of a node that runs elsewhere
//! - `commands`: what is written on one node is read on the others
//! - `joining`: seeds, dead or alive, and who is refused
//! - `faults`: crashes, stops, returns, goodbyes
//! - `fleet`: nodes that wait for each other
//! - `demo`: the other task of the program
//! - `emit`: a packet to sockets
//! - `keys`: clusters that take only those who have a key
//! - `large_data`: memory use, and commands on very large keys
//! - `log`: what is said of dead nodes
//! - `restarts`: a fleet is restarted in turn under load
//! - `switched_off`: all nodes end at once, and start from their files
//! - `http`: probes and metrics
//! - `deploy`: the files for systemd and Kubernetes
//! - `import`: copying a Redis into a cluster
//! - `ranges`: processes with the same settings on one machine
//! - `redis`: the same program over a Redis (`server`)
//! - `redis_port`: what a node logs about its Redis clients, and its certificate
//! - `upgrade`: together with the released program
//! - `usage`: mistakes of the one who starts it, and the streams of the process

#![allow(clippy::disallowed_methods)] // it waits for real processes, in real time
#![cfg(unix)]
// All of this is test code, its helpers too.
#![allow(clippy::unwrap_used)]

mod actors;
mod ask;
mod commands;
mod demo;
#[cfg(all(feature = "http", feature = "resp"))]
mod deploy;
mod emit;
mod faults;
#[cfg(feature = "http")]
mod fleet;
#[cfg(feature = "http")]
mod http;
#[cfg(feature = "redis")]
mod import;
mod joining;
mod keys;
#[cfg(all(feature = "resp", target_os = "linux"))]
mod large_data;
mod log;
#[path = "../../../cluster/tests/ports/mod.rs"]
mod ports;
mod process;
mod ranges;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "resp")]
mod redis_port;
// Of what the other tests need of a Redis, these use a part.
mod restarts;
#[cfg(feature = "redis")]
#[allow(dead_code)]
#[path = "../redis/server.rs"]
mod server;
mod switched_off;
mod upgrade;
mod usage;
#[cfg(feature = "resp")]
#[allow(dead_code)] // the tests of the Redis protocol use more of it
#[path = "../resp/wire.rs"]
mod wire;

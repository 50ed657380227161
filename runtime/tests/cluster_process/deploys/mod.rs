//! Deployments of real processes, each on a host of its own in a network that the test makes.
//!
//! - `network`: the hosts; `discovery`: their DNS server and load balancer
//! - `orchestrator`: starts, probes and stops nodes; `strategies`: its deploys, with each kind of seed
//! - `files`: what the files in `examples/deploy` must contain; `recipes`: those files, run as printed
//!
//! `./test --long deploy` runs them all.

#[cfg(target_os = "linux")]
mod discovery;
mod files;
#[cfg(target_os = "linux")]
mod network;
#[cfg(target_os = "linux")]
mod orchestrator;
#[cfg(target_os = "linux")]
mod recipes;
#[cfg(target_os = "linux")]
mod strategies;

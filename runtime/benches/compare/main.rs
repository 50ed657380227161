//! Compares headcount with the alternatives: Colyseus' `LocalPresence` in Node, and Redis.
//!
//! `cargo bench -p headcount --bench compare` measures all of them in one run: the speed of common
//! operations, the memory for a million entries, and how long merging blocks readers. It needs
//! `node`, `npm` and `redis-server`; a missing one is reported and skipped. There are no timing
//! assertions.

#![allow(clippy::disallowed_methods)] // it measures real time

mod colyseus;
mod competitor;
mod dataset;
#[path = "../measure/mod.rs"]
mod measure;
mod memory;
mod merging;
#[path = "../../../cluster/tests/ports/mod.rs"]
mod ports;
mod redis;
mod speed;
#[path = "../../tests/wait/mod.rs"]
mod wait;

use dataset::Dataset;

fn main() {
    // Ignore the flags that the bench runner adds.
    if let Some(dataset) = std::env::args().find_map(|arg| Dataset::from_flag(&arg)) {
        println!("{}", memory::headcount_bytes(dataset));
        return;
    }
    speed::compare();
    memory::compare();
    merging::measure();
}

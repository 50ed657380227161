//! Compares headcount with the alternatives: Colyseus' `LocalPresence` in Node, and Redis.
//!
//! `cargo bench -p headcount --all-features -- compare` measures all of them in one run: the speed
//! of common operations, the memory for a million entries, and how long merging blocks readers. It
//! needs `node`, `npm` and `redis-server`; a missing one is reported and skipped. There are no
//! timing assertions.

mod colyseus;
mod dataset;
mod memory;
mod merging;
mod redis;
mod speed;

use self::dataset::Dataset;

pub(crate) fn run(args: &[String]) {
    // `memory` measures each dataset in a child process.
    if let Some(dataset) = args.iter().find_map(|arg| Dataset::from_flag(arg)) {
        println!("{}", memory::headcount_bytes(dataset));
        return;
    }
    speed::compare();
    memory::compare();
    merging::measure();
}

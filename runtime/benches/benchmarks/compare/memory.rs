//! Memory for a million entries: our resident bytes, in a separate process for each kind, and
//! Redis' `used_memory`.

use headcount::LocalPresence;

use super::dataset::Dataset;
use super::redis::Redis;
use crate::harness::competitor::Unavailable;
use crate::harness::measure::{self, MILLION, resident_bytes};

/// Prints the comparison.
pub(crate) fn compare() {
    println!("memory, bytes per entry, including overhead         headcount      Redis     ratio");
    let mut unavailable = None;
    for dataset in Dataset::ALL {
        let bytes = measure::run_in_subprocess("compare", dataset.flag())
            .parse::<u64>()
            .expect("a number of bytes");
        let ours = bytes as f64 / MILLION as f64;
        match redis_bytes(dataset) {
            Ok(bytes) => {
                let theirs = bytes as f64 / MILLION as f64;
                println!(
                    "  {:<48}  {ours:>9.1}  {theirs:>9.1}  {:>8.2}",
                    dataset.label(),
                    ours / theirs
                );
            }
            Err(reason) => {
                println!("  {:<48}  {ours:>9.1}  not measured", dataset.label());
                unavailable = Some(reason);
            }
        }
    }
    if let Some(reason) = unavailable {
        println!("  no Redis to compare memory with: {reason}");
    }
    println!();
}

/// Bytes by which this process grows.
pub(crate) fn headcount_bytes(dataset: Dataset) -> u64 {
    let presence = LocalPresence::new();
    let before = resident_bytes();
    dataset.write(&presence, 0..MILLION);
    resident_bytes() - before
}

fn redis_bytes(dataset: Dataset) -> Result<u64, Unavailable> {
    let failed = |error: std::io::Error| Unavailable::Failed("redis-server", error.to_string());
    Redis::start()?.memory_of(dataset).map_err(failed)
}

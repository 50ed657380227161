//! Measurement helpers: ready futures, medians, process memory and nodes on loopback.
//!
//! Each benchmark decides what it measures and how it reports it.

use std::process::Command;
use std::time::Duration;

use futures::FutureExt;
use headcount::config::ClusterKey;
use headcount::{Config, Node};

use crate::watchdog::Watched as _;

/// The flag that `cargo bench` passes to this executable.
pub(crate) const BENCH_FLAG: &str = "--bench";

/// The number of rounds from which the median is taken.
pub(crate) const ROUNDS: usize = 7;

/// The number of entries in the large datasets.
pub(crate) const MILLION: u64 = 1_000_000;

/// Runs a future that never waits.
pub(crate) fn expect_ready<T>(future: impl Future<Output = T>) -> T {
    future
        .now_or_never()
        .expect("a command that needs no peer completes immediately")
}

/// Millions a second.
pub(crate) fn millions_per_second(operations: u64, elapsed: Duration) -> f64 {
    operations as f64 / elapsed.as_secs_f64() / 1e6
}

/// The median of the values.
pub(crate) fn median(mut rates: Vec<f64>) -> f64 {
    rates.sort_by(f64::total_cmp);
    rates[rates.len() / 2]
}

/// The resident memory of this process, in bytes.
pub(crate) fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    statm
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse::<u64>().ok())
        .unwrap_or(0)
        * 4096
}

/// A command that runs a benchmark of this executable. Further arguments go to that benchmark.
pub(crate) fn subprocess(benchmark: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("this executable"));
    command
        .args([BENCH_FLAG, benchmark])
        .ending_with_this_process();
    command
}

/// Runs a benchmark with `flag` and returns its output, which isolates a measurement in its own
/// process.
pub(crate) fn run_in_subprocess(benchmark: &str, flag: &str) -> String {
    let output = subprocess(benchmark).arg(flag).output();
    let output = output.expect("this executable can be run again");
    assert!(
        output.status.success(),
        "{flag}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Starts a cluster of three nodes, and waits until all are ready. The seed is the last.
pub(crate) async fn start_three() -> [Node; 3] {
    let first = start("a", None).await;
    let nodes = [
        start("b", Some(&first)).await,
        start("c", Some(&first)).await,
        first,
    ];
    for node in &nodes {
        node.ready().await.expect("it is ready");
    }
    nodes
}

/// Starts a node on an ephemeral port, and returns as soon as it listens.
pub(crate) async fn start(name: &str, seed: Option<&Node>) -> Node {
    start_with(name, seed, None).await
}

/// The same, with an optional cluster key.
pub(crate) async fn start_with(name: &str, seed: Option<&Node>, key: Option<&ClusterKey>) -> Node {
    let mut config = Config::default();
    config.name = Some(name.to_owned());
    "127.0.0.1:0".clone_into(&mut config.listen);
    config.seeds = seed
        .map(|seed| seed.me().addr.to_string())
        .into_iter()
        .collect();
    config.limits.subscriber_queue = 1_000_000;
    config.keys = key.cloned().into_iter().collect();
    Node::builder(name)
        .config(config)
        .start()
        .await
        .expect("a node")
}

/// The value below which a share of the sorted values lies.
pub(crate) fn percentile(sorted: &[Duration], share: f64) -> Duration {
    let index = (sorted.len().saturating_sub(1) as f64 * share) as usize;
    sorted.get(index).copied().unwrap_or_default()
}

//! Read latency while a node merges a million entries from a peer.
//!
//! Two real nodes run on loopback. A thread repeatedly reads a hash field on one and records each
//! latency: while the node loads the entries as a snapshot, and while it receives them as
//! operations. An idle node gives the baseline. With more threads than cores, the longest wait is
//! often for a core, so the last column subtracts the run queue time that Linux reports. Anything
//! that the node does while the reader has no core is missed, so that column may be too low on a
//! busy machine.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use headcount::{ClusterPresence, Node, Presence};

use super::dataset::Dataset;
use crate::harness::measure::{MILLION, expect_ready, start};

/// How long an idle node is read.
const IDLE_TIME: Duration = Duration::from_secs(2);
/// After a wait of at least this length, the run queue time is sampled.
const LONG_WAIT: Duration = Duration::from_micros(50);
/// It is also sampled at this interval, so that a later sample covers only the wait in question.
const SCHEDSTAT_INTERVAL: Duration = Duration::from_micros(200);
/// The width of a histogram bucket, in nanoseconds.
const BUCKET_NS: usize = 100;
/// Waits of ten milliseconds or more share the last bucket.
const BUCKETS: usize = 100_000;
/// The number of runs over which the longest wait is reported.
const RUNS: usize = 3;
/// Entries that the peer writes before it waits for their confirmation.
const BURST_ENTRIES: u64 = 20_000;
/// How often the peer is polled for unconfirmed writes.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Prints the waits.
pub(crate) fn measure() {
    println!(
        "merging a million entries while a thread reads: read latency in microseconds over {RUNS} \
         runs"
    );
    println!(
        "{:50}million reads  99.9th percentile     longest  longest with a core for both",
        ""
    );
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        idle().await.print("an idle node");
        for dataset in Dataset::ALL {
            merge_runs(async || snapshot(dataset).await)
                .await
                .print(&format!("snapshot of {}", dataset.label()));
        }
        for dataset in Dataset::ALL {
            merge_runs(async || operations(dataset).await)
                .await
                .print(&format!("operations for {}", dataset.label()));
        }
    });
}

/// The combined latencies of several runs.
async fn merge_runs(run: impl AsyncFn() -> Latencies) -> Latencies {
    let mut all = run().await;
    for _ in 1..RUNS {
        all.merge(&run().await);
    }
    all
}

async fn idle() -> Latencies {
    let [a, b] = pair().await;
    let reader = Reader::start(&b);
    tokio::time::sleep(IDLE_TIME).await;
    let latencies = reader.stop();
    leave([a, b]).await;
    latencies
}

/// A joining node loads a peer's snapshot.
async fn snapshot(dataset: Dataset) -> Latencies {
    let a = start("a", None).await;
    a.ready().await.expect("a ready node");
    dataset.write(&a.presence(), 0..MILLION);
    let b = start("b", Some(&a)).await;
    let reader = Reader::start(&b);
    b.ready().await.expect("a ready node");
    let latencies = reader.stop();
    assert_eq!(
        (a.digest(), b.stats().presence.snapshots_loaded),
        (b.digest(), 1)
    );
    leave([a, b]).await;
    latencies
}

/// A node receives a peer's writes. They come in bursts, so that the writer uses no core during the
/// merge.
async fn operations(dataset: Dataset) -> Latencies {
    let [a, b] = pair().await;
    let reader = Reader::start(&b);
    for first in (0..MILLION).step_by(BURST_ENTRIES as usize) {
        dataset.write(&a.presence(), first..first + BURST_ENTRIES);
        a.presence().shared().request_acks();
        while a.stats().presence.unconfirmed_ops > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    let latencies = reader.stop();
    assert_eq!(
        (a.digest(), b.stats().presence.snapshots_loaded),
        (b.digest(), 0)
    );
    leave([a, b]).await;
    latencies
}

async fn pair() -> [Node; 2] {
    let a = start("a", None).await;
    let b = start("b", Some(&a)).await;
    b.ready().await.expect("a ready node");
    [a, b]
}

async fn leave(nodes: [Node; 2]) {
    for node in nodes {
        node.leave().await;
    }
}

/// A thread that reads until it is stopped.
struct Reader {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Latencies>,
}

impl Reader {
    fn start(node: &Node) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (presence, stopped, writer) = (node.presence(), Arc::clone(&stop), thread_of(node));
        Self {
            stop,
            thread: std::thread::spawn(move || read(&presence, writer.as_deref(), &stopped)),
        }
    }

    fn stop(self) -> Latencies {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("a reader")
    }
}

fn read(presence: &ClusterPresence, writer: Option<&str>, stopped: &AtomicBool) -> Latencies {
    let mut latencies = Latencies {
        counts: vec![0; BUCKETS],
        longest: Duration::ZERO,
        longest_adjusted: None,
    };
    let mut run_queue = RunQueueWait::new(["thread-self"].into_iter().chain(writer));
    let mut since = Instant::now();
    let mut sampled = since;
    while !stopped.load(Ordering::Relaxed) {
        expect_ready(presence.hget("probe", "field")).expect("a read");
        // Measure from the end of one read to the end of the next, so that no time is missed.
        let end = Instant::now();
        let wait = end - since;
        latencies.record(wait);
        since = end;
        if wait >= LONG_WAIT || end - sampled >= SCHEDSTAT_INTERVAL {
            latencies.record_adjusted(wait, run_queue.since_last());
            since = Instant::now();
            sampled = since;
        }
    }
    latencies
}

/// How long the reads took.
struct Latencies {
    /// A histogram with buckets of `BUCKET_NS`.
    counts: Vec<u64>,
    longest: Duration,
    /// The longest wait minus the run queue time of the reader and the node, if the system reports
    /// it.
    longest_adjusted: Option<Duration>,
}

impl Latencies {
    fn record(&mut self, wait: Duration) {
        let bucket = wait.as_nanos() as usize / BUCKET_NS;
        self.counts[bucket.min(BUCKETS - 1)] += 1;
        self.longest = self.longest.max(wait);
    }

    fn record_adjusted(&mut self, wait: Duration, run_queue: Option<Duration>) {
        let adjusted = run_queue.map(|queued| wait.saturating_sub(queued));
        self.longest_adjusted = self.longest_adjusted.max(adjusted);
    }

    fn merge(&mut self, other: &Self) {
        self.counts
            .iter_mut()
            .zip(&other.counts)
            .for_each(|(count, more)| *count += more);
        self.longest = self.longest.max(other.longest);
        self.longest_adjusted = self.longest_adjusted.max(other.longest_adjusted);
    }

    /// The shortest time that `share` of the reads did not exceed.
    fn percentile(&self, share: f64) -> Duration {
        let reads: u64 = self.counts.iter().sum();
        let mut left = (reads as f64 * share) as u64;
        let is_reached = |count: &u64| {
            let is_reached = *count > left;
            left = left.saturating_sub(*count);
            is_reached
        };
        let bucket = self.counts.iter().position(is_reached).unwrap_or(BUCKETS);
        Duration::from_nanos(((bucket + 1) * BUCKET_NS) as u64)
    }

    fn print(&self, label: &str) {
        let micros = |wait: Duration| wait.as_secs_f64() * 1e6;
        let reads = self.counts.iter().sum::<u64>() as f64 / 1e6;
        let adjusted = self
            .longest_adjusted
            .map(|wait| format!("{:.0}", micros(wait)));
        println!(
            "  {label:<54}  {reads:>5.1}  {:>17.1}  {:>10.0}  {:>28}",
            micros(self.percentile(0.999)),
            micros(self.longest),
            adjusted.as_deref().unwrap_or("unknown"),
        );
    }
}

/// The time for which threads were runnable but had no core, as Linux counts it.
struct RunQueueWait {
    schedstats: Option<Vec<File>>,
    before: Option<Duration>,
}

impl RunQueueWait {
    /// Takes thread names as they appear in `/proc`.
    fn new<'a>(threads: impl Iterator<Item = &'a str>) -> Self {
        let schedstats = threads
            .map(|thread| File::open(format!("/proc/{thread}/schedstat")).ok())
            .collect();
        let mut this = Self {
            schedstats,
            before: None,
        };
        this.before = this.total();
        this
    }

    fn since_last(&mut self) -> Option<Duration> {
        let total = self.total();
        let before = std::mem::replace(&mut self.before, total);
        total
            .zip(before)
            .map(|(total, before)| total.saturating_sub(before))
    }

    fn total(&self) -> Option<Duration> {
        self.schedstats
            .as_ref()?
            .iter()
            .map(read_run_queue_wait)
            .sum()
    }
}

/// The second field of a `schedstat` file.
fn read_run_queue_wait(schedstat: &File) -> Option<Duration> {
    let mut text = [0; 80];
    let length = schedstat.read_at(&mut text, 0).ok()?;
    let waited = std::str::from_utf8(&text[..length])
        .ok()?
        .split(' ')
        .nth(1)?
        .parse()
        .ok()?;
    Some(Duration::from_nanos(waited))
}

/// The node's thread, as `/proc` names it.
fn thread_of(node: &Node) -> Option<String> {
    let name = format!("headcount-{}", node.me().node);
    let mut tasks = std::fs::read_dir("/proc/self/task").ok()?.flatten();
    let has_name = |comm: String| comm.trim_end() == name;
    let task =
        tasks.find(|task| std::fs::read_to_string(task.path().join("comm")).is_ok_and(has_name))?;
    Some(format!("self/task/{}", task.file_name().to_string_lossy()))
}

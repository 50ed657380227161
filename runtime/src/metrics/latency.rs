//! The latency histograms of a node.

use headcount_presence::internal::HistogramTotals;
use serde::Serialize;

use crate::Node;

/// All durations since the node started.
#[derive(Debug, Serialize)]
pub(crate) struct Latency {
    resp_commands: HistogramTotals,
    atomic_waits: HistogramTotals,
    disk_syncs: HistogramTotals,
}

impl Latency {
    pub(crate) fn of(node: &Node) -> Self {
        Self {
            #[cfg(feature = "resp")]
            resp_commands: node.resp.latency(),
            #[cfg(not(feature = "resp"))]
            resp_commands: HistogramTotals::of([]),
            atomic_waits: HistogramTotals::of([&node.shared.atomic_waits]),
            disk_syncs: HistogramTotals::of(node.sync_times.as_ref().map(|it| &it.histogram)),
        }
    }

    /// Each histogram, after its metric's name and help text.
    pub(super) fn into_metrics(self) -> [(&'static str, &'static str, HistogramTotals); 3] {
        [
            (
                "headcount_resp_command_duration_seconds",
                "Time until the reply to a Redis client, including waits for other nodes and disks.",
                self.resp_commands,
            ),
            (
                "headcount_atomic_wait_duration_seconds",
                "Time that atomic commands waited for the leader and a majority.",
                self.atomic_waits,
            ),
            (
                "headcount_disk_sync_duration_seconds",
                "Duration of the fsync calls on the files in data_dir.",
                self.disk_syncs,
            ),
        ]
    }
}

/// The label `le` and the value of each bucket.
pub(super) fn buckets(totals: &HistogramTotals) -> impl Iterator<Item = (String, u64)> {
    let bounded = totals
        .buckets
        .iter()
        .map(|(bound, count)| (bound.to_string(), *count));
    bounded.chain([("+Inf".to_owned(), totals.count)])
}

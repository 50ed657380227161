//! The replication latency probe.
//!
//! It writes a key on one node and polls for the new value on the next node, using each such pair
//! of nodes in turn. It busy-polls for the first few milliseconds, because sleeping would measure
//! the timer's resolution, and sleeps between polls after that.

use std::time::{Duration, Instant};

use headcount::Presence as _;

use super::DemoError;
use super::cluster::DemoCluster;

const KEY: &str = "probe";

/// How long to busy-poll.
const BUSY_POLL_TIME: Duration = Duration::from_millis(5);

/// The timeout after which no measurement is recorded.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What was measured.
#[derive(Debug, Default)]
pub(super) struct Probe {
    written: u64,
    last: Vec<(usize, Duration)>,
    all: Vec<Duration>,
}

impl Probe {
    /// Measures one pair of running nodes.
    pub(super) async fn measure(&mut self, cluster: &DemoCluster) -> Result<(), DemoError> {
        let running: Vec<usize> = (0..cluster.len())
            .filter(|index| cluster.presence(*index).is_some())
            .collect();
        if running.len() < 2 {
            return Ok(());
        }
        self.written += 1;
        let turn = self.written as usize % running.len();
        let (from, to) = (running[turn], running[(turn + 1) % running.len()]);
        let (Some(writer), Some(reader)) = (cluster.presence(from), cluster.presence(to)) else {
            return Ok(());
        };
        let value = self.written.to_string();
        let started = Instant::now();
        writer.set(KEY, &value).await?;
        while reader.get(KEY).await?.as_deref() != Some(value.as_bytes()) {
            let waited = started.elapsed();
            if waited > TIMEOUT {
                return Ok(());
            }
            if waited > BUSY_POLL_TIME {
                tokio::time::sleep(Duration::from_millis(1)).await;
            } else {
                // Yield, because the nodes need the CPU and the state lock more than the probe
                // does.
                std::thread::yield_now();
                tokio::task::yield_now().await;
            }
        }
        let delay = started.elapsed();
        self.last.retain(|(index, _)| *index != to);
        self.last.push((to, delay));
        self.all.push(delay);
        Ok(())
    }

    /// The latest replication latency to a node.
    pub(super) fn last_to(&self, index: usize) -> Option<Duration> {
        self.last
            .iter()
            .find(|(to, _)| *to == index)
            .map(|(_, delay)| *delay)
    }

    /// The median latency, the maximum latency and the number of samples.
    pub(super) fn summary(&self) -> Option<(Duration, Duration, usize)> {
        let mut all = self.all.clone();
        all.sort();
        Some((*all.get(all.len() / 2)?, *all.last()?, all.len()))
    }
}

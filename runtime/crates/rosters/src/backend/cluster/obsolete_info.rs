//! The removal of the info of rosters to which no session can return.
//!
//! It is not listed, and a login removes it at once, so this task only frees memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor::sleep;
use headcount_presence::Result;
use headcount_presence::api::track::FieldWatch;
use headcount_presence::internal::Blob;
use headcount_presence::types::reserved_keys::ROSTER_INFO_KEY;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::ClusterBackend;

/// Info is removed when two scans have found it obsolete, because a login may be in transit.
const SCAN_INTERVAL: Duration = Duration::from_secs(20);

/// A node that has timed out restores its sessions when it returns, so after a loss, info is kept for so long.
const RETENTION_AFTER_LOSS: Duration = Duration::from_hours(1);

impl ClusterBackend {
    /// Makes sure that this node runs the task.
    pub(super) fn collect_obsolete_info(self: &Arc<Self>) {
        (self.info_task).get_or_init(|| self.tasks.spawn(Arc::clone(self).remove_obsolete_info()));
    }

    /// Returns when the node has stopped.
    async fn remove_obsolete_info(self: Arc<Self>) {
        let mut obsolete_since = BTreeMap::new();
        loop {
            sleep(SCAN_INTERVAL).await;
            let Ok(found) = self.scan_info(&obsolete_since).await else {
                return;
            };
            obsolete_since = found;
        }
    }

    /// Returns the obsolete info that remains, each with the time of the scan that first found it.
    async fn scan_info(
        &self,
        earlier: &BTreeMap<Blob, Instant>,
    ) -> Result<BTreeMap<Blob, Instant>> {
        let mut remaining = BTreeMap::new();
        if !self.presence.has_roster_info() {
            return Ok(remaining);
        }
        let follows_loss =
            (self.presence.since_last_loss()).is_some_and(|it| it < RETENTION_AFTER_LOSS);
        let is_due = |since: &Instant| !follows_loss || since.elapsed() >= RETENTION_AFTER_LOSS;
        let mut scan = FieldWatch::open(vec![self.hash(Bytes::from_static(ROSTER_INFO_KEY))])?;
        while scan.is_scanning() {
            for roster in scan.next_fields().await? {
                let since = earlier.get(&roster);
                if since.is_some_and(is_due) {
                    self.presence.remove_obsolete_info(&roster);
                } else if self.presence.has_obsolete_info(&roster) {
                    remaining.insert(roster, since.copied().unwrap_or_else(Instant::now));
                }
            }
            yield_now().await;
        }
        Ok(remaining)
    }
}

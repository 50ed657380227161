//! The removal of the info of rosters to which no session can return.
//!
//! It is not listed, and a login removes it at once, so this task only frees memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor::sleep;
use headcount_presence::Result;
use headcount_presence::api::track::FieldWatch;
use headcount_presence::internal::Blob;
use headcount_presence::types::reserved_keys::ROSTER_INFO_KEY;
use tokio::task::yield_now;

use super::ClusterBackend;

/// Info is removed when two scans have found it obsolete, because a login may be in transit.
const SCAN_INTERVAL: Duration = Duration::from_secs(20);

impl ClusterBackend {
    /// Returns when the node has stopped.
    pub(super) async fn remove_obsolete_info(self: Arc<Self>) {
        let mut obsolete = BTreeSet::new();
        loop {
            sleep(SCAN_INTERVAL).await;
            let Ok(found) = self.scan_info(&obsolete).await else {
                return;
            };
            obsolete = found;
        }
    }

    /// Returns the obsolete info that remains.
    async fn scan_info(&self, earlier: &BTreeSet<Blob>) -> Result<BTreeSet<Blob>> {
        let mut remaining = BTreeSet::new();
        if !self.presence.has_roster_info() {
            return Ok(remaining);
        }
        let mut scan = FieldWatch::open(vec![self.hash(Bytes::from_static(ROSTER_INFO_KEY))])?;
        while scan.is_scanning() {
            for roster in scan.next_fields().await? {
                if earlier.contains(&roster) {
                    self.presence.remove_obsolete_info(&roster);
                } else if self.presence.has_obsolete_info(&roster) {
                    remaining.insert(roster);
                }
            }
            yield_now().await;
        }
        Ok(remaining)
    }
}

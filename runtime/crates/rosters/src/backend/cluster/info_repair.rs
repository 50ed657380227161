//! The repair of info that another node has removed, although this node has a session in its roster.
//!
//! That node took the roster for empty, because the login was in transit or this node was Gone. So each node
//! with sessions keeps a copy of all info, which shares its bytes with the replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headcount_presence::Result;
use headcount_presence::api::track::FieldWatch;
use headcount_presence::internal::Blob;
use headcount_presence::types::reserved_keys::ROSTER_INFO_KEY;
use parking_lot::Mutex;
use tokio::task::yield_now;

use super::ClusterBackend;

/// How many rosters the task checks before it yields.
const ROSTERS_PER_SLICE: usize = 256;

/// The last info that this node has seen, by roster.
pub(super) type InfoCopies = Mutex<BTreeMap<Blob, Blob>>;

impl ClusterBackend {
    /// Runs before a login is written, so that the login neither inherits nor restores an earlier roster's info.
    pub(super) fn discard_obsolete_info(&self, roster: &[u8]) {
        let mut copies = self.info_copies.lock();
        self.presence.remove_obsolete_info(roster);
        if copies.contains_key(roster) {
            self.reconcile_info(&mut copies, roster.into());
        }
    }

    /// Returns when the node has stopped.
    pub(super) async fn repair_info(self: Arc<Self>) {
        drop(self.follow_info().await);
    }

    async fn follow_info(&self) -> Result<()> {
        let mut watch = FieldWatch::open(vec![self.hash(Bytes::from_static(ROSTER_INFO_KEY))])?;
        loop {
            let mut rosters = watch.next_fields().await?;
            // A scan follows lost notices, and does not name the fields that have been removed.
            if watch.take_lost_notices() {
                rosters.extend(self.info_copies.lock().keys().cloned());
            }
            for (index, roster) in rosters.into_iter().enumerate() {
                self.reconcile_info(&mut self.info_copies.lock(), roster);
                if (index + 1).is_multiple_of(ROSTERS_PER_SLICE) {
                    yield_now().await;
                }
            }
            yield_now().await;
        }
    }

    fn reconcile_info(&self, copies: &mut BTreeMap<Blob, Blob>, roster: Blob) {
        let copy = copies.remove(&roster);
        if let Some(info) = self.presence.repair_roster_info(&roster, copy) {
            copies.insert(roster, info);
        }
    }
}

//! Garbage collection of the keys that a crashed host left behind.
//!
//! An actor's snapshot is written before its claim and deleted after it, so a crash in between
//! leaves a snapshot without a claim. The same goes for its entries in the lists of pools and seats.
//! An entry is deleted only if two sweeps in a row find it without an actor, and only while this
//! node has a lease and the data of its peers. A sweep reads all key names, so it runs only after an event that
//! can leave garbage.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::types::reserved_keys::{
    BACKFILL_PREFIX, CLAIM_PREFIX, OPEN_PREFIX, POOL_PREFIX, SAVED_PREFIX, SEATS_PREFIX,
};
use headcount_presence::{Change, Error, Ttl};
use tokio::time::Instant;

use super::ActorHost;
use crate::actors::instance::failed::FailureRecord;
use crate::actors::placement::placement_record::PlacementClaim;

/// How long a sweep follows its cause or the previous sweep, in addition to `home_wait`, which
/// bounds the creation of an actor.
const SWEEP_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Sweep {
    due_at: Option<Instant>,
    /// What the previous sweep found.
    suspects: BTreeSet<Orphan>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Orphan {
    Snapshot { key: Bytes },
    Listing { key: Bytes, id: Bytes },
    Seat { key: Bytes, id: Bytes },
}

impl ActorHost {
    pub(super) fn schedule_sweep(&self) {
        let delay = self.kind.services.dispatcher.limits().home_wait + SWEEP_DELAY;
        let mut sweep = self.sweep.borrow_mut();
        sweep.due_at.get_or_insert(Instant::now() + delay);
    }

    pub(super) fn sweep_if_due(&self) {
        let is_due = |at: &mut Instant| *at <= Instant::now();
        if self.sweep.borrow_mut().due_at.take_if(is_due).is_none() {
            return;
        }
        let earlier = std::mem::take(&mut self.sweep.borrow_mut().suspects);
        let has_all_data = self.kind.services.store.has_merged_all_peers()
            // The scan sees only one claim of a conflict.
            && self.partitions.borrow().conflicts.is_empty()
            && !self.kind.services.is_missing_files()
            && self.kind.services.term().is_some();
        let Some(Ok(mut orphans)) = has_all_data.then(|| self.find_orphans()) else {
            return self.schedule_sweep();
        };
        let store = &self.kind.services.store;
        for orphan in orphans.extract_if(.., |orphan| earlier.contains(orphan)) {
            // These fail only if the node has stopped.
            match orphan {
                Orphan::Snapshot { key } => drop(store.del(key)),
                Orphan::Listing { key, id } => drop(store.hdel(key, id)),
                Orphan::Seat { key, id } => drop(store.srem(key, id)),
            }
        }
        if !orphans.is_empty() {
            self.sweep.borrow_mut().suspects = orphans;
            self.schedule_sweep();
        }
    }

    fn find_orphans(&self) -> Result<BTreeSet<Orphan>, Error> {
        let kind = &self.kind;
        let mut owners = BTreeSet::from_iter(FailureRecord::prune(kind)?);
        let claims = self.scan(CLAIM_PREFIX)?;
        owners.extend(
            claims.filter_map(|(_, entry)| Some(PlacementClaim::parse(&entry.new?)?.creation_id)),
        );
        let mut orphans = BTreeSet::new();
        for (creation_id, Change { key, .. }) in self.scan(SAVED_PREFIX)? {
            // Release 0.1.2 stored a failed actor's snapshot with a TTL and no record.
            if !owners.contains(&*creation_id) && !self.has_ttl(&key)? {
                orphans.insert(Orphan::Snapshot { key });
            }
        }
        let listings = self.scan(POOL_PREFIX)?.chain(self.scan(OPEN_PREFIX)?);
        for (_, Change { key, field, .. }) in listings.chain(self.scan(BACKFILL_PREFIX)?) {
            if let Some(id) = field
                && kind.claim(&String::from_utf8_lossy(&id))?.is_none()
            {
                orphans.insert(Orphan::Listing { key, id });
            }
        }
        for (player, Change { key, field, .. }) in self.scan(SEATS_PREFIX)? {
            if let Some(id) = field
                && !kind.has_seat(&String::from_utf8_lossy(&id), &player)
            {
                orphans.insert(Orphan::Seat { key, id });
            }
        }
        Ok(orphans)
    }

    fn has_ttl(&self, key: &[u8]) -> Result<bool, Error> {
        Ok(self.kind.services.store.ttl(key)? != Ttl::Never)
    }

    /// Returns the entries of this kind's keys of a family, each with the last part of its key.
    fn scan(&self, family: &str) -> Result<impl Iterator<Item = (String, Change)>, Error> {
        let prefix = self.kind.key(family, "");
        let entries = self.kind.services.entries_with_prefix(&prefix)?;
        Ok(entries.into_iter().map(move |entry| {
            let name = String::from_utf8_lossy(&entry.key[prefix.len()..]).into_owned();
            (name, entry)
        }))
    }
}

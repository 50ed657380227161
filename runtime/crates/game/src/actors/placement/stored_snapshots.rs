//! Stored snapshots: a hash for each actor, with a field for each epoch.
//!
//! The field names are part of the format of stored data.

use bytes::Bytes;
use headcount_locks::store::Writer;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::SAVED_PREFIX;

use super::kind::ActorKind;
use super::placement_record::{PlacementClaim, parse_epoch};
use crate::actors::backups::pointer::{FULL_FIELD_PREFIX, Pointer, full_field};

/// The tombstone snapshot of an actor that has ended. It prevents the next host from restoring the
/// actor.
pub(in crate::actors) const ENDED_TOMBSTONE: &[u8] = b"ended";

/// Followed by an epoch, the field to which a host moves a snapshot that the other side of a partition
/// wrote in the same epoch, instead of overwriting it.
const CONFLICT_FIELD_PREFIX: &str = "conflict:";

/// Followed by an epoch, the snapshot that has won a vote. It counts for a claim with exactly that
/// epoch, until its host has stored one. The epoch's own field cannot be written before the claim,
/// because another host may get that epoch.
const WINNER_FIELD_PREFIX: &str = "winner:";

/// What a field of an actor's snapshots held before a write.
enum Previous {
    Absent,
    Snapshot,
    Pointer { epoch: u64 },
}

impl ActorKind {
    /// The latest snapshot whose epoch is not above the claim's.
    pub(in crate::actors) fn latest_snapshot(&self, claim: &PlacementClaim) -> Option<Bytes> {
        let stored = self
            .snapshots(claim)
            .filter(|(epoch, _)| *epoch <= claim.epoch);
        stored
            .max_by_key(|(epoch, _)| *epoch)
            .map(|(_, snapshot)| snapshot)
    }

    /// The [latest](Self::latest_snapshot) snapshot, or else the one that has replaced it. A new
    /// host's snapshot can reach a replica before its claim does.
    pub(in crate::actors) fn nearest_snapshot(&self, claim: &PlacementClaim) -> Option<Bytes> {
        self.snapshots(claim)
            .filter(|(epoch, snapshot)| *epoch <= claim.epoch || snapshot != ENDED_TOMBSTONE)
            .min_by_key(|(epoch, _)| (*epoch > claim.epoch, epoch.abs_diff(claim.epoch)))
            .map(|(_, snapshot)| snapshot)
    }

    /// The snapshots of an epoch that several sides of a partition have used, in the order in which
    /// they reached this node.
    pub(super) fn concurrent_snapshots(&self, claim: &PlacementClaim, epoch: u64) -> Vec<Bytes> {
        let (key, field) = (
            self.key(SAVED_PREFIX, &claim.creation_id),
            epoch.to_string(),
        );
        self.services
            .store
            .read(|view| view.conflicting_values(key.as_bytes(), Some(field.as_bytes())))
    }

    /// The one of those that a running instance has moved aside, in order to store its own.
    pub(super) fn moved_snapshot(&self, claim: &PlacementClaim, epoch: u64) -> Option<Bytes> {
        self.field(claim, &format!("{CONFLICT_FIELD_PREFIX}{epoch}"))
    }

    /// Stores the snapshot that has won a vote, for a claim that has yet to be made.
    pub(in crate::actors) fn store_winner(
        &self,
        claim: &PlacementClaim,
        snapshot: &[u8],
    ) -> Result<(), Error> {
        self.write_field(claim, &winner_field(claim), snapshot, true)
            .map(drop)
    }

    /// The highest epoch of an actor's claim and snapshots. The other side of a partition may have left
    /// one above the claim's.
    pub(in crate::actors) fn highest_epoch(&self, claim: &PlacementClaim) -> u64 {
        self.snapshots(claim)
            .map(|(epoch, _)| epoch)
            .fold(claim.epoch, u64::max)
    }

    /// Writes the snapshot or pointer of the claim's epoch again, so that it survives a concurrent
    /// removal.
    pub(in crate::actors) fn rewrite_snapshot(&self, claim: &PlacementClaim) -> Result<(), Error> {
        let (key, field) = (
            self.key(SAVED_PREFIX, &claim.creation_id),
            claim.epoch.to_string(),
        );
        self.services.store.write(|writer| {
            let stored = writer.view().hash(key.as_bytes())?.get(field.as_bytes());
            if let Some(value) = stored.map(|it| it.to_vec()) {
                let pair = [field.as_bytes(), &value];
                writer.beyond_memory_limit(|it| it.hset(key.as_bytes(), pair))?;
            }
            Ok(())
        })
    }

    pub(in crate::actors) fn has_ended(&self, claim: &PlacementClaim) -> bool {
        self.latest_snapshot(claim)
            .is_some_and(|snapshot| snapshot == ENDED_TOMBSTONE)
    }

    /// The snapshot or pointer of the claim's own epoch.
    pub(in crate::actors) fn own_snapshot(&self, claim: &PlacementClaim) -> Option<Bytes> {
        self.field(claim, &claim.epoch.to_string())
    }

    /// The field that has the last replicated snapshot of an epoch with a pointer.
    pub(in crate::actors) fn full_snapshot(
        &self,
        claim: &PlacementClaim,
        epoch: u64,
    ) -> Option<Bytes> {
        self.field(claim, &full_field(epoch))
    }

    pub(in crate::actors) fn store_full(
        &self,
        claim: &PlacementClaim,
        value: &[u8],
        ignores_memory_limit: bool,
    ) -> Result<(), Error> {
        (self.write_field(claim, &full_field(claim.epoch), value, ignores_memory_limit)).map(drop)
    }

    /// Stores an actor's current state on all nodes.
    pub(in crate::actors) fn write_snapshot(
        &self,
        claim: &PlacementClaim,
        snapshot: &[u8],
    ) -> Result<(), Error> {
        self.store_snapshot(claim, snapshot, false)?;
        self.mark_current(claim)
    }

    /// Writes the snapshot before a move. That also works at the memory limit, whose remedy is a
    /// rolling restart.
    pub(in crate::actors) fn write_final_snapshot(
        &self,
        claim: &PlacementClaim,
        snapshot: &[u8],
    ) -> Result<(), Error> {
        self.store_snapshot(claim, snapshot, true)?;
        self.mark_current(claim)
    }

    /// Stores a snapshot under the claim's epoch, so that a late write by an earlier host cannot
    /// overwrite it.
    pub(in crate::actors) fn store_snapshot(
        &self,
        claim: &PlacementClaim,
        snapshot: &[u8],
        ignores_memory_limit: bool,
    ) -> Result<(), Error> {
        let store = &self.services.store;
        let key = self.key(SAVED_PREFIX, &claim.creation_id);
        let own = claim.epoch.to_string();
        match self.write_field(claim, &own, snapshot, ignores_memory_limit)? {
            Previous::Absent => {
                let needed = Pointer::parse(snapshot).map(|it| full_field(it.epoch));
                // A later epoch belongs to the other side of a partition, which may yet win.
                let is_outdated = |field: &str| {
                    let epoch = field
                        .trim_start_matches(CONFLICT_FIELD_PREFIX)
                        .trim_start_matches(WINNER_FIELD_PREFIX)
                        .trim_start_matches(FULL_FIELD_PREFIX);
                    parse_epoch(epoch).is_some_and(|it| it <= claim.epoch)
                        && needed.as_deref() != Some(field)
                };
                for (field, _) in store.hgetall(&key)? {
                    if field != own && str::from_utf8(&field).is_ok_and(is_outdated) {
                        store.hdel(&key, field)?;
                    }
                }
            }
            Previous::Pointer { epoch } if Pointer::parse(snapshot).is_none() => {
                store.hdel(&key, full_field(epoch))?;
            }
            Previous::Pointer { .. } | Previous::Snapshot => {}
        }
        Ok(())
    }

    /// A value that does not grow is written even at the memory limit.
    fn write_field(
        &self,
        claim: &PlacementClaim,
        field: &str,
        value: &[u8],
        ignores_memory_limit: bool,
    ) -> Result<Previous, Error> {
        let key = self.key(SAVED_PREFIX, &claim.creation_id);
        self.services.store.write(|writer| {
            if let Some(other) = writer
                .view()
                .conflicting_values(key.as_bytes(), Some(field.as_bytes()))
                .pop()
            {
                let name = [CONFLICT_FIELD_PREFIX, field].concat();
                let pair = [name.as_bytes(), &other];
                writer.beyond_memory_limit(|it| it.hset(key.as_bytes(), pair))?;
            }
            let pair = [field.as_bytes(), value];
            let write = |it: &mut Writer<'_>| it.hset(key.as_bytes(), pair);
            let stored = writer.view().hash(key.as_bytes())?.get(field.as_bytes());
            let previous = match stored.as_deref().map(Pointer::parse) {
                None => Previous::Absent,
                Some(None) => Previous::Snapshot,
                Some(Some(Pointer { epoch, .. })) => Previous::Pointer { epoch },
            };
            if ignores_memory_limit || stored.is_some_and(|stored| value.len() <= stored.len()) {
                writer.beyond_memory_limit(write)?;
            } else {
                write(writer)?;
            }
            Ok(previous)
        })
    }

    pub(in crate::actors) fn snapshots(
        &self,
        claim: &PlacementClaim,
    ) -> impl Iterator<Item = (u64, Bytes)> + use<> {
        let fields = self
            .services
            .store
            .hgetall(self.key(SAVED_PREFIX, &claim.creation_id))
            .unwrap_or_default();
        let winner = self
            .field(claim, &winner_field(claim))
            .filter(|_| self.own_snapshot(claim).is_none())
            .map(|snapshot| (claim.epoch, snapshot));
        let stored = fields.into_iter().filter_map(|(epoch, snapshot)| {
            Some((parse_epoch(str::from_utf8(&epoch).ok()?)?, snapshot))
        });
        stored.chain(winner)
    }

    pub(super) fn field(&self, claim: &PlacementClaim, field: &str) -> Option<Bytes> {
        let key = self.key(SAVED_PREFIX, &claim.creation_id);
        self.services.store.hget(key, field).ok()?
    }
}

fn winner_field(claim: &PlacementClaim) -> String {
    format!("{WINNER_FIELD_PREFIX}{}", claim.epoch)
}

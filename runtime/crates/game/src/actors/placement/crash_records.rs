//! Crash records: notes beside an actor's snapshots about failed saves, crashes and evacuations. They
//! decide whether the actor may be restored.
//!
//! The field names are part of the format of stored data.

use headcount_presence::Error;
use headcount_presence::types::reserved_keys::SAVED_PREFIX;

use super::kind::ActorKind;
use super::placement_record::PlacementClaim;

/// A field beside an actor's snapshots that exists while saving fails, and holds the reason.
const OUTDATED_FIELD: &str = "outdated";

/// A field beside a durable room's snapshots that holds how many processes it has ended, a space,
/// and the last exception.
const CRASHES_FIELD: &str = "crashes";

/// A field beside a durable room's snapshots that names the stalled host from which it was moved.
const EVACUATED_FIELD: &str = "evacuated";

/// How many processes a durable room may end before it fails.
const MAX_CRASHES: u32 = 2;

pub(crate) const MAX_REASON_BYTES: usize = 500;

impl ActorKind {
    /// Records that an actor's latest state has been saved.
    pub(in crate::actors) fn mark_current(&self, claim: &PlacementClaim) -> Result<(), Error> {
        self.remove_note(claim, OUTDATED_FIELD)
    }

    /// Records that an actor's state has changed since its snapshot, and why it cannot be saved.
    pub(in crate::actors) fn mark_outdated(
        &self,
        claim: &PlacementClaim,
        reason: &str,
    ) -> Result<(), Error> {
        self.write_note(claim, OUTDATED_FIELD, reason)
    }

    /// Records that an exception of a durable room has ended a process.
    pub(in crate::actors) fn record_crash(
        &self,
        claim: &PlacementClaim,
        error: &str,
    ) -> Result<(), Error> {
        let count = self.crashes(claim).map_or(0, |(count, _)| count) + 1;
        self.write_note(claim, CRASHES_FIELD, &format!("{count} {error}"))
    }

    pub(in crate::actors) fn forget_crashes(&self, claim: &PlacementClaim) -> Result<(), Error> {
        self.remove_note(claim, CRASHES_FIELD)
    }

    pub(in crate::actors) fn record_evacuation(&self, claim: &PlacementClaim) -> Result<(), Error> {
        self.write_note(claim, EVACUATED_FIELD, claim.node.as_str())
    }

    pub(in crate::actors) fn was_evacuated(&self, claim: &PlacementClaim) -> bool {
        self.note(claim, EVACUATED_FIELD).is_some()
    }

    /// Why an actor must fail instead of being restored, if it must.
    pub(in crate::actors) fn restore_obstacle(&self, claim: &PlacementClaim) -> Option<String> {
        if let Some(reason) = self.note(claim, OUTDATED_FIELD) {
            return Some(format!(
                "its latest state could not be saved, and its snapshot is older: {reason}"
            ));
        }
        let (count, error) = self.crashes(claim)?;
        if count >= MAX_CRASHES {
            return Some(format!(
                "its uncaught exceptions have ended {count} processes: {error}"
            ));
        }
        self.is_last_replica().then(|| {
            format!(
                "its uncaught exception has ended a process, and all rooms would be lost if it \
                 ended this last one, which has no data_dir: {error}"
            )
        })
    }

    /// Whether no other host and no disk has the cluster's data.
    fn is_last_replica(&self) -> bool {
        let store = &self.services.store;
        !self.has_other_host() && !store.has_persistence()
    }

    fn crashes(&self, claim: &PlacementClaim) -> Option<(u32, String)> {
        let note = self.note(claim, CRASHES_FIELD)?;
        let (count, error) = note.split_once(' ')?;
        Some((count.parse().ok()?, error.to_owned()))
    }

    /// Reads a *note*: a field beside an actor's snapshots that is not an epoch.
    fn note(&self, claim: &PlacementClaim, field: &str) -> Option<String> {
        Some(String::from_utf8_lossy(&self.field(claim, field)?).into_owned())
    }

    fn write_note(&self, claim: &PlacementClaim, field: &str, text: &str) -> Result<(), Error> {
        let key = self.key(SAVED_PREFIX, &claim.creation_id);
        self.services.store.write(|writer| {
            let limit = writer.view().limits().max_value_bytes.min(MAX_REASON_BYTES);
            let pair = [field, &text[..text.floor_char_boundary(limit)]].map(str::as_bytes);
            // Full memory may be the reason for the note.
            writer.beyond_memory_limit(|it| it.hset(key.as_bytes(), pair))?;
            Ok(())
        })
    }

    fn remove_note(&self, claim: &PlacementClaim, field: &str) -> Result<(), Error> {
        let key = self.key(SAVED_PREFIX, &claim.creation_id);
        self.services.store.hdel(key, field).map(drop)
    }
}

//! Failed actors: those that were stopped after repeated panics, and whose snapshot is kept.
//!
//! A failed actor has a record instead of a claim. The record counts only while the snapshot exists,
//! which expires after a week. An actor that has both a record and a claim was passed on by a host
//! on which it kept panicking. Nothing here depends on the actor's type, so the console of any node
//! can restart an actor.

use std::sync::Arc;

use headcount_cluster::NodeId;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{FAILED_KEY, SAVED_PREFIX};
use serde::{Deserialize, Serialize};

use crate::actors::ActorError;
use crate::actors::backups::fetch::Fetched;
use crate::actors::placement::kind::ActorKind;
use crate::actors::placement::placement_record::{PlacementClaim, RELEASED_TERM};
use crate::actors::snapshots::snapshot::keep_alarm;
use crate::services::NodeServices;

/// How long the snapshot of a failed actor is kept, in seconds.
const SNAPSHOT_TTL_SECONDS: i64 = 7 * 24 * 60 * 60;

/// An actor that was stopped because it kept panicking, or because it could only have resumed from
/// an outdated snapshot; see [`Actors::failed`](crate::actors::Actors::failed).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FailedActor {
    /// The actor's kind.
    pub kind: String,
    /// The actor's id.
    pub id: String,
    /// The host on which it failed.
    pub node: NodeId,
    /// The last panic, or why its latest state is lost.
    pub reason: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FailureRecord {
    node: NodeId,
    epoch: u64,
    pub(in crate::actors) creation_id: Box<str>,
    pub(crate) reason: String,
    /// Whether the host is stopping the actor rather than passing it on.
    is_final: bool,
}

impl FailureRecord {
    /// Returns the record of an actor if it has failed and its snapshot is still kept.
    pub(crate) fn read(kind: &ActorKind, id: &str) -> Option<Self> {
        let record = Self::stored(kind, id).filter(|record| record.is_final)?;
        let is_running = kind
            .claim(id)
            .ok()?
            .is_some_and(|claim| claim.creation_id == record.creation_id);
        (!is_running && record.has_snapshot(kind)).then_some(record)
    }

    fn stored(kind: &ActorKind, id: &str) -> Option<Self> {
        let json = kind.services.store.hget(FAILED_KEY, field(kind, id));
        serde_json::from_slice(&json.ok()??).ok()
    }

    /// Whether an actor must be stopped instead of passed on: it has kept panicking on another host
    /// too, or this host has already begun to stop it.
    pub(in crate::actors) fn is_final(kind: &ActorKind, id: &str, claim: &PlacementClaim) -> bool {
        Self::stored(kind, id).is_some_and(|record| {
            record.creation_id == claim.creation_id
                && (record.node != claim.node || record.is_final)
        })
    }

    /// Records that an actor keeps panicking on the host of its claim.
    pub(crate) fn write(
        kind: &ActorKind,
        id: &str,
        claim: &PlacementClaim,
        reason: &str,
        is_final: bool,
    ) -> Result<(), Error> {
        let record = Self {
            node: claim.node.clone(),
            epoch: claim.epoch,
            creation_id: claim.creation_id.clone(),
            reason: reason.to_owned(),
            is_final,
        };
        if !record.has_snapshot(kind) {
            kind.store_snapshot(claim, &[], true)?;
        }
        let json = serde_json::to_vec(&record).expect("strings always serialize to JSON");
        kind.services
            .store
            .hset_beyond_memory_limit(FAILED_KEY, &field(kind, id), &json)
    }

    /// Replaces an actor's claim with a record. Returns false if the claim has changed.
    pub(in crate::actors) async fn replace_claim(
        kind: &ActorKind,
        id: &str,
        claim: &PlacementClaim,
        reason: &str,
    ) -> Result<bool, Error> {
        let store = &kind.services.store;
        let key = kind.key(SAVED_PREFIX, &claim.creation_id);
        Self::write(kind, id, claim, reason, true)?;
        store.expire(&key, SNAPSHOT_TTL_SECONDS)?;
        // A host that sees the id as free must also see the record, or it would create a blank
        // actor.
        store.wait_for_full_replication().await;
        let is_replaced = kind.swap_claim(id, Some(claim), None).await?;
        if !is_replaced {
            store.persist(&key)?;
        }
        Ok(is_replaced)
    }

    pub(crate) fn remove(kind: &ActorKind, id: &str) -> Result<(), Error> {
        kind.services
            .store
            .hdel(FAILED_KEY, field(kind, id))
            .map(drop)
    }

    /// Keeps the snapshots of actors that have failed only on the other side of a partition.
    pub(in crate::actors) fn keep_snapshots_in_use(kind: &ActorKind) {
        for (_, id, record) in records(&kind.services).filter(|(name, ..)| *name == kind.name) {
            if matches!(kind.claim(&id), Ok(Some(claim)) if claim.creation_id == record.creation_id)
            {
                // This fails only if the node has stopped.
                drop(kind.services.store.persist(record.snapshot_key(kind)));
            }
        }
    }

    /// Returns the creation ids of a kind's failed actors, and removes the records that have no
    /// snapshot.
    pub(in crate::actors) fn prune(kind: &ActorKind) -> Result<Vec<Box<str>>, Error> {
        let mut kept = Vec::new();
        for (_, id, record) in records(&kind.services).filter(|(name, ..)| *name == kind.name) {
            if !record.has_snapshot(kind) {
                Self::remove(kind, &id)?;
            } else if record.is_final {
                kept.push(record.creation_id);
            }
        }
        Ok(kept)
    }

    fn has_snapshot(&self, kind: &ActorKind) -> bool {
        kind.services.store.exists(self.snapshot_key(kind)) == Ok(1)
    }

    fn snapshot_key(&self, kind: &ActorKind) -> String {
        kind.key(SAVED_PREFIX, &self.creation_id)
    }
}

/// Returns the failed actors of all kinds, sorted by kind and id.
pub fn list(services: &Arc<NodeServices>) -> Vec<FailedActor> {
    let describe = |(name, id, _): (String, String, FailureRecord)| {
        let kind = ActorKind::with_escaped_name(services, name);
        let FailureRecord { node, reason, .. } = FailureRecord::read(&kind, &id)?;
        Some(FailedActor {
            kind: kind.display_name(),
            id,
            node,
            reason,
        })
    };
    let mut failed: Vec<_> = records(services).filter_map(describe).collect();
    failed.sort_by(|a, b| (&a.kind, &a.id).cmp(&(&b.kind, &b.id)));
    failed
}

/// Gives a failed actor a released claim, which a host then takes over. Returns false if there is
/// no such failed actor.
pub async fn restart(
    services: &Arc<NodeServices>,
    kind: &str,
    id: &str,
) -> Result<bool, ActorError> {
    let kind = ActorKind::new(services, kind);
    let Some(record) = FailureRecord::read(&kind, id) else {
        return Ok(false);
    };
    let store = &services.store;
    let key = record.snapshot_key(&kind);
    let claim = PlacementClaim {
        node: record.node,
        term: RELEASED_TERM.into(),
        epoch: record.epoch,
        creation_id: record.creation_id,
        is_doubtful: false,
    };
    store.persist(&key)?;
    // The operator accepts the older state.
    let stored = kind.latest_snapshot(&claim).unwrap_or_default();
    let latest = Fetched::without_copies(stored.clone()).into_snapshot(&kind, &claim);
    // A pointer has the alarm of the snapshot that was lost.
    let latest = keep_alarm(&latest, &stored).map_or(latest, Into::into);
    kind.write_snapshot(&claim, &latest)?;
    kind.forget_crashes(&claim)?;
    store.wait_for_full_replication().await;
    if !kind.swap_claim(id, None, Some(&claim)).await? {
        return Err(ActorError::invalid(format!(
            "an actor {id:?} exists: it has just been restarted"
        )));
    }
    FailureRecord::remove(&kind, id)?;
    Ok(true)
}

/// Deletes a failed actor and its snapshot. Returns false if there is no such failed actor.
pub fn discard(services: &Arc<NodeServices>, kind: &str, id: &str) -> Result<bool, ActorError> {
    let kind = ActorKind::new(services, kind);
    let Some(record) = FailureRecord::read(&kind, id) else {
        return Ok(false);
    };
    services.store.del(record.snapshot_key(&kind))?;
    FailureRecord::remove(&kind, id)?;
    Ok(true)
}

/// All stored records, each with its escaped kind and its id.
fn records(
    services: &NodeServices,
) -> impl Iterator<Item = (String, String, FailureRecord)> + use<> {
    let fields = services.store.hgetall(FAILED_KEY).unwrap_or_default();
    fields.into_iter().filter_map(|(field, json)| {
        let (kind, id) = str::from_utf8(&field).ok()?.split_once(':')?;
        let record = serde_json::from_slice(&json).ok()?;
        Some((kind.to_owned(), id.to_owned(), record))
    })
}

fn field(kind: &ActorKind, id: &str) -> String {
    [&kind.name, ":", id].concat()
}

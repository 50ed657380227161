//! Discarded states: the snapshot of an instance that has lost to another is kept for a day, so that
//! an operator can compensate its players. Nothing here depends on the actor's type.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_presence::types::reserved_keys::DISCARDED_PREFIX;
use headcount_presence::{Error, Ttl};

use super::snapshot::has_history;
use crate::actors::placement::kind::{ActorKind, unescape};
use crate::actors::placement::placement_record::PlacementClaim;
use crate::services::NodeServices;

const TTL_SECONDS: i64 = 24 * 60 * 60;

/// A snapshot is kept only within this share of the memory limit, so that it never blocks the game's writes.
const MAX_MEMORY_PERCENT: usize = 90;

/// The state of an instance that has lost to another.
#[derive(Debug)]
pub struct DiscardedState {
    /// The actor's kind.
    pub kind: String,
    /// The actor's id.
    pub id: String,
    /// The instance's host.
    pub node: String,
    /// The time since it was discarded.
    pub age: Duration,
    /// The actor's own JSON.
    pub json: Bytes,
}

/// Keeps an instance's last snapshot, and logs why it has lost.
pub(in crate::actors) fn keep(
    kind: &ActorKind,
    id: &str,
    loser: &PlacementClaim,
    snapshot: &[u8],
    reason: &str,
) {
    if kind.is_matchmaker() {
        return;
    }
    let outcome = if !has_history(snapshot) {
        "This node has no saved change of it; ACTORS CONFLICTS shows any that others have kept"
            .to_owned()
    } else if !has_room(&kind.services, snapshot.len()) {
        "Memory is too full to keep its snapshot".to_owned()
    } else {
        let name = format!(
            "{}:{}:{}",
            loser.creation_id,
            loser.epoch,
            loser.node.as_str()
        );
        match store(
            kind,
            &kind.key(DISCARDED_PREFIX, &name),
            id,
            &loser.node,
            snapshot,
        ) {
            Ok(()) => "ACTORS CONFLICTS shows it for a day".to_owned(),
            Err(error) => format!("Its snapshot could not be kept: {error}"),
        }
    };
    tracing::warn!(node = %kind.services.me, "the actor {id:?} of kind {:?} ran on both sides of a partition. Its \
        state from {} is discarded, because {reason}. {outcome}", kind.name, loser.node);
}

fn has_room(services: &NodeServices, bytes: usize) -> bool {
    services.store.read(|view| {
        view.memory_bytes() + bytes <= view.limits().max_memory_bytes / 100 * MAX_MEMORY_PERCENT
    })
}

fn store(
    kind: &ActorKind,
    key: &str,
    id: &str,
    node: &NodeId,
    snapshot: &[u8],
) -> Result<(), Error> {
    let store = &kind.services.store;
    store.hset(key, "id", id)?;
    store.expire(key, TTL_SECONDS)?;
    store.hset(key, "node", node.to_string())?;
    store.hset(key, "snapshot", snapshot).map(drop)
}

/// Returns the discarded states of all kinds, sorted by kind, id and age. It reads all key names.
pub fn list(services: &Arc<NodeServices>) -> Vec<DiscardedState> {
    let store = &services.store;
    let entries = services
        .entries_with_prefix(DISCARDED_PREFIX)
        .unwrap_or_default();
    let snapshots = entries
        .into_iter()
        .filter(|it| it.field.as_deref() == Some(b"snapshot"));
    let mut states: Vec<_> = snapshots
        .filter_map(|entry| {
            let (kind, _) = str::from_utf8(&entry.key[DISCARDED_PREFIX.len()..])
                .ok()?
                .split_once(':')?;
            let text =
                |field| Some(String::from_utf8_lossy(&store.hget(&entry.key, field).ok()??).into());
            let Ok(Ttl::Remaining(left)) = store.ttl(&entry.key) else {
                return None;
            };
            let snapshot = entry.new.as_ref()?;
            let json = snapshot
                .splitn(2, |byte| *byte == b'\n')
                .nth(1)
                .unwrap_or_default();
            Some(DiscardedState {
                kind: unescape(kind),
                id: text("id")?,
                node: text("node")?,
                age: Duration::from_secs(TTL_SECONDS as u64).saturating_sub(left),
                json: snapshot.slice_ref(json),
            })
        })
        .collect();
    states.sort_by(|a, b| (&a.kind, &a.id, a.age).cmp(&(&b.kind, &b.id, b.age)));
    states
}

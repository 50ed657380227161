//! Reading an actor's latest snapshot for a restore, from its backup nodes if necessary.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headcount_cluster::NodeId;
use headcount_locks::lease::parse_origin;
use headcount_presence::types::reserved_keys::{GET_COPY_REQUEST, SAVED_PREFIX};
use headcount_rpc::Requests;

use super::pointer::{Pointer, decode_full};
use crate::actors::placement::kind::ActorKind;
use crate::actors::placement::placement_record::PlacementClaim;
use crate::copies::record::{CopyId, Record};

pub(super) const GET_TIMEOUT: Duration = Duration::from_secs(2);

/// What is stored for an actor: a snapshot, or a pointer and the latest copy.
pub(crate) struct Fetched {
    pub(crate) stored: Bytes,
    copy: Option<Record>,
}

/// Why an actor cannot be restored.
pub(crate) enum FetchError {
    /// A reachable backup node has not answered.
    NoReply,
    /// Only these unreachable nodes can have the latest snapshot.
    Waiting(BTreeSet<NodeId>),
    /// These backup nodes have lost it, as has the host.
    Lost(BTreeSet<NodeId>),
}

impl Fetched {
    /// The latest snapshot, or an empty one if the actor has never saved.
    pub(in crate::actors) fn into_snapshot(
        self,
        kind: &ActorKind,
        claim: &PlacementClaim,
    ) -> Bytes {
        let Some(pointer) = Pointer::parse(&self.stored) else {
            return self.stored;
        };
        let full = kind.full_snapshot(claim, pointer.epoch);
        let copy = self.copy.map(|copy| (copy.sequence, copy.snapshot));
        let snapshots = copy.into_iter().chain(full.as_ref().and_then(decode_full));
        let latest = snapshots.max_by_key(|(sequence, _)| *sequence);
        latest.map_or_default(|(_, snapshot)| snapshot)
    }

    /// What all nodes have. It may be older than the copies, so only an operator may choose it.
    pub(in crate::actors) fn without_copies(stored: Bytes) -> Self {
        Self { stored, copy: None }
    }
}

/// Reads an actor's snapshot or pointer, and asks all reachable nodes that the pointer names.
pub(in crate::actors) async fn fetch(
    kind: &ActorKind,
    claim: &PlacementClaim,
) -> Result<Fetched, FetchError> {
    follow(
        kind,
        claim,
        kind.nearest_snapshot(claim).unwrap_or_default(),
    )
    .await
}

/// Returns the latest snapshot that can be found for a stored one, although a later one may be missing.
pub(in crate::actors) async fn salvage(
    kind: &ActorKind,
    claim: &PlacementClaim,
    stored: Option<Bytes>,
) -> Bytes {
    let stored = stored.unwrap_or_default();
    let fetched = follow(kind, claim, stored.clone()).await;
    fetched
        .unwrap_or(Fetched::without_copies(stored))
        .into_snapshot(kind, claim)
}

async fn follow(
    kind: &ActorKind,
    claim: &PlacementClaim,
    stored: Bytes,
) -> Result<Fetched, FetchError> {
    let Some(pointer) = Pointer::parse(&stored) else {
        return Ok(Fetched::without_copies(stored));
    };
    let wanted = Record {
        id: CopyId {
            key: kind.key(SAVED_PREFIX, &claim.creation_id),
            epoch: pointer.epoch,
        },
        sequence: 0,
        snapshot: Bytes::new(),
    };
    let request = Bytes::from(wanted.encode());
    let requests = Requests::new(&kind.services.dispatcher).timeout(GET_TIMEOUT);
    let mut asked = requests.nodes(GET_COPY_REQUEST);
    asked.retain(|node| pointer.nodes.iter().any(|(named, _)| named == node));
    let replies =
        (asked.iter()).map(|node| requests.ask_bytes(node, GET_COPY_REQUEST, request.clone()));
    let replies = Box::pin(join_all(replies)).await;
    let confirmed: BTreeSet<NodeId> = pointer.confirmed().cloned().collect();
    let mut is_complete = confirmed.is_empty();
    let mut copies = Vec::new();
    for (node, reply) in asked.iter().zip(replies) {
        let records = reply.ok().and_then(|reply| Record::decode_all(&reply));
        let records = records.ok_or(FetchError::NoReply)?;
        is_complete |= !records.is_empty() && confirmed.contains(node);
        copies.extend(records);
    }
    if is_complete {
        let copy = copies.into_iter().max_by_key(|copy| copy.sequence);
        return Ok(Fetched { stored, copy });
    }
    let absent = confirmed.iter().filter(|node| !asked.contains(node));
    let awaited = nodes_that_may_return(kind, claim, absent);
    Err(if awaited.is_empty() {
        FetchError::Lost(confirmed)
    } else {
        FetchError::Waiting(awaited)
    })
}

/// Explains why an actor cannot be restored, if its host and all its backup nodes are unreachable.
pub(in crate::actors) fn describe_outage(kind: &ActorKind, id: &str) -> Option<String> {
    let claim = kind.claim(id).ok()??;
    let pointer = Pointer::parse(&kind.nearest_snapshot(&claim)?)?;
    let names: Vec<&str> = pointer.confirmed().map(NodeId::whole).collect();
    let is_reachable = (pointer.confirmed().chain([&claim.node])).any(|it| kind.is_linked(it));
    (!names.is_empty() && !is_reachable).then(|| {
        format!(
            "its host {} and its backup nodes ({}) are unreachable, and no other node has its \
             latest snapshot; restart or reconnect them",
            claim.node,
            names.join(", ")
        )
    })
}

/// Returns those of the absent backup nodes, and the host, that may still have the snapshot in
/// memory or on disk.
fn nodes_that_may_return<'a>(
    kind: &ActorKind,
    claim: &PlacementClaim,
    absent: impl Iterator<Item = &'a NodeId>,
) -> BTreeSet<NodeId> {
    let topology = kind.services.topology();
    kind.services.store.read(|view| {
        let running = |node: &NodeId| {
            let origin = topology.peers.get(node).map(|peer| peer.origin);
            origin.filter(|origin| !view.has_exited(*origin))
        };
        let mut nodes: BTreeSet<NodeId> = absent
            .filter(|node| running(node).is_some() || view.is_registered_as_persistent(node))
            .cloned()
            .collect();
        if running(&claim.node).is_some_and(|origin| Some(origin) == parse_origin(&claim.term)) {
            nodes.insert(claim.node.clone());
        }
        nodes
    })
}

//! Actors in a backup file, which must hold snapshots instead of pointers to backup nodes.
//!
//! The copies are fetched first, and applied to a replica that has stopped changing. A snapshot is
//! therefore never newer than the keys around it, and has every save that went to all nodes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::join_all;
use headcount_cluster::{NodeId, WallMs};
use headcount_presence::api::batch::Writer;
use headcount_presence::internal::{Blob, Contents};
use headcount_presence::protocol::Replica;
use headcount_presence::types::reserved_keys::{CLAIM_PREFIX, GET_COPY_REQUEST, SAVED_PREFIX};
use headcount_rpc::Requests;

use super::fetch::GET_TIMEOUT;
use super::pointer::{Pointer, decode_full, full_field};
use crate::actors::placement::placement_record::PlacementClaim;
use crate::copies::record::{CopyId, Record};

/// How many actors' copies are requested at a time.
const FETCH_BATCH: usize = 32;

/// The keys of a running or sleeping actor.
#[derive(Debug, PartialEq, Eq)]
pub struct StoredActor {
    /// The key of its claim.
    pub claim: Blob,
    /// The key of its snapshots, which differs from that of another actor with the same id.
    pub snapshots: String,
}

impl StoredActor {
    /// Reads a claim. Returns `None` for a matchmaker, which has no state and starts on demand.
    pub fn read(replica: &Replica, key: &[u8], now: WallMs) -> Option<Self> {
        let name = str::from_utf8(key).ok()?.strip_prefix(CLAIM_PREFIX)?;
        let (kind, _) = name.split_once(':')?;
        let Contents::String(text) = replica.dump(key, now)?.contents else {
            return None;
        };
        let claim = PlacementClaim::parse(&text).filter(|_| !kind.ends_with("%pools"))?;
        Some(Self {
            claim: key.into(),
            snapshots: format!("{SAVED_PREFIX}{kind}:{}", claim.creation_id),
        })
    }

    /// The copies that this actor's pointers refer to.
    pub fn wanted_copies(&self, replica: &Replica, now: WallMs) -> Vec<WantedCopy> {
        let dump = replica.dump(self.snapshots.as_bytes(), now);
        let Some(Contents::Hash(fields)) = dump.map(|it| it.contents) else {
            return Vec::new();
        };
        let wanted = fields.into_iter().filter_map(|(field, value)| {
            // The other fields are notes, with any text.
            str::from_utf8(&field).ok()?.parse::<u64>().ok()?;
            let pointer = Pointer::parse(&value)?;
            let id = CopyId {
                key: self.snapshots.clone(),
                epoch: pointer.epoch,
            };
            Some(WantedCopy { id, field, pointer })
        });
        wanted.collect()
    }
}

/// A pointer, and where it is stored.
#[derive(Debug)]
pub struct WantedCopy {
    id: CopyId,
    field: Blob,
    pointer: Pointer,
}

/// The latest copy of each actor, as collected from the backup nodes.
#[derive(Debug, Default)]
pub struct FetchedCopies {
    latest: BTreeMap<CopyId, Record>,
    /// Those that a node has confirmed, and no such node has returned.
    missing: BTreeSet<CopyId>,
}

impl FetchedCopies {
    /// Fetches those of the copies that it lacks. Returns whether there were any.
    pub async fn fetch(&mut self, requests: Requests, mut wanted: Vec<WantedCopy>) -> bool {
        wanted.retain(|it| !self.latest.contains_key(&it.id));
        let requests = &requests.timeout(GET_TIMEOUT);
        let mut responsive = BTreeSet::from_iter(requests.nodes(GET_COPY_REQUEST));
        for batch in wanted.chunks(FETCH_BATCH) {
            let asking = batch.iter().map(|it| it.ask(requests, &responsive));
            let replies = join_all(asking).await;
            for (wanted, replies) in batch.iter().zip(replies) {
                let mut is_complete = wanted.pointer.confirmed().next().is_none();
                let mut copies = Vec::new();
                for (node, reply) in replies {
                    let Some(records) = reply else {
                        // A paused node must not cost a timeout for each batch.
                        responsive.remove(node);
                        continue;
                    };
                    let is_confirmed = wanted.pointer.confirmed().any(|it| it == node);
                    is_complete |= is_confirmed && !records.is_empty();
                    copies.extend(records);
                }
                if is_complete {
                    self.missing.remove(&wanted.id);
                    let latest = copies.into_iter().max_by_key(|it| it.sequence);
                    self.latest.extend(latest.map(|it| (wanted.id.clone(), it)));
                } else {
                    self.missing.insert(wanted.id.clone());
                }
            }
        }
        !wanted.is_empty()
    }

    /// Replaces a pointer in a stopped node's replica with the latest snapshot. If the copy is
    /// missing, the pointer stays, so that the actor never resumes from an older state by itself.
    pub fn resolve(&self, wanted: &WantedCopy, writer: &mut Writer<'_>) {
        let key = wanted.id.key.as_bytes();
        let is_missing = self.missing.contains(&wanted.id);
        let Some(mut dump) = writer.dump(key).filter(|_| !is_missing) else {
            return;
        };
        let Contents::Hash(fields) = &mut dump.contents else {
            return;
        };
        let full_name = full_field(wanted.id.epoch);
        let is_full = |name: &Blob| **name == *full_name.as_bytes();
        let full = fields.iter().find(|it| is_full(&it.0));
        let full = full.and_then(|it| decode_full(&Bytes::copy_from_slice(&it.1)));
        let copy = self.latest.get(&wanted.id);
        let copy = copy.map(|it| (it.sequence, it.snapshot.clone()));
        let latest = copy.into_iter().chain(full).max_by_key(|it| it.0);
        fields.retain(|(name, _)| *name != wanted.field && !is_full(name));
        fields.extend(latest.map(|(_, snapshot)| (wanted.field.clone(), snapshot[..].into())));
        writer.amend(key, &dump);
    }
}

impl WantedCopy {
    /// Asks those of `nodes` that the pointer names. A reply is `None` if the request has failed.
    async fn ask(
        &self,
        requests: &Requests,
        nodes: &BTreeSet<NodeId>,
    ) -> Vec<(&NodeId, Option<Vec<Record>>)> {
        let request = Record {
            id: self.id.clone(),
            sequence: 0,
            snapshot: Bytes::new(),
        };
        let request = &Bytes::from(request.encode());
        let named = self.pointer.nodes.iter().filter(|it| nodes.contains(&it.0));
        join_all(named.map(|(node, _)| async move {
            let reply = requests
                .ask_bytes(node, GET_COPY_REQUEST, request.clone())
                .await;
            (node, reply.ok().and_then(|it| Record::decode_all(&it)))
        }))
        .await
    }
}

//! Actor kinds: the names of a kind's keys and topics, and access to the data stored there.
//!
//! The key names are part of the format of stored data, which is at version 1.
//! `docs/internals/actors.md` lists them.

use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::timeout;
use headcount_locks::store::Writer;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{
    ACTOR_REQUEST_PREFIX, BACKFILL_PREFIX, CLAIM_PREFIX, EVENTS_PREFIX, OPEN_PREFIX, POOL_PREFIX,
    RESERVED_PREFIX, SAVED_PREFIX, SEATS_PREFIX,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::conflicts::own_claim;
use super::placement_record::{PlacementClaim, parse_epoch};
use crate::actors::backups::pointer::{FULL_FIELD_PREFIX, Pointer, full_field};
use crate::actors::backups::sender::Outbox;
use crate::actors::calls::wire::{CallStatus, EventHeader, with_header};
use crate::actors::error::check_name_bytes;
use crate::actors::seats::seat_assignment::Seating;
use crate::actors::{ActorError, json};
use crate::matchmaking::callers::status;
use crate::services::NodeServices;
use crate::services::counters::KindCounters;
use headcount_rpc::transport::Recipients;
use headcount_rpc::{RequestError, Requests, Responder};

/// The tombstone snapshot of an actor that has ended. It prevents the next host from restoring the
/// actor.
pub(in crate::actors) const ENDED_TOMBSTONE: &[u8] = b"ended";

/// A field beside an actor's snapshots that exists while saving fails, and holds the reason.
const OUTDATED_FIELD: &str = "outdated";

/// A field beside a durable room's snapshots that holds how many processes it has ended, a space,
/// and the last exception.
const CRASHES_FIELD: &str = "crashes";

/// A field beside a durable room's snapshots that names the stalled host from which it was moved.
const EVACUATED_FIELD: &str = "evacuated";

/// Followed by an epoch, the field to which a host moves a snapshot that the other side of a partition
/// wrote in the same epoch, instead of overwriting it.
const CONFLICT_FIELD_PREFIX: &str = "conflict:";

/// Followed by an epoch, the snapshot that has won a vote. It counts for a claim with exactly that
/// epoch, until its host has stored one. The epoch's own field cannot be written before the claim,
/// because another host may get that epoch.
const WINNER_FIELD_PREFIX: &str = "winner:";

/// How many processes a durable room may end before it fails.
const MAX_CRASHES: u32 = 2;

pub(crate) const MAX_REASON_BYTES: usize = 500;

/// The suffix of the kinds of matchmakers for game servers.
pub(crate) const SERVER_POOLS: &str = "%servers%pools";

/// How long matchmaking waits for the other nodes to confirm a record.
const REPLICATION_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct ActorKind {
    pub(crate) services: Arc<NodeServices>,
    /// Escaped so that it contains no colon.
    pub(crate) name: String,
    /// The length of the name that the program gave, which may be more than `name` keeps of it.
    given_bytes: usize,
    /// The request name that its hosts serve.
    pub(in crate::actors) request_name: String,
    /// Used only while this value belongs to a host.
    pub(in crate::actors) outbox: Outbox,
    counters: OnceLock<Arc<KindCounters>>,
    warn_once: Once,
    pub(in crate::actors) dropped_field_warning: Once,
}

/// What a field of an actor's snapshots held before a write.
enum Previous {
    Absent,
    Snapshot,
    Pointer { epoch: u64 },
}

impl ActorKind {
    pub(crate) fn new(services: &Arc<NodeServices>, name: &str) -> Arc<Self> {
        // No key could hold even this much of the name, so the rest changes no outcome.
        let limit = services.dispatcher.limits().max_key_bytes;
        let kept = &name[..name.floor_char_boundary(limit)];
        let escaped = kept.replace('%', "%25").replace(':', "%3A");
        Self::from_parts(services, escaped, name.len())
    }

    /// The kind of this kind's matchmakers.
    pub(crate) fn matchmaker_kind(&self) -> Arc<Self> {
        Self::with_escaped_name(&self.services, format!("{}%pools", self.name))
    }

    /// The kind of the matchmakers that assign this kind's matches to game servers.
    pub(crate) fn server_matchmaker_kind(&self) -> Arc<Self> {
        Self::with_escaped_name(&self.services, format!("{}{SERVER_POOLS}", self.name))
    }

    /// The kind for which these matchmakers create matches.
    pub(crate) fn match_kind(&self) -> Arc<Self> {
        Self::with_escaped_name(
            &self.services,
            self.name
                .trim_end_matches(SERVER_POOLS)
                .trim_end_matches("%pools")
                .to_owned(),
        )
    }

    pub(crate) fn with_escaped_name(services: &Arc<NodeServices>, name: String) -> Arc<Self> {
        let given_bytes = unescape(&name).len();
        Self::from_parts(services, name, given_bytes)
    }

    fn from_parts(services: &Arc<NodeServices>, name: String, given_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            given_bytes,
            services: Arc::clone(services),
            request_name: format!("{ACTOR_REQUEST_PREFIX}{name}"),
            name,
            outbox: Outbox::default(),
            counters: OnceLock::new(),
            warn_once: Once::new(),
            dropped_field_warning: Once::new(),
        })
    }

    /// The name that the program gave the kind.
    pub(crate) fn display_name(&self) -> String {
        unescape(&self.name)
    }

    /// Checks the name of a kind of game server.
    pub(crate) fn check_name(&self) -> Result<(), ActorError> {
        check_name_bytes("the kind", self.given_bytes)
    }

    pub(in crate::actors) fn is_matchmaker(&self) -> bool {
        self.name.ends_with("%pools")
    }

    pub(crate) fn counters(&self) -> &KindCounters {
        self.counters.get_or_init(|| {
            let mut all = self.services.kind_counters.lock();
            Arc::clone(all.entry(self.name.clone()).or_default())
        })
    }

    /// The name of one of this kind's keys or topics, below a prefix of `reserved_keys`.
    pub(crate) fn key(&self, prefix: &str, name: &str) -> String {
        debug_assert!(prefix.as_bytes().starts_with(RESERVED_PREFIX));
        [prefix, &self.name, ":", name].concat()
    }

    /// Reads a JSON record from the local replica.
    pub(crate) fn read_record<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_slice(&self.services.store.get(key).ok()??).ok()
    }

    pub(crate) fn write_record(
        &self,
        key: &str,
        record: &impl Serialize,
        ttl: Duration,
    ) -> Result<(), Error> {
        let seconds = ttl.as_secs() as i64;
        self.services
            .store
            .setex(key, json::record(record), seconds)
    }

    pub(crate) fn delete_record(&self, key: &str) {
        // This fails only if the node has stopped.
        drop(self.services.store.del(key));
    }

    /// Waits briefly until the other nodes have this node's writes.
    pub(crate) async fn replicate(&self) {
        let store = &self.services.store;
        let _ = timeout(REPLICATION_TIMEOUT, store.confirm_replication()).await;
    }

    /// Like [`replicate`](Self::replicate). With `majority`, it then commits this node's writes up to
    /// the one of this record, so that every later lease holder has them. Returns false if the key
    /// holds something else.
    pub(crate) async fn commit_record(
        &self,
        key: &str,
        record: &impl Serialize,
        ttl: Duration,
    ) -> Result<bool, Error> {
        self.replicate().await;
        if !self.services.requires_majority() {
            return Ok(true);
        }
        // A node applies this after the write that it replaces, and so after all earlier ones.
        let record = json::record(record);
        let seconds = ttl.as_secs() as i64;
        self.services
            .store
            .compare_and_set_ex(key, Some(record.as_bytes()), &record, seconds)
            .await
    }

    pub(crate) fn is_linked(&self, node: &NodeId) -> bool {
        let store = &self.services.store;
        *node == self.services.me || store.read(|view| view.is_linked(node)) == Some(true)
    }

    /// The reachable nodes that host this kind.
    pub(crate) fn hosts(&self) -> Vec<NodeId> {
        Requests::new(&self.services.dispatcher).nodes(&self.request_name)
    }

    /// Sends a request that gets no reply.
    pub(in crate::actors) fn send_one_way(
        &self,
        host: NodeId,
        request: &Bytes,
    ) -> Result<(), RequestError> {
        let dispatcher = &self.services.dispatcher;
        if host == self.services.me {
            dispatcher.send_to_self(&self.request_name, request.clone());
            return Ok(());
        }
        dispatcher.try_send_one_way(
            &Recipients::Nodes(vec![host]),
            &self.request_name,
            &[request],
        )
    }

    /// Reads an actor's claim from the local replica.
    pub(crate) fn claim(&self, id: &str) -> Result<Option<PlacementClaim>, Error> {
        own_claim(&self.services, self.key(CLAIM_PREFIX, id).as_bytes())
    }

    /// Reads all claims from the local replica, each with its actor's id.
    pub(in crate::actors) fn claims(
        &self,
    ) -> impl Iterator<Item = (String, PlacementClaim)> + use<> {
        let prefix = self.key(CLAIM_PREFIX, "");
        let entries = self.services.entries_with_prefix(&prefix);
        entries.into_iter().flatten().filter_map(move |entry| {
            let id = String::from_utf8_lossy(&entry.key[prefix.len()..]).into_owned();
            Some((id, PlacementClaim::parse(&entry.new?)?))
        })
    }

    /// Returns the text and the term of each claim.
    pub(in crate::actors) fn claim_terms(&self) -> impl Iterator<Item = (Bytes, Box<str>)> + use<> {
        (self.claims()).map(|(_, claim)| (claim.to_string().into(), claim.term))
    }

    /// Atomically replaces a claim if its home node has `old`.
    pub(in crate::actors) async fn swap_claim(
        &self,
        id: &str,
        old: Option<&PlacementClaim>,
        new: Option<&PlacementClaim>,
    ) -> Result<bool, Error> {
        let [old, new] = [old, new].map(|claim| claim.map(|claim| claim.to_string().into_bytes()));
        self.services
            .store
            .compare_and_set(self.key(CLAIM_PREFIX, id), old.as_deref(), new.as_deref())
            .await
    }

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

    pub(in crate::actors) fn has_other_host(&self) -> bool {
        self.hosts().iter().any(|host| *host != self.services.me)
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

    fn field(&self, claim: &PlacementClaim, field: &str) -> Option<Bytes> {
        let key = self.key(SAVED_PREFIX, &claim.creation_id);
        self.services.store.hget(key, field).ok()?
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

    /// Rejects an invalid message. The first one is logged, because the sender of a `tell` gets no
    /// error.
    pub(in crate::actors) fn reject_invalid(&self, responder: Responder, reason: String) {
        self.warn_once.call_once(|| {
            tracing::warn!(node = %self.services.me, "a message to {:?} was rejected, and further rejections are not \
                logged: {:.300}",
                self.name, reason.escape_debug().to_string());
        });
        CallStatus::Invalid(reason).send(responder, &[]);
    }

    pub(crate) fn publish(
        &self,
        id: &str,
        header: &EventHeader,
        value: &[u8],
    ) -> Result<(), Error> {
        self.services
            .store
            .publish(&self.key(EVENTS_PREFIX, id), &with_header(header, value))
            .map(drop)
    }

    /// Lists a match with its number of free seats, or unlists it if `seating` is `None`. Open
    /// matches and those that want backfill have lists of their own, so that the matchmaker does
    /// not read the full ones.
    pub(crate) fn update_listing(&self, pool: &str, id: &str, seating: Option<&Seating>) {
        let store = &self.services.store;
        let free = seating.map(Seating::free_seats);
        let backfill = seating.map(Seating::backfill_seats);
        for (list, free) in [
            (POOL_PREFIX, free),
            (OPEN_PREFIX, free.filter(|free| *free > 0)),
            (BACKFILL_PREFIX, backfill.filter(|free| *free > 0)),
        ] {
            let key = self.key(list, pool);
            // Errors are ignored here: a node that is full logs that itself.
            match free {
                Some(free) => drop(store.hset(key, id, free)),
                None => drop(store.hdel(key, id)),
            }
        }
    }

    /// Adds a match to its pool's lists and its players' indexes, or removes it from them.
    pub(in crate::actors) fn set_listed(&self, id: &str, seating: &Seating, is_listed: bool) {
        if let Some(pool) = &seating.pool {
            self.update_listing(pool, id, is_listed.then_some(seating));
        }
        for player in seating.players() {
            self.index_seat(id, &player, is_listed);
        }
    }

    /// Adds a match to the index of a player's seats, or removes it.
    pub(crate) fn index_seat(&self, id: &str, player: &str, has_seat: bool) {
        let store = &self.services.store;
        let key = self.key(SEATS_PREFIX, player);
        // Errors are ignored here: a node that is full logs that itself.
        if has_seat {
            drop(store.sadd(key, id));
        } else {
            drop(store.srem(key, id));
            status::leave_match(self, player, id);
        }
    }

    /// The ids of the actors in which a player has a seat, sorted. The index may be stale after a
    /// crash, so each entry is checked against the actor's snapshot.
    pub(in crate::actors) fn seats_of(&self, player: &str) -> Vec<String> {
        let indexed = self.services.store.smembers(self.key(SEATS_PREFIX, player));
        let mut ids: Vec<String> = (indexed.unwrap_or_default().iter())
            .map(|id| String::from_utf8_lossy(id).into_owned())
            .filter(|id| self.has_seat(id, player))
            .collect();
        ids.sort();
        ids
    }

    pub(crate) fn has_seat(&self, id: &str, player: &str) -> bool {
        let claim = self.claim(id).ok().flatten();
        let seating = claim.and_then(|claim| self.stored_seating(&claim));
        seating.is_some_and(|seating| seating.contains(player))
    }

    pub(crate) fn stored_seating(&self, claim: &PlacementClaim) -> Option<Seating> {
        Some(Seating::parse(&self.nearest_snapshot(claim)?).ok()?.0)
    }

    /// The matches listed below `POOL_PREFIX`, `OPEN_PREFIX` or `BACKFILL_PREFIX`, with their free seats.
    pub(crate) fn listed_matches(&self, list: &str, pool: &str) -> Vec<(usize, String)> {
        let fields = self
            .services
            .store
            .hgetall(self.key(list, pool))
            .unwrap_or_default();
        let parse = |(id, free): (Bytes, Bytes)| {
            Some((
                str::from_utf8(&free).ok()?.parse().ok()?,
                String::from_utf8(id.into()).ok()?,
            ))
        };
        fields.into_iter().filter_map(parse).collect()
    }
}

fn winner_field(claim: &PlacementClaim) -> String {
    format!("{WINNER_FIELD_PREFIX}{}", claim.epoch)
}

/// Reverses the escaping of a kind's name.
pub(crate) fn unescape(name: &str) -> String {
    name.replace("%3A", ":").replace("%25", "%")
}

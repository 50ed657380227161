//! Actor kinds: the names of a kind's keys and topics, and access to the data stored there.
//!
//! The key names are part of the format of stored data, which is at version 1.
//! `docs/internals/actors.md` lists them.

use std::sync::{Arc, Once};

use bytes::Bytes;
use headcount_cluster::{NodeId, rendezvous};
use headcount_presence::{Error, Presence as _};

use super::placement_record::PlacementClaim;
use super::wire::{CallStatus, EventHeader, with_header};
use crate::game::lease::{NodeServices, expect_ready};
use crate::rpc::{Requests, Responder};

/// The tombstone snapshot of an actor that has ended. It prevents the next host from restoring the
/// actor.
pub(super) const ENDED_TOMBSTONE: &[u8] = b"ended";

pub(super) struct ActorKind {
    pub(super) services: Arc<NodeServices>,
    /// Escaped so that it contains no colon.
    pub(super) name: String,
    /// The request name that its hosts serve.
    pub(super) request_name: String,
    warn_once: Once,
}

impl ActorKind {
    pub(super) fn new(services: &Arc<NodeServices>, name: &str) -> Arc<Self> {
        Self::with_escaped_name(services, name.replace('%', "%25").replace(':', "%3A"))
    }

    /// The kind of this kind's matchmakers.
    pub(super) fn matchmaker_kind(&self) -> Arc<Self> {
        Self::with_escaped_name(&self.services, format!("{}%pools", self.name))
    }

    /// The kind for which these matchmakers create matches.
    pub(super) fn match_kind(&self) -> Arc<Self> {
        Self::with_escaped_name(
            &self.services,
            self.name.trim_end_matches("%pools").to_owned(),
        )
    }

    fn with_escaped_name(services: &Arc<NodeServices>, name: String) -> Arc<Self> {
        Arc::new(Self {
            services: Arc::clone(services),
            request_name: format!("headcount:actors:{name}"),
            name,
            warn_once: Once::new(),
        })
    }

    pub(super) fn key(&self, category: &str, name: &str) -> String {
        ["headcount:", category, ":1:", &self.name, ":", name].concat()
    }

    /// The reachable nodes that host this kind.
    pub(super) fn hosts(&self) -> Vec<NodeId> {
        Requests::new(&self.services.dispatcher).nodes(&self.request_name)
    }

    /// The preferred host of an actor.
    pub(super) fn preferred_host(&self, id: &str) -> Option<NodeId> {
        rendezvous::home(self.key("actor", id).as_bytes(), &self.hosts()).cloned()
    }

    /// Reads an actor's claim from the local replica.
    pub(super) fn claim(&self, id: &str) -> Result<Option<PlacementClaim>, Error> {
        Ok(
            expect_ready(self.services.presence.get(self.key("actor", id)))?
                .and_then(|value| PlacementClaim::parse(&value)),
        )
    }

    /// Atomically replaces a claim if its home node has `old`.
    pub(super) async fn swap_claim(
        &self,
        id: &str,
        old: Option<&PlacementClaim>,
        new: Option<&PlacementClaim>,
    ) -> Result<bool, Error> {
        let [old, new] = [old, new].map(|claim| claim.map(|claim| claim.to_string().into_bytes()));
        self.services
            .presence
            .compare_and_set(self.key("actor", id), old.as_deref(), new.as_deref())
            .await
    }

    /// The latest snapshot whose epoch is not above the claim's.
    pub(super) fn latest_snapshot(&self, claim: &PlacementClaim) -> Option<Bytes> {
        let stored = self
            .snapshots(claim)
            .filter(|(epoch, _)| *epoch <= claim.epoch);
        stored
            .max_by_key(|(epoch, _)| *epoch)
            .map(|(_, snapshot)| snapshot)
    }

    pub(super) fn has_ended(&self, claim: &PlacementClaim) -> bool {
        self.latest_snapshot(claim)
            .is_some_and(|snapshot| snapshot == ENDED_TOMBSTONE)
    }

    /// Stores a snapshot under the claim's epoch, so that a late write by an earlier host cannot
    /// overwrite it.
    pub(super) fn write_snapshot(
        &self,
        claim: &PlacementClaim,
        snapshot: &[u8],
    ) -> Result<(), Error> {
        let (presence, key) = (
            &self.services.presence,
            self.key("saved", &claim.creation_id),
        );
        if expect_ready(presence.hset(&key, claim.epoch, snapshot))? {
            for (epoch, _) in self
                .snapshots(claim)
                .filter(|(epoch, _)| *epoch != claim.epoch)
            {
                expect_ready(presence.hdel(&key, epoch))?;
            }
        }
        Ok(())
    }

    fn snapshots(&self, claim: &PlacementClaim) -> impl Iterator<Item = (u64, Bytes)> + use<> {
        let fields = expect_ready(
            self.services
                .presence
                .hgetall(self.key("saved", &claim.creation_id)),
        )
        .unwrap_or_default();
        fields.into_iter().filter_map(|(epoch, snapshot)| {
            Some((str::from_utf8(&epoch).ok()?.parse().ok()?, snapshot))
        })
    }

    /// Rejects an invalid message. The first one is logged, because the sender of a `tell` gets no
    /// error.
    pub(super) fn reject_invalid(&self, responder: Responder, reason: String) {
        self.warn_once.call_once(|| {
            tracing::warn!(node = %self.services.me, "a message to {:?} was rejected, and further rejections are not \
                logged: {:.300}",
                self.name, reason.escape_debug().to_string());
        });
        CallStatus::Invalid(reason).send(responder, &[]);
    }

    pub(super) fn publish(
        &self,
        id: &str,
        header: &EventHeader,
        value: &[u8],
    ) -> Result<(), Error> {
        expect_ready(
            self.services
                .presence
                .publish(self.key("events", id), with_header(header, value)),
        )
        .map(drop)
    }

    /// Lists a match with its number of free seats, or unlists it if `free` is `None`. Open matches
    /// have a second list, so that a join does not read the full ones.
    pub(super) fn update_listing(&self, pool: &str, id: &str, free: Option<usize>) {
        let (presence, all, open) = (
            &self.services.presence,
            self.key("pool", pool),
            self.key("open", pool),
        );
        for (key, free) in [(all, free), (open, free.filter(|free| *free > 0))] {
            // Errors are ignored here: a node that is full logs that itself.
            match free {
                Some(free) => drop(expect_ready(presence.hset(key, id, free))),
                None => drop(expect_ready(presence.hdel(key, id))),
            }
        }
    }

    /// The matches on the list `"pool"` or `"open"`, with their free seats.
    pub(super) fn listed_matches(&self, list: &str, pool: &str) -> Vec<(usize, String)> {
        let fields =
            expect_ready(self.services.presence.hgetall(self.key(list, pool))).unwrap_or_default();
        let parse = |(id, free): (Bytes, Bytes)| {
            Some((
                str::from_utf8(&free).ok()?.parse().ok()?,
                String::from_utf8(id.into()).ok()?,
            ))
        };
        fields.into_iter().filter_map(parse).collect()
    }
}

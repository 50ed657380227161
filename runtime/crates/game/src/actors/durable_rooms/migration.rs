//! Migration of the durable rooms that release 0.1.3 stored, with claims and snapshots under keys of
//! their own (*old* ones here). A room becomes an actor once the lease in its old claim has ended.
//!
//! Invariant: while a room is in both formats, its old claim is *marked* with the term of the node that
//! migrates it. Any host completes a migration whose node crashed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};
use headcount_cluster::platform::executor::sleep;
use headcount_presence::types::reserved_keys::{
    CLAIM_PREFIX, MIGRATING_PREFIX, OLD_CLAIM_PREFIX, OLD_INDEX_KEY, OLD_SNAPSHOTS_PREFIX,
};
use headcount_presence::{Error, Watch, WatchEvent};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::room;
use crate::actors::host::{MAX_CONCURRENT_CLAIMS, MAX_QUEUED_CHANGES, TICK_INTERVAL};
use crate::actors::instance::failed::FailureRecord;
use crate::actors::placement::cold_start::ColdStart;
use crate::actors::placement::host_status::Hosts;
use crate::actors::placement::kind::ActorKind;
use crate::actors::placement::placement_record::{PlacementClaim, RELEASED_TERM};
use crate::services::NodeServices;

/// The time between two sweeps for old snapshots without a claim.
const SWEEP_INTERVAL: Duration = Duration::from_secs(15);

pub(super) struct Migration {
    /// The name under which the rooms are defined.
    pub(super) name: String,
    pub(super) kind: Arc<ActorKind>,
    pub(super) cold_start: Arc<ColdStart>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OldClaim {
    room_id: String,
    name: String,
    birth: String,
    epoch: u64,
    /// `None` if the room has been released.
    term: Option<String>,
    is_doubtful: bool,
    failed_on: Vec<String>,
    /// The stored form, which `compare_and_set` needs.
    #[serde(skip)]
    pub(super) text: Bytes,
}

impl Migration {
    /// Migrates rooms until `stop` is cancelled. It never abandons one halfway.
    pub(super) async fn run(&self, stop: &CancellationToken) {
        let services = &self.kind.services;
        let mut watch = None;
        let mut claims = BTreeMap::new();
        let mut unclaimed = BTreeSet::new();
        let mut swept_at = Instant::now();
        let mut has_warned = false;
        while !stop.is_cancelled() {
            self.cold_start.update(services);
            self.read_changes(&mut watch, &mut claims);
            if let Err(error) = self.migrate_due(&claims).await
                && !matches!(error, Error::TryAgain(_) | Error::OutcomeUnknown)
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(node = %services.me, "a durable room of release 0.1.3 could not be migrated, \
                    which is tried again; further failures are not logged: {error}");
            }
            if swept_at.elapsed() >= SWEEP_INTERVAL {
                swept_at = Instant::now();
                unclaimed = self.sweep(&unclaimed).unwrap_or_default();
            }
            stop.run_until_cancelled(sleep(TICK_INTERVAL)).await;
        }
    }

    /// Updates `claims`, which holds the old claims of these rooms by key.
    fn read_changes(&self, watch: &mut Option<Watch>, claims: &mut BTreeMap<Bytes, OldClaim>) {
        let services = &self.kind.services;
        let mut needs_all = watch.is_none();
        if needs_all {
            let store = &services.store;
            *watch = (store
                .watch_prefix_with_queue(OLD_CLAIM_PREFIX.as_bytes(), MAX_QUEUED_CHANGES))
            .ok();
        }
        let Some(watch) = watch else { return };
        let mut changes = Vec::new();
        while let Some(Some(event)) = watch.next().now_or_never() {
            match event {
                WatchEvent::Change(change) => changes.push(change),
                _ => needs_all = true,
            }
        }
        if needs_all {
            claims.clear();
            changes = watch.current().unwrap_or_default();
        }
        for change in changes {
            let claim = change.new.and_then(OldClaim::parse);
            match claim.filter(|it| {
                it.name.strip_prefix(MIGRATING_PREFIX).unwrap_or(&it.name) == self.name
            }) {
                Some(claim) => claims.insert(change.key, claim),
                None => claims.remove(&change.key),
            };
        }
    }

    async fn migrate_due(&self, claims: &BTreeMap<Bytes, OldClaim>) -> Result<(), Error> {
        let services = &self.kind.services;
        let Some(own) = services.term() else {
            return Ok(());
        };
        let mut is_live = BTreeMap::new();
        let mut due = Vec::new();
        for old in claims.values() {
            // A claim with this node's term is left from an attempt that failed.
            let term = old.term.as_deref().filter(|term| *term != own.name);
            let has_host = term.is_some_and(|term| {
                *(is_live.entry(term)).or_insert_with(|| services.is_lease_visible(term))
            });
            if !has_host && self.cold_start.time_left(services, &old.text).is_none() {
                due.push((old, term));
            }
        }
        let process = async |(old, term): (&OldClaim, Option<&str>)| {
            if let Some(term) = term
                && !services.has_term_ended(term).await?
            {
                return Ok(());
            }
            match self.mark(old, &own.name).await? {
                Some(marked) => self.migrate(&marked).await,
                None => Ok(()),
            }
        };
        let batch = due.into_iter().take(MAX_CONCURRENT_CLAIMS);
        join_all(batch.map(process)).await.into_iter().collect()
    }

    /// Takes an old claim.
    async fn mark(&self, old: &OldClaim, term: &str) -> Result<Option<OldClaim>, Error> {
        let marked = OldClaim {
            name: format!("{MIGRATING_PREFIX}{}", self.name),
            epoch: old.epoch + 1,
            term: Some(term.to_owned()),
            is_doubtful: false,
            ..old.clone()
        }
        .encoded();
        let is_marked = self.swap(old, Some(&marked)).await?;
        Ok(is_marked.then_some(marked))
    }

    /// Gives a room with a marked claim a released claim as an actor, unless it has one.
    async fn migrate(&self, marked: &OldClaim) -> Result<(), Error> {
        let kind = &self.kind;
        let id = &marked.room_id;
        let existing = kind.claim(id)?;
        // With a stale replica, the snapshot below would replace that of a running room.
        if !(kind.swap_claim(id, existing.as_ref(), existing.as_ref())).await? {
            return Ok(());
        }
        let has_migrated = existing.as_ref().is_some_and(|it| !kind.has_ended(it))
            || FailureRecord::read(kind, id).is_some();
        if !has_migrated && let Some(snapshot) = self.old_snapshot(marked)? {
            let hosts = Hosts::read(kind);
            let next = hosts.for_existing(&kind.key(CLAIM_PREFIX, id), None, 0, None);
            let claim = PlacementClaim {
                node: next.unwrap_or(&kind.services.me).clone(),
                term: RELEASED_TERM.into(),
                epoch: (existing.as_ref())
                    .map_or(marked.epoch, |it| marked.epoch.max(it.epoch + 1)),
                creation_id: marked.birth.as_str().into(),
                is_doubtful: false,
            };
            kind.write_final_snapshot(&claim, &room::with_header(0, &snapshot))?;
            if !kind.swap_claim(id, existing.as_ref(), Some(&claim)).await? {
                return Ok(());
            }
        }
        self.delete_old(marked).await
    }

    fn old_snapshot(&self, old: &OldClaim) -> Result<Option<Bytes>, Error> {
        let key = snapshots_key(&old.member());
        let snapshots = self.kind.services.store.hgetall(key)?;
        let by_epoch = snapshots.into_iter().filter_map(|(epoch, snapshot)| {
            Some((str::from_utf8(&epoch).ok()?.parse::<u64>().ok()?, snapshot))
        });
        Ok(by_epoch.max().map(|(_, snapshot)| snapshot))
    }

    /// Deletes the snapshots first, so that a repeated migration cannot revive a room that has ended.
    async fn delete_old(&self, marked: &OldClaim) -> Result<(), Error> {
        let store = &self.kind.services.store;
        store.del(snapshots_key(&marked.member()))?;
        if self.swap(marked, None).await? {
            store.srem(OLD_INDEX_KEY, marked.member())?;
        }
        Ok(())
    }

    /// Deletes the old snapshots that had no claim at this sweep and at the previous one, such as
    /// those that a paused host wrote late. Returns the others that have none.
    fn sweep(&self, earlier: &BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
        let services = &self.kind.services;
        let mut unclaimed = BTreeSet::new();
        if services.store.lacks_majority() || services.is_missing_files() {
            return Ok(unclaimed);
        }
        for member in services.store.smembers(OLD_INDEX_KEY)? {
            let member = String::from_utf8_lossy(&member).into_owned();
            let (birth, id) = member.split_once(':').unwrap_or_default();
            if OldClaim::read(services, id).is_some_and(|old| old.birth == birth) {
                continue;
            }
            if earlier.contains(&member) {
                services.store.del(snapshots_key(&member))?;
                services.store.srem(OLD_INDEX_KEY, member)?;
            } else {
                unclaimed.insert(member);
            }
        }
        Ok(unclaimed)
    }

    async fn swap(&self, old: &OldClaim, new: Option<&OldClaim>) -> Result<bool, Error> {
        let (key, new) = (claim_key(&old.room_id), new.map(|claim| &claim.text[..]));
        let store = &self.kind.services.store;
        store.compare_and_set(key, Some(&old.text), new).await
    }
}

impl OldClaim {
    pub(super) fn read(services: &NodeServices, id: &str) -> Option<Self> {
        Self::parse(services.store.get(claim_key(id)).ok()??)
    }

    /// Returns the text and the term of each old claim.
    pub(super) fn terms(
        services: &NodeServices,
    ) -> impl Iterator<Item = (Bytes, Box<str>)> + use<> {
        let entries = services.entries_with_prefix(OLD_CLAIM_PREFIX);
        let claims = entries.into_iter().flatten();
        claims.filter_map(|entry| {
            let claim = Self::parse(entry.new?)?;
            let term = claim.host_term().unwrap_or(RELEASED_TERM).into();
            Some((claim.text, term))
        })
    }

    /// The term of the host of release 0.1.3 that has claimed the room.
    pub(super) fn host_term(&self) -> Option<&str> {
        (self.term.as_deref()).filter(|_| !self.name.starts_with(MIGRATING_PREFIX))
    }

    fn parse(text: Bytes) -> Option<Self> {
        let claim = serde_json::from_slice(&text).ok()?;
        Some(Self { text, ..claim })
    }

    fn encoded(self) -> Self {
        let json = serde_json::to_vec(&self).expect("strings and numbers always serialize to JSON");
        Self {
            text: json.into(),
            ..self
        }
    }

    fn member(&self) -> String {
        format!("{}:{}", self.birth, self.room_id)
    }
}

fn claim_key(id: &str) -> String {
    [OLD_CLAIM_PREFIX, id].concat()
}

fn snapshots_key(member: &str) -> String {
    [OLD_SNAPSHOTS_PREFIX, member].concat()
}

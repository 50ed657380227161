//! Split brains: a side that proceeds without a majority restores the actors of the other.
//!
//! Its claim would simply replace that of an actor that has kept running here. So when a node goes
//! missing, a host *renews* its claims. The heal then shows a
//! [conflict](crate::actors::placement::conflicts), which needs nothing from this host's memory to be resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::Origin;
use headcount_presence::types::reserved_keys::{CLAIM_PREFIX, SAVED_PREFIX};
use tokio::sync::watch;
use tokio::time::Instant;

use super::placement::ReconcileResult;
use super::{ActorHost, PendingIds};
use crate::actors::backups::fetch::salvage;
use crate::actors::instance::cell::ActorCell;
use crate::actors::instance::failed::FailureRecord;
use crate::actors::placement::conflicts::Conflict;
use crate::actors::placement::epochs;
use crate::actors::placement::placement_record::PlacementClaim;
use crate::actors::snapshots::discarded;
use crate::services::NodeServices;

/// How long other hosts leave a conflict to those that are involved in it.
const RESOLVER_WAIT: Duration = Duration::from_secs(5);

/// After this time, a conflict is decided without the nodes that have not voted.
const VOTE_DEADLINE: Duration = Duration::from_secs(15);

pub(super) struct Partitions {
    reassertions: watch::Receiver<()>,
    /// The actors whose claims have yet to be renewed.
    pub(super) unrenewed: BTreeSet<Arc<str>>,
    /// When each unresolved conflict was found.
    pub(super) conflicts: BTreeMap<Arc<str>, Instant>,
    /// The peers whose data had been merged at the last check.
    merged: BTreeSet<Origin>,
}

impl Partitions {
    pub(super) fn new(services: &NodeServices) -> Self {
        Self {
            reassertions: services.reassertions(),
            unrenewed: BTreeSet::new(),
            conflicts: BTreeMap::new(),
            merged: BTreeSet::new(),
        }
    }
}

impl ActorHost {
    /// Marks all local actors for renewal if a node may be running on the other side of a partition.
    pub(super) fn check_for_partition(&self, pending: &mut PendingIds) {
        let partitions = &mut *self.partitions.borrow_mut();
        if partitions.reassertions.borrow_and_update().has_changed() {
            partitions.unrenewed = self.cells.by_id.read().keys().cloned().collect();
            let ids = partitions.unrenewed.iter();
            pending.extend(ids.map(|id| (Arc::clone(id), Instant::now())));
        }
    }

    /// Whether the data of another peer has arrived. A conflict that it brings causes no event if this
    /// side was the last writer.
    pub(super) fn check_for_heal(&self) -> bool {
        let merged = self.kind.services.store.merged_peers();
        let known = &mut self.partitions.borrow_mut().merged;
        let has_new = !merged.is_subset(known);
        *known = merged;
        if has_new {
            FailureRecord::keep_snapshots_in_use(&self.kind);
        }
        has_new
    }

    /// Writes the records of a running actor again, if that is due.
    pub(super) async fn renew(&self, cell: &ActorCell, claim: &PlacementClaim) -> ReconcileResult {
        if !self.partitions.borrow().unrenewed.contains(&cell.id) {
            return Ok(true);
        }
        if !self
            .kind
            .swap_claim(&cell.id, Some(claim), Some(claim))
            .await?
        {
            return Ok(false);
        }
        self.kind.rewrite_snapshot(claim)?;
        if let Some(seating) = self.kind.stored_seating(claim) {
            self.kind.set_listed(&cell.id, &seating, true);
        }
        self.partitions.borrow_mut().unrenewed.remove(&cell.id);
        Ok(true)
    }

    /// Holds the vote on a conflict and applies its result, if it is this host's turn.
    pub(super) async fn resolve(&self, id: &Arc<str>, conflict: Conflict) -> ReconcileResult {
        let me = &self.kind.services.me;
        if self.stop.is_cancelled() && self.cells.get(id).is_none() {
            return Ok(true);
        }
        let since = *self
            .partitions
            .borrow_mut()
            .conflicts
            .entry(Arc::clone(id))
            .or_insert_with(Instant::now);
        let is_overdue = since.elapsed() >= RESOLVER_WAIT;
        let hosts = self.hosts();
        let is_involved = |claim: &PlacementClaim| {
            claim.node == *me || hosts.for_actor(&self.kind, id, claim, None) == Some(me)
        };
        if !is_overdue && !conflict.claims.iter().any(is_involved) {
            return Ok(false);
        }
        // A snapshot may arrive after its claim.
        if !self.kind.services.store.has_merged_all_peers() {
            return Ok(false);
        }
        let tally = conflict.vote(&self.kind).await;
        let Some(tally) = tally.filter(|it| it.is_complete || since.elapsed() >= VOTE_DEADLINE)
        else {
            return Ok(false);
        };
        // A running instance has more than its last snapshot.
        let host = &tally.winner.node;
        let runs_elsewhere = tally.winner.has_host() && host != me && hosts.contains(host);
        if runs_elsewhere && since.elapsed() < VOTE_DEADLINE + RESOLVER_WAIT {
            return Ok(false);
        }
        let mut losers = Vec::new();
        for loser in (conflict.claims.iter()).filter(|it| !it.is_same_instance(tally.winner)) {
            let stored = conflict.snapshot_of(&self.kind, loser);
            losers.push((loser, salvage(&self.kind, loser, stored).await));
        }
        if self.adopt_winner(id, &conflict, tally.winner).await? {
            for (loser, snapshot) in losers {
                discarded::keep(&self.kind, id, loser, &snapshot, &tally.reason);
            }
        }
        // The next attempt finds an ordinary claim.
        Ok(false)
    }

    /// Claims an actor for this host, with the winner's snapshot in an epoch above all others.
    async fn adopt_winner(
        &self,
        id: &str,
        conflict: &Conflict,
        winner: &PlacementClaim,
    ) -> ReconcileResult {
        let (kind, store) = (&self.kind, &self.kind.services.store);
        // The winner's snapshot may arrive after its claim.
        let has_all_data = store.has_merged_all_peers();
        let Some(term) = kind.services.term().filter(|_| has_all_data) else {
            return Ok(false);
        };
        let highest = conflict
            .claims
            .iter()
            .map(|it| kind.highest_epoch(it))
            .fold(0, u64::max);
        let epoch = epochs::after(highest.max(epochs::highest(kind, id)));
        let new = self.new_claim(&term, epoch, winner.creation_id.clone());
        let cell = self
            .cells
            .get(id)
            .filter(|it| it.claim().is_same_instance(winner));
        let read_snapshot = || {
            if let Some(cell) = &cell {
                cell.replace_pointer();
            }
            conflict.snapshot_of(kind, winner).unwrap_or_default()
        };
        // The swap erases the conflict. If this host then fails, the next must still find the winner.
        // Awaited saves wait during a conflict, so none is newer.
        kind.store_winner(&new, &read_snapshot())?;
        let text = new.to_string();
        let swapped = store.compare_and_set(
            kind.key(CLAIM_PREFIX, id),
            Some(&conflict.expected),
            Some(text.as_bytes()),
        );
        if !swapped.await? {
            return Ok(false);
        }
        kind.store_snapshot(&new, &read_snapshot(), true)?;
        store.persist(kind.key(SAVED_PREFIX, &new.creation_id))?;
        match cell.filter(|it| it.exit().is_none()) {
            Some(cell) => cell.resume(new, term),
            None => self.remove(id),
        }
        for loser in conflict
            .claims
            .iter()
            .filter(|it| it.creation_id != winner.creation_id)
        {
            self.delete_snapshots(loser);
        }
        Ok(true)
    }
}

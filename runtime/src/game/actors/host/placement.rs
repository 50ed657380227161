//! Actor placement and failover: reconciles one actor with its *claim*, the replicated record of
//! which node runs it.
//!
//! Invariant: an actor starts or resumes only after the home node of the claim's key has accepted a
//! claim that names this node's current *term* (the period for which the node has held its lease
//! without interruption). A claim update with an unknown outcome is therefore safe. If the update
//! takes effect later, the host finds a claim that names its term but has no running actor, and
//! claims the actor again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::{Error, Presence as _};
use tokio::time::Instant;

use super::ActorHost;
use super::dispatch::CreateRequest;
use crate::game::actors::Hosted;
use crate::game::actors::cell::{ActorCell, DesiredState, ExitReason};
use crate::game::actors::placement_record::{PlacementClaim, RELEASED_TERM};
use crate::game::actors::seat_assignment::Seating;
use crate::game::actors::task::ActorTask;
use crate::game::actors::wire::{CallStatus, EventHeader};
use crate::game::lease::expect_ready;
use crate::game::lease::renewal::LeaseTerm;

/// How long other hosts wait for an actor's preferred host to take it over.
const PREFERRED_HOST_WAIT: Duration = Duration::from_secs(2);

/// How long hosts may need to see each other's claims after a partition heals.
const HEAL_WINDOW: Duration = Duration::from_secs(30);

/// The number of consecutive failed starts after which an actor is ended.
const MAX_FAILED_STARTS: u8 = 3;

/// How long the snapshot of such an actor is kept, in seconds.
const FAILED_SNAPSHOT_TTL_SECONDS: i64 = 7 * 24 * 60 * 60;

/// Whether reconciliation is complete. Anything but `Ok(true)` is retried.
type ReconcileResult = Result<bool, Error>;

impl<A: Hosted> ActorHost<A> {
    pub(super) async fn create(
        &self,
        CreateRequest {
            id,
            snapshot,
            responder,
        }: CreateRequest,
    ) {
        let status = match self
            .kind
            .services
            .term()
            .filter(|_| !self.stop.is_cancelled())
        {
            None => CallStatus::Retry("its host has no lease".to_owned()),
            Some(term) => match self.claim_and_start(id, snapshot, term).await {
                Ok(true) => CallStatus::Done,
                Ok(false) => CallStatus::moving(),
                Err(error @ Error::OutcomeUnknown) => CallStatus::Failed(error.to_string()),
                Err(error) => CallStatus::Retry(error.to_string()),
            },
        };
        status.send(responder, &[]);
    }

    async fn claim_and_start(
        &self,
        id: Arc<str>,
        snapshot: Bytes,
        term: Arc<LeaseTerm>,
    ) -> ReconcileResult {
        let old = self.kind.claim(&id)?;
        if old.as_ref().is_some_and(|old| !self.kind.has_ended(old)) {
            return Ok(true);
        }
        let new = self.new_claim(&term, 1, self.kind.services.unique_token().into());
        if !snapshot.is_empty() {
            self.kind.write_snapshot(&new, &snapshot)?;
        }
        let swapped = self.kind.swap_claim(&id, old.as_ref(), Some(&new)).await;
        match swapped {
            Ok(true) => {
                old.inspect(|old| self.delete_snapshots(old));
                self.start_actor(id, new, term, snapshot, 0);
            }
            Err(Error::OutcomeUnknown | Error::NotConfirmed { .. }) => {}
            Ok(false) | Err(_) => self.delete_snapshots(&new),
        }
        swapped
    }

    pub(super) async fn reconcile(&self, id: &Arc<str>, since: Instant) -> ReconcileResult {
        let claim = self.kind.claim(id)?;
        if let Some(cell) = self.cells.get(id) {
            let own = cell.claim();
            match &claim {
                Some(claim) if claim.is_same_instance(&own) => {
                    return self.reconcile_local(&cell, claim).await;
                }
                Some(claim) if own.outranks(claim) && cell.can_act() => {
                    return self
                        .reclaim(
                            &cell,
                            Some(claim),
                            self.epoch_after(claim.epoch.max(own.epoch)),
                        )
                        .await;
                }
                // The minority side of a partition has ended its instance and removed the claim.
                None if cell.can_act() && !self.was_recently_in_minority() => {
                    return self.reclaim(&cell, None, self.epoch_after(own.epoch)).await;
                }
                Some(claim) if claim.creation_id == own.creation_id => self.remove(id),
                Some(_) | None => {
                    self.remove(id);
                    expect_ready(
                        self.kind
                            .services
                            .presence
                            .hdel(self.kind.key("saved", &own.creation_id), own.epoch),
                    )?;
                }
            }
        }
        match claim {
            Some(claim) => self.reconcile_remote(id, &claim, since).await,
            None => Ok(true),
        }
    }

    /// Reconciles a claim that belongs to a running or exited local instance.
    async fn reconcile_local(
        &self,
        cell: &ActorCell<A>,
        claim: &PlacementClaim,
    ) -> ReconcileResult {
        match cell.exit() {
            None if cell.can_act() && *claim == cell.claim() => Ok(true),
            None => self.reclaim(cell, Some(claim), claim.epoch).await,
            // The actor may still run on the other side of a partition, whose host must find a
            // claim to outrank.
            Some(ExitReason::Ended) if claim.is_minority && self.was_recently_in_minority() => {
                Ok(self.stop.is_cancelled() && self.release(&cell.id, claim, true).await?)
            }
            Some(ExitReason::Ended) => self.end_actor(&cell.id, claim).await,
            Some(ExitReason::Failed(reason, MAX_FAILED_STARTS..)) => {
                self.end_failed(&cell.id, claim, &reason).await
            }
            Some(exit) if self.stop.is_cancelled() => {
                self.release(&cell.id, claim, exit == ExitReason::Moved)
                    .await
            }
            Some(ExitReason::Moved | ExitReason::Aborted) => {
                self.take_over(&cell.id, claim, 0).await
            }
            Some(ExitReason::Failed(reason, failures)) => {
                let is_taken = self.take_over(&cell.id, claim, failures).await?;
                if is_taken {
                    tracing::warn!(node = %claim.node, "the actor {:?} of kind {:?} is restarting from its last \
                        snapshot, because {reason}", cell.id, self.kind.name);
                }
                Ok(is_taken)
            }
        }
    }

    /// Reconciles a claim that has no local instance.
    async fn reconcile_remote(
        &self,
        id: &Arc<str>,
        claim: &PlacementClaim,
        since: Instant,
    ) -> ReconcileResult {
        let services = &self.kind.services;
        // The host rechecks all claims when it gets a new term.
        let Some(term) = services.term() else {
            return Ok(true);
        };
        if *claim.term == term.name {
            return if self.stop.is_cancelled() {
                self.release(id, claim, false).await
            } else {
                self.take_over(id, claim, 0).await
            };
        }
        if self.stop.is_cancelled() || self.live_terms.borrow().contains(&claim.term) {
            return Ok(true);
        }
        if services.is_lease_visible(&claim.term) {
            self.live_terms.borrow_mut().insert(claim.term.clone());
            return Ok(true);
        }
        if self
            .inherited
            .borrow()
            .contains(claim.to_string().as_bytes())
        {
            return Ok(true);
        }
        let can_take_over = since.elapsed() >= PREFERRED_HOST_WAIT
            || self.kind.preferred_host(id).as_ref() == Some(&services.me);
        Ok(can_take_over
            && (&*claim.term == RELEASED_TERM || services.has_term_ended(&claim.term).await?)
            && self.take_over(id, claim, 0).await?)
    }

    /// Resumes an in-memory instance under this node's current term.
    async fn reclaim(
        &self,
        cell: &ActorCell<A>,
        old: Option<&PlacementClaim>,
        epoch: u64,
    ) -> ReconcileResult {
        let Some(term) = self.kind.services.term() else {
            return Ok(true);
        };
        let mut new = self.new_claim(&term, epoch, cell.claim().creation_id);
        // Prevents two hosts from outranking each other alternately.
        new.is_minority &= epoch == cell.claim().epoch;
        let is_claimed = self.kind.swap_claim(&cell.id, old, Some(&new)).await?;
        if is_claimed {
            // The other side may have ended the actor as failed and set an expiry on its snapshots.
            drop(expect_ready(
                self.kind
                    .services
                    .presence
                    .persist(self.kind.key("saved", &new.creation_id)),
            ));
            cell.resume(new, term);
        }
        Ok(is_claimed)
    }

    /// Takes over an actor and restores it from its latest snapshot.
    async fn take_over(
        &self,
        id: &Arc<str>,
        old: &PlacementClaim,
        failures: u8,
    ) -> ReconcileResult {
        if self.kind.has_ended(old) {
            return self.end_actor(id, old).await;
        }
        let Some(term) = self.kind.services.term() else {
            return Ok(false);
        };
        let new = self.new_claim(&term, self.epoch_after(old.epoch), old.creation_id.clone());
        if !self.kind.swap_claim(id, Some(old), Some(&new)).await? {
            return Ok(false);
        }
        let snapshot = self.kind.latest_snapshot(old).unwrap_or_default();
        // If this fails because the node is full, the old snapshot remains.
        if !snapshot.is_empty() {
            drop(self.kind.write_snapshot(&new, &snapshot));
        }
        if &*old.term != RELEASED_TERM {
            drop(self.kind.publish(id, &EventHeader::Resumed, &[]));
        }
        self.start_actor(Arc::clone(id), new, term, snapshot, failures);
        Ok(true)
    }

    fn start_actor(
        &self,
        id: Arc<str>,
        claim: PlacementClaim,
        term: Arc<LeaseTerm>,
        snapshot: Bytes,
        failures: u8,
    ) {
        if let Ok((seating, _)) = Seating::parse(&snapshot)
            && let Some(pool) = &seating.pool
        {
            self.kind
                .update_listing(pool, &id, Some(seating.free_seats()));
        }
        self.remove(&id);
        let cell = Arc::new(ActorCell::new(
            Arc::clone(&id),
            Arc::clone(&self.kind),
            claim,
            term,
        ));
        if self.stop.is_cancelled() {
            cell.request_state(DesiredState::Abort);
        }
        self.cells.by_id.write().insert(id, Arc::clone(&cell));
        ActorTask {
            cell,
            cells: Arc::clone(&self.cells),
            snapshot,
            data: Arc::clone(&self.data),
            failures,
            exits: self.exits.clone(),
        }
        .start();
    }

    /// Releases an actor's claim so that another host can take over.
    async fn release(&self, id: &str, claim: &PlacementClaim, is_saved: bool) -> ReconcileResult {
        // The next host must have the snapshot before it sees the released claim.
        self.kind
            .services
            .presence
            .shared()
            .wait_for_replication()
            .await;
        let is_released = self
            .kind
            .swap_claim(
                id,
                Some(claim),
                Some(&PlacementClaim {
                    term: RELEASED_TERM.into(),
                    ..claim.clone()
                }),
            )
            .await?;
        if is_released {
            self.remove(id);
            if !is_saved {
                drop(self.kind.publish(id, &EventHeader::Resumed, &[]));
            }
        }
        Ok(is_released)
    }

    async fn end_actor(&self, id: &str, claim: &PlacementClaim) -> ReconcileResult {
        let has_ended = self.kind.swap_claim(id, Some(claim), None).await?;
        if has_ended {
            self.remove(id);
            self.delete_snapshots(claim);
        }
        Ok(has_ended)
    }

    async fn end_failed(&self, id: &str, claim: &PlacementClaim, reason: &str) -> ReconcileResult {
        if !self.kind.swap_claim(id, Some(claim), None).await? {
            return Ok(false);
        }
        let (kind, key) = (&self.kind, self.kind.key("saved", &claim.creation_id));
        tracing::error!(node = %claim.node, "the actor {id:?} of kind {:?} failed {MAX_FAILED_STARTS} times in a row and was \
            stopped, because {reason}. Its last snapshot is kept in the hash {key} for a week", kind.name);
        self.remove(id);
        let pool = kind
            .latest_snapshot(claim)
            .and_then(|snapshot| Seating::parse(&snapshot).ok()?.0.pool);
        pool.inspect(|pool| kind.update_listing(pool, id, None));
        expect_ready(
            kind.services
                .presence
                .expire(key, FAILED_SNAPSHOT_TTL_SECONDS),
        )?;
        kind.publish(
            id,
            &EventHeader::Ended {
                failure: Some(reason.to_owned()),
            },
            &[],
        )
        .map(|()| true)
    }

    fn new_claim(&self, term: &LeaseTerm, epoch: u64, creation_id: Box<str>) -> PlacementClaim {
        PlacementClaim {
            node: self.kind.services.me.clone(),
            term: term.name.as_str().into(),
            epoch,
            creation_id,
            is_minority: self.is_in_minority(),
        }
    }

    /// Returns the next epoch: even in a minority and odd otherwise, so that the two sides of a
    /// partition do not write snapshots to the same field.
    fn epoch_after(&self, epoch: u64) -> u64 {
        epoch + 1 + u64::from(epoch.is_multiple_of(2) == self.is_in_minority())
    }

    fn was_recently_in_minority(&self) -> bool {
        self.in_minority_at
            .get()
            .is_some_and(|at| at.elapsed() < HEAL_WINDOW)
    }

    pub(super) fn is_in_minority(&self) -> bool {
        self.kind
            .services
            .presence
            .shared()
            .read(|state, _| !state.sees_majority())
    }

    fn remove(&self, id: &str) {
        let cell = self.cells.by_id.write().remove(id);
        cell.inspect(|cell| cell.request_state(DesiredState::Abort));
    }

    fn delete_snapshots(&self, claim: &PlacementClaim) {
        drop(expect_ready(
            self.kind
                .services
                .presence
                .del(self.kind.key("saved", &claim.creation_id)),
        ));
    }
}

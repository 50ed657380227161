//! Actor placement and failover: reconciles one actor with its *claim*, the replicated record of
//! which node runs it.
//!
//! Invariant: an actor starts or resumes only after the leader has accepted a
//! claim that names this node's current *term* (the period for which the node has held its lease
//! without interruption). A claim update with an unknown outcome is therefore safe. If the update
//! takes effect later, the host finds a claim that names its term but has no running actor, and
//! claims the actor again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{NodeId, WallMs};
use headcount_locks::lease::LeaseTerm;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::SAVED_PREFIX;
use tokio::time::Instant;

use super::ActorHost;
use super::dispatch::CreateRequest;
use super::rebalance::MoveTarget;
use crate::actors::ActorError;
use crate::actors::calls::wire::{CallStatus, EventHeader};
use crate::actors::instance::cell::{
    ActorCell, DesiredState, ExitReason, Rejection, UnreadableSnapshot,
};
use crate::actors::instance::failed::FailureRecord;
use crate::actors::instance::supervision::{Failure, PanicCounts};
use crate::actors::instance::task::{ActorTask, Startup};
use crate::actors::placement::conflicts::Conflict;
use crate::actors::placement::epochs;
use crate::actors::placement::placement_record::{PlacementClaim, RELEASED_TERM};
use crate::actors::seats::seat_assignment::Seating;
use crate::actors::snapshots::discarded;
use crate::actors::snapshots::snapshot::Header;

/// How long other hosts wait for an actor's preferred host to take it over. Hosts without room
/// wait twice as long.
const PREFERRED_HOST_WAIT: Duration = Duration::from_secs(2);

/// How long a restarted host waits for another to take over the actors of its former process.
const RESTARTED_HOST_WAIT: Duration = Duration::from_millis(500);

/// Whether reconciliation is complete. Anything but `Ok(true)` is retried.
pub(super) type ReconcileResult = Result<bool, Error>;

impl ActorHost {
    pub(super) async fn create(
        &self,
        CreateRequest {
            id,
            snapshot,
            caller,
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
            Some(term) => match self.claim_and_start(id, snapshot, &caller, term).await {
                Ok(status) => status,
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
        caller: &NodeId,
        term: Arc<LeaseTerm>,
    ) -> Result<CallStatus, Error> {
        let done_if = |is_done| {
            if is_done {
                CallStatus::Done
            } else {
                Rejection::Moving.status()
            }
        };
        let old = self.kind.claim(&id)?;
        if let Some(old) = old.as_ref().filter(|old| !self.kind.has_ended(old)) {
            let cell = self.cells.get(&id);
            let exists = match cell.filter(|cell| cell.claim().is_same_instance(old)) {
                Some(cell) => !cell.is_stopping.load(Ordering::Acquire),
                // The local replica may not show yet that the actor has ended.
                None => self.kind.swap_claim(&id, Some(old), Some(old)).await?,
            };
            return Ok(done_if(exists));
        }
        if let Some(FailureRecord { reason, .. }) = FailureRecord::read(&self.kind, &id) {
            let id = id.to_string();
            let error = ActorError::Failed { id, reason };
            return Ok(CallStatus::Invalid(error.to_string()));
        }
        if self.status().room() == 0 {
            let reason = "its host is draining or at its capacity";
            return Ok(CallStatus::Retry(reason.to_owned()));
        }
        let services = &self.kind.services;
        let topology = services.topology();
        let creation_id =
            PlacementClaim::creation_id(services.unique_token(), topology.region_of(caller));
        // A pool's match has a snapshot, and an id that is never used again.
        let may_recur = snapshot.is_empty();
        let earlier = || {
            if may_recur {
                epochs::highest(&self.kind, &id)
            } else {
                0
            }
        };
        let new = self.new_claim(&term, epochs::after(earlier()), creation_id);
        if !snapshot.is_empty() {
            self.kind.write_snapshot(&new, &snapshot)?;
        }
        let swapped = self.acquire_claim(&id, old.as_ref(), &new).await;
        match swapped {
            Ok(true) => {
                old.inspect(|old| self.delete_snapshots(old));
                // Only now is the replica sure to have the record of an earlier actor with this id.
                if earlier() >= new.epoch {
                    // If this fails, the host finds its own claim without an actor, and retries.
                    drop(self.take_over(&id, &new, PanicCounts::default()).await);
                } else {
                    self.start_actor(id, new, term, snapshot, PanicCounts::default());
                }
            }
            Err(Error::OutcomeUnknown | Error::NotConfirmed { .. }) => self.schedule_sweep(),
            Ok(false) | Err(_) => self.delete_snapshots(&new),
        }
        swapped.map(done_if)
    }

    /// Replaces a claim with this host's. Meanwhile the actor counts towards the capacity.
    async fn acquire_claim(
        &self,
        id: &str,
        old: Option<&PlacementClaim>,
        new: &PlacementClaim,
    ) -> ReconcileResult {
        self.claims_in_flight.update(|count| count + 1);
        let swapped = self.kind.swap_claim(id, old, Some(new)).await;
        self.claims_in_flight.update(|count| count - 1);
        swapped
    }

    pub(super) async fn reconcile(&self, id: &Arc<str>, since: Instant) -> ReconcileResult {
        if let Some(conflict) = Conflict::read(&self.kind, id) {
            return Box::pin(self.resolve(id, conflict)).await;
        }
        let was_put_to_vote = self.partitions.borrow_mut().conflicts.remove(id).is_some();
        let claim = self.kind.claim(id)?;
        // The winner of a vote keeps the loser's state.
        if let (Some(cell), Some(claim), false) = (self.cells.get(id), &claim, was_put_to_vote)
            && let own = cell.claim()
            && cell.can_act()
            && !claim.is_same_instance(&own)
        {
            let reason = format!("{} has taken it over", claim.node);
            discarded::keep(&self.kind, id, &own, &cell.last_snapshot(), &reason);
        }
        if !claim.as_ref().is_some_and(PlacementClaim::is_asleep) {
            self.sleepers.borrow_mut().forget(id);
        }
        let outcome = self.reconcile_with(id, claim, since).await;
        if outcome == Ok(true) {
            self.missing_copies.borrow_mut().forget(id);
        }
        outcome
    }

    async fn reconcile_with(
        &self,
        id: &Arc<str>,
        claim: Option<PlacementClaim>,
        since: Instant,
    ) -> ReconcileResult {
        if let Some(cell) = self.cells.get(id) {
            let own = cell.claim();
            match &claim {
                Some(claim) if claim.is_same_instance(&own) => {
                    return self.reconcile_local(&cell, claim).await;
                }
                Some(claim) if claim.creation_id == own.creation_id => self.remove(id),
                // The removal of a failed actor's claim had an unknown outcome.
                None if let Some(record) = FailureRecord::read(&self.kind, id)
                    && record.creation_id == own.creation_id =>
                {
                    return self.report_failed(id, &own, &record.reason);
                }
                Some(_) | None => {
                    self.remove(id);
                    self.kind
                        .services
                        .store
                        .hdel(self.kind.key(SAVED_PREFIX, &own.creation_id), own.epoch)?;
                }
            }
        }
        let Some(claim) = claim else {
            // An operator has discarded an actor that no host could restore.
            if self.cells.unreadable.lock().remove(id).is_some() {
                self.schedule_sweep();
            }
            return Ok(true);
        };
        self.reconcile_remote(id, &claim, since).await
    }

    /// Reconciles a claim that belongs to a running or exited local instance.
    async fn reconcile_local(&self, cell: &ActorCell, claim: &PlacementClaim) -> ReconcileResult {
        let exit = cell.exit();
        if exit.is_some() {
            cell.replace_pointer();
        }
        match exit {
            None if cell.can_act() && *claim == cell.claim() => self.renew(cell, claim).await,
            None => self.reclaim(cell, claim).await,
            Some(ExitReason::Ended) => self.end_actor(&cell.id, claim).await,
            Some(ExitReason::Unreadable(error)) => self.pass_on(&cell.id, claim, error).await,
            Some(ExitReason::Failed(failure)) => self.supervise(&cell.id, claim, &failure).await,
            Some(exit @ (ExitReason::Moved | ExitReason::Aborted)) => {
                let is_saved = exit == ExitReason::Moved;
                if self.stop.is_cancelled() {
                    return self.release(&cell.id, claim, &claim.node, is_saved).await;
                }
                let target = self
                    .moves
                    .borrow()
                    .get(&cell.id)
                    .map(|it| it.target.clone());
                let store = &self.kind.services.store;
                match target {
                    Some(MoveTarget::Evacuation(target)) => {
                        self.release(&cell.id, claim, &target, is_saved).await
                    }
                    // Rebalancing and sleep are optional, so they must not risk the snapshot.
                    Some(MoveTarget::Host(target)) if store.confirm_replication().await => {
                        self.release(&cell.id, claim, &target, is_saved).await
                    }
                    Some(MoveTarget::Sleep) if is_saved && store.confirm_replication().await => {
                        self.fall_asleep(&cell.id, claim).await
                    }
                    Some(_) | None => {
                        self.take_over(&cell.id, claim, PanicCounts::default())
                            .await
                    }
                }
            }
        }
    }

    /// Restarts an actor that has panicked once its backoff is over, or stops it.
    async fn supervise(
        &self,
        id: &Arc<str>,
        claim: &PlacementClaim,
        failure: &Failure,
    ) -> ReconcileResult {
        let Some(restart_at) = failure.restart_at else {
            return self.end_failed(id, claim, &failure.reason).await;
        };
        if self.stop.is_cancelled() {
            return self.release(id, claim, &claim.node, false).await;
        }
        if Instant::now() < restart_at || !self.take_over(id, claim, failure.counts).await? {
            return Ok(false);
        }
        self.kind
            .counters()
            .restarts
            .fetch_add(1, Ordering::Relaxed);
        tracing::warn!(node = %claim.node, "the actor {id:?} of kind {:?} is restarting from its last snapshot, \
            because {}", self.kind.name, failure.reason.escape_debug());
        Ok(true)
    }

    /// Releases an actor whose snapshot this host cannot read. The host does not claim it again
    /// until the snapshot has changed.
    async fn pass_on(
        &self,
        id: &Arc<str>,
        claim: &PlacementClaim,
        error: Box<str>,
    ) -> ReconcileResult {
        let is_retry = self.last_unreadable.lock().replace(Arc::clone(id)).as_ref() == Some(id);
        if !is_retry && self.cells.unreadable.lock().is_empty() {
            tracing::error!(node = %claim.node, "this node cannot read the snapshot of the actor {id:?} of kind \
                {:?}, which waits for a host that can; further such actors are only counted: {:.300}",
                self.kind.name, error.escape_debug().to_string());
        }
        let hash = self.snapshot_hash(claim);
        let snapshot = UnreadableSnapshot {
            hash,
            error,
            tried_at: Instant::now(),
        };
        self.cells
            .unreadable
            .lock()
            .insert(Arc::clone(id), snapshot);
        let hosts = self.hosts();
        let next = hosts.for_actor(&self.kind, id, claim, Some(&claim.node));
        self.release(id, claim, next.unwrap_or(&claim.node), true)
            .await
    }

    fn snapshot_hash(&self, claim: &PlacementClaim) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.kind.latest_snapshot(claim).unwrap_or_default())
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
                self.release(id, claim, &claim.node, false).await
            } else {
                self.take_over(id, claim, PanicCounts::default()).await
            };
        }
        if self.stop.is_cancelled() || self.live_terms.borrow().contains(&claim.term) {
            return Ok(true);
        }
        if claim.has_host() && services.is_lease_visible(&claim.term) {
            self.live_terms.borrow_mut().insert(claim.term.clone());
            return Ok(true);
        }
        let text = claim.to_string();
        if (self.cold_start.time_left(services, text.as_bytes())).is_some() {
            return Ok(true);
        }
        if claim.is_asleep() {
            return self.reconcile_asleep(id, claim).await;
        }
        let unreadable = (self.cells.unreadable.lock().get(id)).map(|it| (it.hash, it.tried_at));
        if let Some((hash, tried_at)) = unreadable
            && hash == self.snapshot_hash(claim)
        {
            match self.runner.retry_unreadable_after {
                None => return Ok(true),
                Some(delay) if tried_at.elapsed() < delay => return Ok(false),
                Some(_) => {}
            }
        }
        // The second check sees the claims that were begun while this one waited.
        Ok(self.should_take_over(id, claim, since)
            && (&*claim.term == RELEASED_TERM || services.has_term_ended(&claim.term).await?)
            && self.should_take_over(id, claim, since)
            && self.take_over(id, claim, PanicCounts::default()).await?)
    }

    /// Whether it is this host's turn to take over an actor that has had no host for a while.
    fn should_take_over(&self, id: &str, claim: &PlacementClaim, since: Instant) -> bool {
        if self.is_stalled() {
            return false;
        }
        let me = &self.kind.services.me;
        // Its host may still have the instance, and is about to get a new lease.
        let store = &self.kind.services.store;
        if claim.has_host() && store.read(|view| view.may_be_rejoining(&claim.node)) {
            return false;
        }
        let hosts = self.hosts();
        let has_room = self.status().room() > 0;
        let wait = if !has_room {
            2 * PREFERRED_HOST_WAIT
        } else if claim.has_host() && claim.node == *me {
            // A host that has missed a quick restart waits for this node to resume its instance.
            RESTARTED_HOST_WAIT
        } else {
            PREFERRED_HOST_WAIT
        };
        if since.elapsed() >= wait {
            return true;
        }
        // A released claim names the host that is to take over. Otherwise its node has failed, but
        // may still be listed as a host.
        let preferred = if &*claim.term == RELEASED_TERM && hosts.has_room(|it| *it == claim.node) {
            &claim.node
        } else {
            (hosts.for_actor(&self.kind, id, claim, Some(&claim.node))).unwrap_or(me)
        };
        preferred == me && (has_room || !hosts.has_room(|node| node != me))
    }

    /// Resumes an in-memory instance under this node's current term.
    async fn reclaim(&self, cell: &ActorCell, old: &PlacementClaim) -> ReconcileResult {
        let Some(term) = self.kind.services.term() else {
            return Ok(true);
        };
        // A successor may have been lost with its claim, after it has used a higher epoch.
        let epoch = match epochs::highest(&self.kind, &cell.id) {
            highest if highest > old.epoch => epochs::after(highest),
            _ => old.epoch,
        };
        let new = self.new_claim(&term, epoch, old.creation_id.clone());
        let is_claimed = self
            .kind
            .swap_claim(&cell.id, Some(old), Some(&new))
            .await?;
        if is_claimed {
            // The other side may have ended the actor as failed and set an expiry on its snapshots.
            drop(
                self.kind
                    .services
                    .store
                    .persist(self.kind.key(SAVED_PREFIX, &new.creation_id)),
            );
            drop(FailureRecord::remove(&self.kind, &cell.id));
            // If the other side has ended the actor, this claim survives the heal, and so must its
            // snapshot. The next host would otherwise begin it blank.
            if self.kind.services.store.proceeded_at().is_some() {
                drop(self.kind.rewrite_snapshot(old));
            }
            cell.resume(new, term);
        }
        Ok(is_claimed)
    }

    /// Takes over an actor and restores it from its latest snapshot.
    pub(super) async fn take_over(
        &self,
        id: &Arc<str>,
        old: &PlacementClaim,
        failures: PanicCounts,
    ) -> ReconcileResult {
        if self.kind.has_ended(old) {
            return self.end_actor(id, old).await;
        }
        let Some(mut fetched) = self.fetch_snapshot(id, old).await? else {
            return Ok(false);
        };
        let Some(term) = self.kind.services.term() else {
            return Ok(false);
        };
        let epoch = epochs::after(
            self.kind
                .highest_epoch(old)
                .max(epochs::highest(&self.kind, id)),
        );
        let new = self.new_claim(&term, epoch, old.creation_id.clone());
        if !self.acquire_claim(id, Some(old), &new).await? {
            return Ok(false);
        }
        // If a heal has come in between, the vote needs the snapshots of both sides.
        if Conflict::read(&self.kind, id).is_some() {
            return Ok(false);
        }
        // The previous host may have died while it was stopping the actor as failed.
        let key = self.kind.key(SAVED_PREFIX, &new.creation_id);
        drop(self.kind.services.store.persist(key));
        // Changing the claim has brought the replica up to date.
        if self.kind.nearest_snapshot(old).unwrap_or_default() != fetched.stored {
            let Some(current) = self.fetch_snapshot(id, &new).await? else {
                return Ok(false);
            };
            fetched = current;
        }
        let snapshot = fetched.into_snapshot(&self.kind, old);
        // This replaces the old snapshot, which remains after an error.
        if !snapshot.is_empty() {
            drop(self.kind.store_snapshot(&new, &snapshot, true));
        }
        if old.has_host() {
            drop(self.kind.publish(id, &EventHeader::Resumed, &[]));
        }
        tracing::debug!(node = %new.node, "restores {id:?} of kind {:?} from its last snapshot", self.kind.name);
        self.start_actor(Arc::clone(id), new, term, snapshot, failures);
        Ok(true)
    }

    fn start_actor(
        &self,
        id: Arc<str>,
        claim: PlacementClaim,
        term: Arc<LeaseTerm>,
        snapshot: Bytes,
        failures: PanicCounts,
    ) {
        if let Ok((seating, _)) = Seating::parse(&snapshot) {
            self.kind.set_listed(&id, &seating, true);
        }
        self.remove(&id);
        self.cells.unreadable.lock().remove(&id);
        let topology = self.kind.services.topology();
        if claim
            .region()
            .is_some_and(|region| Some(region) != topology.zone.region())
        {
            self.displaced.borrow_mut().insert(Arc::clone(&id));
        }
        let cell = Arc::new(ActorCell::new(
            Arc::clone(&id),
            Arc::clone(&self.kind),
            claim,
            term,
            self.runner.thread.clone(),
        ));
        cell.allowance.reset(&snapshot);
        if self.stop.is_cancelled() {
            cell.request_state(DesiredState::Abort);
        }
        self.cells.by_id.write().insert(id, Arc::clone(&cell));
        let startup = Startup {
            snapshot,
            data: Arc::clone(&self.data),
        };
        (self.runner.start)(ActorTask::new(cell, startup, failures, self.exits.clone()));
    }

    /// Releases an actor's claim so that another host can take over, preferably `next`.
    async fn release(
        &self,
        id: &str,
        claim: &PlacementClaim,
        next: &NodeId,
        is_saved: bool,
    ) -> ReconcileResult {
        // The next host must have the snapshot before it sees the released claim.
        self.kind.services.store.wait_for_full_replication().await;
        let is_released = self
            .kind
            .swap_claim(
                id,
                Some(claim),
                Some(&PlacementClaim {
                    node: next.clone(),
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

    /// Gives up the claim of an actor whose final snapshot has been replicated.
    async fn fall_asleep(&self, id: &str, claim: &PlacementClaim) -> ReconcileResult {
        let snapshot = self.kind.latest_snapshot(claim).unwrap_or_default();
        let alarm = Header::parse(&snapshot).ok().and_then(|it| it.alarm);
        let asleep = PlacementClaim {
            term: PlacementClaim::sleeping_term(alarm.map(WallMs)),
            ..claim.clone()
        };
        let is_asleep = self.kind.swap_claim(id, Some(claim), Some(&asleep)).await?;
        if is_asleep {
            self.remove(id);
        }
        Ok(is_asleep)
    }

    async fn end_actor(&self, id: &str, claim: &PlacementClaim) -> ReconcileResult {
        let removed = self.kind.swap_claim(id, Some(claim), None).await;
        let has_ended = removed.inspect_err(|_| self.schedule_sweep())?;
        if has_ended {
            self.remove(id);
            self.delete_snapshots(claim);
            drop(FailureRecord::remove(&self.kind, id));
        }
        Ok(has_ended)
    }

    /// Passes on an actor that keeps panicking, or stops it if that has been tried.
    async fn end_failed(&self, id: &str, claim: &PlacementClaim, reason: &str) -> ReconcileResult {
        let kind = &self.kind;
        if kind.is_matchmaker() {
            // It has no state, and the next player creates another.
            return self.end_actor(id, claim).await;
        }
        if kind.restore_obstacle(claim).is_some() {
            // No other host would do better, and this one is not at fault.
            return Ok(FailureRecord::replace_claim(kind, id, claim, reason).await?
                && self.report_failed(id, claim, reason)?);
        }
        self.failed_at.set(Some(Instant::now()));
        let hosts = self.hosts();
        let next = hosts.for_actor(kind, id, claim, Some(&claim.node));
        if let Some(next) =
            next.filter(|_| hosts.all_have_status() && !FailureRecord::is_final(kind, id, claim))
        {
            FailureRecord::write(kind, id, claim, reason, false)?;
            let is_released = self.release(id, claim, next, false).await?;
            if is_released {
                tracing::warn!(node = %claim.node, "the actor {id:?} of kind {:?} keeps failing on this node and is \
                    moving to {next}, because {}", kind.name, reason.escape_debug());
            }
            return Ok(is_released);
        }
        Ok(FailureRecord::replace_claim(kind, id, claim, reason).await?
            && self.report_failed(id, claim, reason)?)
    }

    /// Completes the stop of a failed actor whose claim has been removed.
    pub(super) fn report_failed(
        &self,
        id: &str,
        claim: &PlacementClaim,
        reason: &str,
    ) -> ReconcileResult {
        let kind = &self.kind;
        tracing::error!(node = %kind.services.me, "the actor {id:?} of kind {:?} has failed and was \
            stopped, because {}. Its last snapshot is kept for a week, and ACTORS RESTART starts it again",
            kind.name, reason.escape_debug());
        self.remove(id);
        if let Some(seating) = kind.stored_seating(claim) {
            kind.set_listed(id, &seating, false);
        }
        kind.publish(
            id,
            &EventHeader::Ended {
                failure: Some(reason.to_owned()),
            },
            &[],
        )
        .map(|()| true)
    }

    pub(super) fn new_claim(
        &self,
        term: &LeaseTerm,
        epoch: u64,
        creation_id: Box<str>,
    ) -> PlacementClaim {
        PlacementClaim {
            node: self.kind.services.me.clone(),
            term: term.name.as_str().into(),
            epoch,
            creation_id,
            is_doubtful: false,
        }
    }

    pub(super) fn remove(&self, id: &str) {
        self.moves.borrow_mut().remove(id);
        self.displaced.borrow_mut().remove(id);
        self.partitions.borrow_mut().unrenewed.remove(id);
        let cell = self.cells.by_id.write().remove(id);
        cell.inspect(|cell| cell.request_state(DesiredState::Abort));
    }

    pub(super) fn delete_snapshots(&self, claim: &PlacementClaim) {
        drop(
            self.kind
                .services
                .store
                .del(self.kind.key(SAVED_PREFIX, &claim.creation_id)),
        );
    }
}

//! Actor placement and failover: reconciles one actor with its claim.
//!
//! Invariant: an actor starts or resumes only after the claim's home node has accepted a claim with this node's current
//! term. An update with an unknown outcome is therefore safe: if it appears later, it names this term without a running
//! actor, and the actor is claimed again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::{Error, Presence as _};
use tokio::time::Instant;

use super::Host;
use super::dispatch::Creation;
use crate::game::actors::Hosted;
use crate::game::actors::cell::{Cell, Exit, Wish};
use crate::game::actors::placement_record::{Claim, VACANT};
use crate::game::actors::seat_assignment::Seating;
use crate::game::actors::task::Run;
use crate::game::actors::wire::{News, Verdict};
use crate::game::lease::at_once;
use crate::game::lease::renewal::Term;

/// How long other hosts wait for an actor's preferred host to take it over.
const PRECEDENCE: Duration = Duration::from_secs(2);

/// How long hosts may need to see each other's claims after a partition heals.
const HEALING: Duration = Duration::from_secs(30);

/// The number of consecutive failed starts after which an actor is ended.
const TRIES: u8 = 3;

/// How long the snapshot of such an actor is kept, in seconds.
const KEPT_SECONDS: i64 = 7 * 24 * 60 * 60;

/// Whether reconciliation is complete. Anything but `Ok(true)` is retried.
type Settled = Result<bool, Error>;

impl<A: Hosted> Host<A> {
    pub(super) async fn create(&self, Creation { id, save, owed }: Creation) {
        let verdict = match self.kind.site.term().filter(|_| !self.stop.is_cancelled()) {
            None => Verdict::Later("its host has no lease".to_owned()),
            Some(term) => match self.claim_first(id, save, term).await {
                Ok(true) => Verdict::Done,
                Ok(false) => Verdict::moving(),
                Err(error @ Error::OutcomeUnknown) => Verdict::Failed(error.to_string()),
                Err(error) => Verdict::Later(error.to_string()),
            },
        };
        verdict.give(owed, &[]);
    }

    async fn claim_first(&self, id: Arc<str>, save: Bytes, term: Arc<Term>) -> Settled {
        let old = self.kind.claim(&id)?;
        if old.as_ref().is_some_and(|old| !self.kind.has_ended(old)) {
            return Ok(true);
        }
        let new = self.claim(&term, 1, self.kind.site.token().into());
        if !save.is_empty() {
            self.kind.save(&new, &save)?;
        }
        let swapped = self.kind.swap(&id, old.as_ref(), Some(&new)).await;
        match swapped {
            Ok(true) => {
                old.inspect(|old| self.drop_saves(old));
                self.begin(id, new, term, save, 0);
            }
            Err(Error::OutcomeUnknown | Error::NotConfirmed { .. }) => {}
            Ok(false) | Err(_) => self.drop_saves(&new),
        }
        swapped
    }

    pub(super) async fn settle(&self, id: &Arc<str>, since: Instant) -> Settled {
        let claim = self.kind.claim(id)?;
        if let Some(cell) = self.cells.get(id) {
            let own = cell.claim();
            match &claim {
                Some(claim) if claim.is_same_run(&own) => return self.settle_own(&cell, claim).await,
                Some(claim) if own.outranks(claim) && cell.may_act() => {
                    return self.reclaim(&cell, Some(claim), self.epoch_after(claim.epoch.max(own.epoch))).await;
                }
                // The minority side of a partition has ended its instance and removed the claim.
                None if cell.may_act() && !self.was_in_minority_lately() => {
                    return self.reclaim(&cell, None, self.epoch_after(own.epoch)).await;
                }
                Some(claim) if claim.birth == own.birth => self.remove(id),
                Some(_) | None => {
                    self.remove(id);
                    at_once(self.kind.site.presence.hdel(self.kind.key("saved", &own.birth), own.epoch))?;
                }
            }
        }
        match claim {
            Some(claim) => self.settle_other(id, &claim, since).await,
            None => Ok(true),
        }
    }

    /// Reconciles a claim that belongs to a running or exited local instance.
    async fn settle_own(&self, cell: &Cell<A>, claim: &Claim) -> Settled {
        match cell.exit() {
            None if cell.may_act() && *claim == cell.claim() => Ok(true),
            None => self.reclaim(cell, Some(claim), claim.epoch).await,
            // The actor may still run on the other side of a partition, whose host must find a claim to outrank.
            Some(Exit::Ended) if claim.is_doubtful && self.was_in_minority_lately() => {
                Ok(self.stop.is_cancelled() && self.release(&cell.id, claim, true).await?)
            }
            Some(Exit::Ended) => self.end(&cell.id, claim).await,
            Some(Exit::Failed(words, TRIES..)) => self.give_up(&cell.id, claim, &words).await,
            Some(exit) if self.stop.is_cancelled() => self.release(&cell.id, claim, exit == Exit::Moved).await,
            Some(Exit::Moved | Exit::Vanished) => self.take(&cell.id, claim, 0).await,
            Some(Exit::Failed(words, failures)) => {
                let is_taken = self.take(&cell.id, claim, failures).await?;
                if is_taken {
                    tracing::warn!(node = %claim.node, "the actor {:?} of kind {:?} is restarting from its last \
                        snapshot, because {words}", cell.id, self.kind.name);
                }
                Ok(is_taken)
            }
        }
    }

    /// Reconciles a claim that has no local instance.
    async fn settle_other(&self, id: &Arc<str>, claim: &Claim, since: Instant) -> Settled {
        let site = &self.kind.site;
        // The host rechecks all claims when it gets a new term.
        let Some(term) = site.term() else { return Ok(true) };
        if *claim.term == term.name {
            return if self.stop.is_cancelled() {
                self.release(id, claim, false).await
            } else {
                self.take(id, claim, 0).await
            };
        }
        if self.stop.is_cancelled() || self.terms.borrow().contains(&claim.term) {
            return Ok(true);
        }
        if site.sees_lease(&claim.term) {
            self.terms.borrow_mut().insert(claim.term.clone());
            return Ok(true);
        }
        if self.inherited.borrow().contains(claim.to_string().as_bytes()) {
            return Ok(true);
        }
        let is_turn = since.elapsed() >= PRECEDENCE || self.kind.host_for(id).as_ref() == Some(&site.me);
        Ok(is_turn && (&*claim.term == VACANT || site.has_ended(&claim.term).await?) && self.take(id, claim, 0).await?)
    }

    /// Resumes an in-memory instance under this node's current term.
    async fn reclaim(&self, cell: &Cell<A>, old: Option<&Claim>, epoch: u64) -> Settled {
        let Some(term) = self.kind.site.term() else { return Ok(true) };
        let mut new = self.claim(&term, epoch, cell.claim().birth);
        // Prevents two hosts from outranking each other alternately.
        new.is_doubtful &= epoch == cell.claim().epoch;
        let is_claimed = self.kind.swap(&cell.id, old, Some(&new)).await?;
        if is_claimed {
            // The other side may have ended the actor as failed and set an expiry on its snapshots.
            drop(at_once(self.kind.site.presence.persist(self.kind.key("saved", &new.birth))));
            cell.resume(new, term);
        }
        Ok(is_claimed)
    }

    /// Takes over an actor and restores it from its latest snapshot.
    async fn take(&self, id: &Arc<str>, old: &Claim, failures: u8) -> Settled {
        if self.kind.has_ended(old) {
            return self.end(id, old).await;
        }
        let Some(term) = self.kind.site.term() else { return Ok(false) };
        let new = self.claim(&term, self.epoch_after(old.epoch), old.birth.clone());
        if !self.kind.swap(id, Some(old), Some(&new)).await? {
            return Ok(false);
        }
        let save = self.kind.saved(old).unwrap_or_default();
        // If this fails because the node is full, the old snapshot remains.
        if !save.is_empty() {
            drop(self.kind.save(&new, &save));
        }
        if &*old.term != VACANT {
            drop(self.kind.publish(id, &News::Resumed, &[]));
        }
        self.begin(Arc::clone(id), new, term, save, failures);
        Ok(true)
    }

    fn begin(&self, id: Arc<str>, claim: Claim, term: Arc<Term>, save: Bytes, failures: u8) {
        if let Ok((seating, _)) = Seating::parse(&save)
            && let Some(pool) = &seating.pool
        {
            self.kind.list(pool, &id, Some(seating.free()));
        }
        self.remove(&id);
        let cell = Arc::new(Cell::new(Arc::clone(&id), Arc::clone(&self.kind), claim, term));
        if self.stop.is_cancelled() {
            cell.wish(Wish::Vanish);
        }
        self.cells.by_id.write().insert(id, Arc::clone(&cell));
        Run { cell, save, data: Arc::clone(&self.data), failures, exits: self.exits.clone() }.start();
    }

    /// Releases an actor's claim so that another host can take over.
    async fn release(&self, id: &str, claim: &Claim, is_saved: bool) -> Settled {
        // The next host must have the snapshot before it sees the released claim.
        self.kind.site.presence.shared().spread().await;
        let is_released =
            self.kind.swap(id, Some(claim), Some(&Claim { term: VACANT.into(), ..claim.clone() })).await?;
        if is_released {
            self.remove(id);
            if !is_saved {
                drop(self.kind.publish(id, &News::Resumed, &[]));
            }
        }
        Ok(is_released)
    }

    async fn end(&self, id: &str, claim: &Claim) -> Settled {
        let has_ended = self.kind.swap(id, Some(claim), None).await?;
        if has_ended {
            self.remove(id);
            self.drop_saves(claim);
        }
        Ok(has_ended)
    }

    async fn give_up(&self, id: &str, claim: &Claim, words: &str) -> Settled {
        if !self.kind.swap(id, Some(claim), None).await? {
            return Ok(false);
        }
        let (kind, key) = (&self.kind, self.kind.key("saved", &claim.birth));
        tracing::error!(node = %claim.node, "the actor {id:?} of kind {:?} failed {TRIES} times in a row and was \
            stopped, because {words}. Its last snapshot is kept in the hash {key} for a week", kind.name);
        self.remove(id);
        let pool = kind.saved(claim).and_then(|save| Seating::parse(&save).ok()?.0.pool);
        pool.inspect(|pool| kind.list(pool, id, None));
        at_once(kind.site.presence.expire(key, KEPT_SECONDS))?;
        kind.publish(id, &News::Ended { failure: Some(words.to_owned()) }, &[]).map(|()| true)
    }

    fn claim(&self, term: &Term, epoch: u64, birth: Box<str>) -> Claim {
        Claim {
            node: self.kind.site.me.clone(),
            term: term.name.as_str().into(),
            epoch,
            birth,
            is_doubtful: self.is_in_minority(),
        }
    }

    /// Returns the next epoch: even in a minority and odd otherwise, so that the two sides of a partition do not write
    /// snapshots to the same field.
    fn epoch_after(&self, epoch: u64) -> u64 {
        epoch + 1 + u64::from(epoch.is_multiple_of(2) == self.is_in_minority())
    }

    fn was_in_minority_lately(&self) -> bool {
        self.in_minority_at.get().is_some_and(|at| at.elapsed() < HEALING)
    }

    pub(super) fn is_in_minority(&self) -> bool {
        self.kind.site.presence.shared().read(|state, _| !state.sees_most())
    }

    fn remove(&self, id: &str) {
        let cell = self.cells.by_id.write().remove(id);
        cell.inspect(|cell| cell.wish(Wish::Vanish));
    }

    fn drop_saves(&self, claim: &Claim) {
        drop(at_once(self.kind.site.presence.del(self.kind.key("saved", &claim.birth))));
    }
}

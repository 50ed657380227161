//! Passivation: an idle actor *sleeps*, which leaves only its claim and its snapshot.
//!
//! Falling asleep is a move to no host. The claim of a sleeping actor holds the time of its alarm,
//! and every host schedules that, so no failure can lose it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use headcount_cluster::WallMs;
use headcount_presence::Change;
use tokio::time::Instant;

use super::placement::ReconcileResult;
use super::rebalance::{MoveTarget, PlannedMove};
use super::{ActorHost, PendingIds};
use crate::actors::instance::supervision::PanicCounts;
use crate::actors::placement::placement_record::PlacementClaim;

/// The maximum number of actors that fall asleep in one round.
const MAX_SLEEPS_PER_ROUND: usize = 5_000;

/// How long other hosts leave an alarm to the preferred one.
const ALARM_TAKEOVER_DELAY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Sleepers {
    /// The sleeping actors for which a call has arrived.
    called: BTreeSet<Arc<str>>,
    /// When to look at each sleeping actor that has an alarm.
    due: BTreeMap<Arc<str>, WallMs>,
    by_time: BTreeSet<(WallMs, Arc<str>)>,
}

impl Sleepers {
    /// Notes that an actor is not asleep.
    pub(super) fn forget(&mut self, id: &str) {
        self.called.remove(id);
        self.unschedule(id);
    }

    fn schedule(&mut self, id: &Arc<str>, at: WallMs) {
        self.due.insert(Arc::clone(id), at);
        self.by_time.insert((at, Arc::clone(id)));
    }

    fn unschedule(&mut self, id: &str) {
        if let Some((id, at)) = self.due.remove_entry(id) {
            self.by_time.remove(&(at, id));
        }
    }
}

impl ActorHost {
    /// Updates the number of sleeping actors after a claim has changed.
    pub(super) fn count_sleeper(&self, change: &Change) {
        let [old, new] = [&change.old, &change.new].map(|it| u64::from(is_asleep(it.as_deref())));
        let asleep = &self.kind.counters().asleep;
        asleep.store((asleep.load(Relaxed) + new).saturating_sub(old), Relaxed);
    }

    /// Sets that number from all claims.
    pub(super) fn recount_sleepers(&self, claims: &[Change]) {
        let count = claims
            .iter()
            .filter(|it| is_asleep(it.new.as_deref()))
            .count();
        self.kind.counters().asleep.store(count as u64, Relaxed);
    }

    /// Asks the actors that have been idle for their timeout to sleep.
    pub(super) fn passivate_idle_actors(&self) {
        let Some(timeout) = self.runner.idle_timeout else {
            return;
        };
        let mut allowed = MAX_SLEEPS_PER_ROUND;
        let now = Instant::now();
        for (id, cell) in self.cells.by_id.read().iter() {
            if cell.idle_time(now) >= timeout && allowed > 0 && cell.request_sleep() {
                allowed -= 1;
                let planned = PlannedMove::new(MoveTarget::Sleep);
                self.moves.borrow_mut().insert(Arc::clone(id), planned);
            }
        }
    }

    /// Marks the sleeping actors that have been called or whose alarm is due.
    pub(super) fn mark_waking(&self, pending: &mut PendingIds) {
        let mut sleepers = self.sleepers.borrow_mut();
        let mut mark = |id: Arc<str>| _ = pending.entry(id).or_insert_with(Instant::now);
        for id in std::mem::take(&mut *self.cells.wake_requests.lock()) {
            sleepers.called.insert(Arc::clone(&id));
            mark(id);
        }
        let now = self.kind.services.store.now();
        while let Some((_, id)) = sleepers.by_time.first().filter(|(at, _)| *at <= now) {
            let id = Arc::clone(id);
            sleepers.unschedule(&id);
            mark(id);
        }
    }

    /// Wakes an actor if it is this host's turn, or else schedules its alarm.
    pub(super) async fn reconcile_asleep(
        &self,
        id: &Arc<str>,
        claim: &PlacementClaim,
    ) -> ReconcileResult {
        self.sleepers.borrow_mut().unschedule(id);
        if !self.sleepers.borrow().called.contains(id) {
            let Some(mut at) = claim.alarm() else {
                return Ok(true);
            };
            let services = &self.kind.services;
            let now = services.store.now();
            if at <= now
                && self.hosts().for_actor(&self.kind, id, claim, None) != Some(&services.me)
            {
                // After downtime, all hosts find the alarm long overdue.
                at = (at.max(self.started_at)).plus_ms(ALARM_TAKEOVER_DELAY.as_millis() as u64);
            }
            if at > now {
                self.sleepers.borrow_mut().schedule(id, at);
                return Ok(true);
            }
        }
        self.take_over(id, claim, PanicCounts::default()).await
    }
}

fn is_asleep(claim: Option<&[u8]>) -> bool {
    claim
        .and_then(PlacementClaim::parse)
        .is_some_and(|it| it.is_asleep())
}

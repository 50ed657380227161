//! Admission in a cluster, where nodes take turns through a lock for each roster.
//!
//! The holder sees every session that earlier holders have added. It may also still see sessions
//! that have ended, which can only make it refuse.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_cluster::platform::spawner::Spawner;
use headcount_locks::Lock;
use headcount_locks::lease::Leases;
use headcount_presence::types::reserved_keys::ADMISSION_LOCK_PREFIX;
use headcount_presence::{ClusterPresence, Error, Result, Tracking as _, TryAgain};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::queue::{Decision, Queue, Queues, Request};

/// How many requests are decided before the node's other tasks run.
const REQUESTS_PER_SLICE: usize = 128;

/// How many slices are decided before other nodes get the lock.
const SLICES_PER_TURN: usize = 8;

/// How often a node that waits for the lock checks whether the roster has become full.
const FULL_CHECK_INTERVAL: Duration = Duration::from_millis(10);

const NOT_DECIDED: Error = Error::TryAgain(TryAgain::SeatNotDecided);

pub(crate) struct ClusterAdmission {
    presence: ClusterPresence,
    leases: Arc<Leases>,
    node_thread: Spawner,
    queues: Queues,
}

impl ClusterAdmission {
    pub(crate) fn new(
        presence: ClusterPresence,
        leases: &Arc<Leases>,
        node_thread: Spawner,
    ) -> Self {
        Self {
            presence,
            leases: Arc::clone(leases),
            node_thread,
            queues: Queues::default(),
        }
    }

    pub(super) async fn admit(self: &Arc<Self>, roster: &str, request: Request) -> Decision {
        if self.is_full(roster, &request).await? {
            return Ok(None);
        }
        let decision = self.queues.wait(roster, request, |queue| {
            let admission = Arc::clone(self);
            (self.node_thread).spawn(async move || admission.serve(queue).await);
        });
        let home_wait = (self.presence.shared()).read(|state, _| state.limits().home_wait);
        let waited = timeout(home_wait, decision).await;
        waited.unwrap_or(Err(NOT_DECIDED))
    }

    async fn serve(&self, mut queue: Queue) {
        let name = format!("{ADMISSION_LOCK_PREFIX}{}", queue.roster);
        while !queue.close_if_empty() {
            let turn = tokio::select! {
                biased;
                emptied = self.refuse_until_empty(&queue) => emptied.map(|()| None),
                lock = Lock::acquire(&self.leases, &name) => lock.map(Some),
            };
            match turn {
                Ok(Some(lock)) => {
                    self.take_turn(&queue, &lock).await;
                    drop(lock);
                }
                Ok(None) => {}
                Err(error) => queue.fail_until(Instant::now(), &error),
            }
            // A stream of callers who are refused at once must not occupy the node's thread.
            yield_now().await;
        }
    }

    /// Refuses each waiter once the roster reaches its limit, which needs no lock.
    async fn refuse_until_empty(&self, queue: &Queue) -> Result<()> {
        let mut checked = None;
        while let Some(ticket) = queue.newest_ticket() {
            let players = self.presence.count_players(queue.roster.as_bytes()).await?;
            if checked.replace((ticket, players)) != Some((ticket, players)) {
                self.refuse_at_limit(queue, players).await?;
            }
            if queue.newest_ticket().is_some() {
                sleep(FULL_CHECK_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn refuse_at_limit(&self, queue: &Queue, players: usize) -> Result<()> {
        for (count, (ticket, request)) in (1..).zip(queue.at_limit(players)) {
            if self.is_full(&queue.roster, &request).await?
                && let Some(waiter) = queue.remove(ticket)
            {
                waiter.answer(Ok(None));
            }
            if count % REQUESTS_PER_SLICE == 0 {
                yield_now().await;
            }
        }
        Ok(())
    }

    async fn take_turn(&self, queue: &Queue, lock: &Lock) {
        for _ in 0..SLICES_PER_TURN {
            for _ in 0..REQUESTS_PER_SLICE {
                if !lock.is_held() {
                    return;
                }
                let Some(waiter) = queue.pop_if(|_| true) else {
                    return;
                };
                let decision = self.decide(&queue.roster, &waiter.request, lock).await;
                waiter.answer(decision);
            }
            yield_now().await;
        }
    }

    async fn decide(&self, roster: &str, request: &Request, lock: &Lock) -> Decision {
        if self.is_full(roster, request).await? {
            return Ok(None);
        }
        let (topic, key) = (roster.as_bytes(), request.key.as_bytes());
        let tracking = (self.presence).track_login(topic, key, &request.meta, request.login);
        let tracked = tracking.await?;
        // After a pause, another node may have given the seat away.
        if !lock.is_held() {
            return Err(NOT_DECIDED);
        }
        Ok(Some(tracked))
    }

    /// Whether this player would be one too many.
    async fn is_full(&self, roster: &str, request: &Request) -> Result<bool> {
        // In this order, so that a session that ends in between can only cause a refusal.
        let players = self.presence.count_players(roster.as_bytes()).await?;
        if players < request.limit {
            return Ok(false);
        }
        let sessions = self.presence.presences_of(roster, &*request.key).await?;
        // A session that is away, or one on another node, may have ended,
        // and its seat may have been taken since.
        let me = &self.leases.me;
        let has_seat = sessions.iter().any(|it| it.node.as_ref() == Some(me));
        Ok(!has_seat && players + usize::from(sessions.is_empty()) > request.limit)
    }
}

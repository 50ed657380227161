//! Match formation: what happens to a group between the pass and its offers.
//!
//! 1. The pool's ready check, if it has one.
//! 2. A round trip to each ticket's node, so that a matchmaker that has just been cut off seats
//!    nobody from the other side.
//! 3. Placement: an actor or a game server gets the tickets.
//!
//! If a step fails, the remaining tickets are free again, with their waiting times.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout_at};
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::OFFER_PREFIX;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::queue::{Group, Queue};
use super::{Matchmaker, seating};
use crate::actors::calls::router::ActorRouter;
use crate::actors::seats::seat_assignment::Seating;
use crate::actors::{ActorError, Here};
use crate::matchmaking::protocol::{OFFER_TTL, Offer};
use crate::matchmaking::servers::Proposal;
use crate::matchmaking::{Criteria, Found, Ticket};

/// The maximum number of groups in the last two steps.
const MAX_CONCURRENT_PLACEMENTS: usize = 1000;

/// How long an answer to a ready check may be on its way. A timer that is later than this shows
/// that the matchmaker was paused.
const ANSWER_MARGIN: Duration = Duration::from_millis(250);

pub(in crate::matchmaking) struct Formation {
    pub(in crate::matchmaking) group: Rc<Group>,
    pub(in crate::matchmaking) plan: MatchPlan,
}

/// A match as it will be once a group has its seats.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::matchmaking) struct MatchPlan {
    pub(in crate::matchmaking) pool: String,
    pub(in crate::matchmaking) criteria: Criteria,
    /// All tickets of the match. For a backfill, the new one is last.
    pub(in crate::matchmaking) tickets: Vec<Ticket>,
    pub(in crate::matchmaking) attributes: Value,
    /// The running match, or `None` for a new one.
    pub(in crate::matchmaking) backfill: Option<OpenMatch>,
    /// The address of the game server, or `None` for an actor.
    pub(in crate::matchmaking) server: Option<String>,
}

/// A running match that asks for players.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::matchmaking) struct OpenMatch {
    pub(in crate::matchmaking) id: String,
    /// Its players, sorted.
    pub(in crate::matchmaking) seated: Vec<String>,
}

/// Why a group got no match.
pub(in crate::matchmaking) enum Failure {
    /// One of its parties has left the queue, or is out of reach.
    PartyLeft,
    /// The seats or the server were no longer available.
    NoRoom,
    /// By the server, for this reason.
    Rejected(String),
    /// The server has not answered.
    TimedOut,
    Error(ActorError),
}

/// What the formations of a matchmaker share.
pub(in crate::matchmaking) struct Formations {
    here: Here<Matchmaker>,
    matches: ActorRouter,
    queue: Rc<RefCell<Queue>>,
    placements: Semaphore,
}

impl Formations {
    pub(in crate::matchmaking) fn new(
        here: Here<Matchmaker>,
        matches: ActorRouter,
        queue: Rc<RefCell<Queue>>,
    ) -> Self {
        Self {
            here,
            matches,
            queue,
            placements: Semaphore::new(MAX_CONCURRENT_PLACEMENTS),
        }
    }

    pub(in crate::matchmaking) async fn run(
        self: Rc<Self>,
        Formation { group, plan }: Formation,
    ) -> (MatchPlan, Result<(), Failure>) {
        let permit = group
            .dissolved
            .run_until_cancelled(self.confirm(&group, &plan))
            .await
            .flatten();
        let outcome = if permit.is_some() && self.is_complete(&group) {
            group.is_placing.set(true);
            Box::pin(self.place(&group, &plan)).await
        } else {
            Err(Failure::PartyLeft)
        };
        let is_rejected = matches!(outcome, Err(Failure::Rejected(_)));
        self.queue.borrow_mut().release(&group, is_rejected);
        (plan, outcome)
    }

    /// Waits until the players are ready and their nodes have answered.
    async fn confirm(&self, group: &Group, plan: &MatchPlan) -> Option<SemaphorePermit<'_>> {
        if let Some(timeout) = plan.criteria.ready_check {
            let deadline = Instant::now() + timeout;
            self.queue.borrow_mut().begin_check(group, deadline);
            while !group.unready.borrow().is_empty() {
                if timeout_at(deadline + ANSWER_MARGIN, group.changed.notified())
                    .await
                    .is_err()
                {
                    // After a pause, answers may be unread, so the check is repeated.
                    if deadline.elapsed() < 2 * ANSWER_MARGIN {
                        self.queue.borrow_mut().end_unready(group);
                    }
                    return None;
                }
            }
        }
        let permit = self.placements.acquire().await.ok()?;
        self.queue.borrow_mut().return_to_callers(group);
        // A ticket that stays away dissolves the group.
        while !self.queue.borrow().has_all_callers(group) {
            group.changed.notified().await;
        }
        Some(permit)
    }

    async fn place(&self, group: &Group, plan: &MatchPlan) -> Result<(), Failure> {
        let kind = &self.matches.kind;
        if plan.server.is_some() {
            let has_lease = || self.here.0.cell.can_act();
            let accepted = Proposal::propose(kind, group, plan, has_lease).await?;
            for (id, ticket) in group.ids.iter().zip(plan.new_tickets()) {
                self.queue.borrow_mut().end(id, accepted.offer_for(ticket));
            }
            return Ok(());
        }
        let id = match seating::seat(&self.matches, plan).await {
            Ok(id) => id,
            Err(ActorError::NoSeat { .. } | ActorError::NoSuchActor { .. }) => {
                return Err(Failure::NoRoom);
            }
            Err(error) => return Err(Failure::Error(error)),
        };
        if !self.is_complete(group) {
            let tickets = plan.new_tickets().to_vec();
            tokio::task::spawn_local(seating::free_seats(self.matches.clone(), id, tickets));
            return Err(Failure::PartyLeft);
        }
        let mut found = plan.found(&id);
        if plan.criteria.teams == 1 {
            // The caller derives a single team from the players.
            found.teams.clear();
        }
        self.queue.borrow().store_offer(group, &found);
        self.commit_offer(group, &found).await;
        for id in &group.ids {
            self.queue.borrow_mut().end(id, Offer::Match(found.clone()));
        }
        Ok(())
    }

    /// Waits until a successor would find the stored offer. A matchmaker that has
    /// been cut off waits until it has its lease again, or is stopped.
    async fn commit_offer(&self, group: &Group, found: &Found) {
        let kind = &self.matches.kind;
        let Some(ticket) = group.ids.last() else {
            return;
        };
        let key = kind.key(OFFER_PREFIX, ticket);
        let mut backoff = RETRY_BACKOFF;
        loop {
            // An offer that exceeds a limit is not stored at all, and its match starts without that.
            let is_settled = matches!(
                kind.commit_record(&key, found, OFFER_TTL).await,
                Ok(_) | Err(Error::OutOfMemory { .. } | Error::TooLarge { .. })
            );
            if is_settled && self.here.0.cell.can_act() {
                return;
            }
            sleep(backoff.next_span()).await;
        }
    }

    fn is_complete(&self, group: &Group) -> bool {
        !group.dissolved.is_cancelled() && !self.queue.borrow_mut().remove_replaced(&group.ids)
    }
}

impl MatchPlan {
    /// For a backfill, the running match and the ticket that it gets.
    pub(in crate::matchmaking) fn admission(&self) -> Option<(&OpenMatch, &Ticket)> {
        self.backfill.as_ref().zip(self.tickets.last())
    }

    pub(in crate::matchmaking) fn new_tickets(&self) -> &[Ticket] {
        self.admission()
            .map_or(&self.tickets, |(_, ticket)| std::slice::from_ref(ticket))
    }

    pub(in crate::matchmaking) fn seating(&self) -> Seating {
        let Self {
            pool,
            criteria,
            tickets,
            attributes,
            ..
        } = self.clone();
        Seating::for_tickets(&pool, criteria, tickets, attributes)
    }

    pub(in crate::matchmaking) fn found(&self, id: &str) -> Found {
        Found {
            address: self.server.clone(),
            ..Found::new(
                id,
                &self.tickets,
                self.criteria.teams,
                self.attributes.clone(),
            )
        }
    }
}

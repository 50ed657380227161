//! A ticket on its caller's node: a task that resubmits it, and keeps its players' status current.
//!
//! The task runs on the matchmaking thread, so a caller that polls rarely keeps its place.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::sleep;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_locks::store::Store;
use headcount_presence::Error;
use tokio::time::Instant;

use super::client::MatchmakerRef;
use super::status::{self, TicketEntry};
use super::{cancellation, exclusive};
use crate::actors::ActorError;
use crate::matchmaking::Found;
use crate::matchmaking::protocol::{Enqueue, Offer};

pub(in crate::matchmaking) struct Submission {
    matchmaker: MatchmakerRef,
    pub(in crate::matchmaking) request: Enqueue,
    /// Tells it apart from another node's submission of the same ticket.
    pub(super) token: String,
    started_at: Instant,
    /// How long the ticket had waited by then.
    waited: Duration,
    /// Owns the players' ticket entries.
    session: Option<Store>,
    /// Whether dropping it removes the ticket from the queue.
    pub(super) cancels: bool,
    /// Whether another submission may continue the ticket.
    pub(super) is_resumable: bool,
}

impl Submission {
    /// `age` is given if another submission has begun this ticket.
    pub(in crate::matchmaking) fn new(
        matchmaker: MatchmakerRef,
        mut request: Enqueue,
        age: Option<Duration>,
    ) -> Result<Self, Error> {
        let kind = Arc::clone(&matchmaker.kind);
        if request.is_exclusive {
            exclusive::prepare(&kind, &mut request, age);
        }
        let submission = Self {
            token: kind.services.unique_token(),
            started_at: Instant::now(),
            waited: request.credit.saturating_add(age.unwrap_or_default()),
            session: Some(kind.services.store.session()),
            cancels: true,
            is_resumable: age.is_some(),
            matchmaker,
            request,
        };
        submission.list(None)?;
        submission.open()?;
        if age.is_none() {
            status::forget_matches(&kind, &submission.request.ticket.players);
        }
        Ok(submission)
    }

    pub(in crate::matchmaking) fn spawn(
        mut self,
        task: impl AsyncFnOnce(&mut Self) + Send + 'static,
    ) {
        let services = &self.matchmaker.kind.services;
        let thread = services.threads.for_matchmaker(&services.me);
        thread.spawner.spawn(async move || task(&mut self).await);
    }

    /// Waits until the ticket has left the queue.
    pub(in crate::matchmaking) async fn run(&mut self) -> Result<Found, ActorError> {
        let kind = &Arc::clone(&self.matchmaker.kind);
        let (attempt, offer) = loop {
            let mut attempt = self.request.clone();
            let offer = tokio::select! {
                biased;
                () = exclusive::replaced(kind, &self.request) => Err(ActorError::Replaced),
                offer = self.wait_for_offer(&mut attempt) => offer,
            };
            match offer.transpose() {
                Some(offer) => break (attempt, offer),
                None => exclusive::register(kind, &mut self.request).await?,
            }
        };
        if offer == Err(ActorError::Replaced)
            && attempt.known_check.is_some()
            && exclusive::is_replaced(kind, &attempt)
        {
            let players = exclusive::requeued_players(kind, &attempt)
                .cloned()
                .collect();
            return Err(ActorError::Declined { players });
        }
        let mut found = offer?;
        self.cancels = false;
        if exclusive::is_replaced(kind, &self.request) {
            return Err(ActorError::Replaced);
        }
        // A match that release 0.1.2 stored has no teams.
        if found.teams.is_empty() {
            found.teams = vec![found.players.clone()];
        }
        status::enter_match(kind, &self.request.ticket.players, &found);
        Ok(found)
    }

    /// Returns `None` when a tentative ticket is admitted.
    async fn wait_for_offer(&self, attempt: &mut Enqueue) -> Result<Option<Found>, ActorError> {
        let mut backoff = RETRY_BACKOFF;
        let mut opened_at = self.started_at;
        loop {
            self.wait_for_later_tickets().await;
            if opened_at.elapsed() > cancellation::RENEWAL_INTERVAL && self.open().is_ok() {
                opened_at = Instant::now();
            }

            Arc::make_mut(&mut attempt.ticket).waited =
                self.waited.saturating_add(self.started_at.elapsed());
            attempt.sent_at_ms = Some(self.matchmaker.kind.services.store.now().0);
            let reply = self.matchmaker.ask(attempt.clone()).await;
            let check = match reply? {
                Some(Offer::Admitted) => return Ok(None),
                Some(Offer::Match(found)) => {
                    self.wait_for_later_tickets().await;
                    return Ok(Some(found));
                }
                Some(Offer::Replaced) => return Err(ActorError::Replaced),
                Some(Offer::Refused(reason)) => return Err(ActorError::Invalid { reason }),
                Some(Offer::Cancelled { player }) => return Err(ActorError::Cancelled { player }),
                Some(Offer::Declined { players }) => return Err(ActorError::Declined { players }),
                Some(Offer::ReadyCheck { id, time_left }) => Some((id, time_left)),
                Some(Offer::NotYet) => None,
                None => {
                    sleep(backoff.next_span()).await;
                    continue;
                }
            };
            let (id, time_left) = check.unzip();
            if attempt.known_check != id {
                attempt.known_check = id;
                self.list(time_left)?;
            }
        }
    }

    /// Keeps an exclusive ticket from a match until its players' later ones are admitted or refused.
    async fn wait_for_later_tickets(&self) {
        let mut backoff = RETRY_BACKOFF;
        while exclusive::is_challenged(&self.matchmaker.kind, &self.request) {
            sleep(backoff.next_span()).await;
        }
    }

    /// Shows the ticket in its players' status, with the time left of its ready check.
    fn list(&self, time_left: Option<Duration>) -> Result<(), Error> {
        let kind = &self.matchmaker.kind;
        let now = kind.services.store.now();
        let entry = TicketEntry {
            ticket: self.request.id.clone(),
            pool: self.matchmaker.pool().to_owned(),
            timestamp: self.request.timestamp,
            ready_by_ms: time_left.map(|left| now.plus_ms(left.as_millis() as u64).0),
        };
        let players = &self.request.ticket.players;
        self.session
            .iter()
            .try_for_each(|session| entry.write(kind, session, &self.token, players))
    }

    fn open(&self) -> Result<(), Error> {
        cancellation::open_ticket(&self.matchmaker.kind, &self.request, self.matchmaker.pool())
    }

    pub(in crate::matchmaking) fn unlist(&mut self) {
        if self.session.is_some() && !self.is_resumable {
            for player in &self.request.ticket.players {
                cancellation::close_ticket(&self.matchmaker.kind, player, &self.request.id);
            }
        }
        self.session = None;
    }
}

impl Drop for Submission {
    fn drop(&mut self) {
        self.unlist();
        if self.cancels {
            self.matchmaker.cancel(self.request.id.clone());
        }
    }
}

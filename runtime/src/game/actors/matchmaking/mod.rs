//! Matchmaking: the side that runs on a player's node.
//!
//! Each pool has one hosted actor, its `matchmaker`, which handles concurrent joins one at a time.
//! The matchmaker needs no snapshot: matches track their own seats, and each *ticket* (a party's
//! request for a match) is kept on its player's node, which resubmits it periodically. `grouping`
//! decides which tickets form a match.

mod grouping;
mod matchmaker;

use std::fmt;
use std::time::Duration;

use actix::{Handler, Message};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

pub(super) use self::matchmaker::Matchmaker;
use self::matchmaker::{Cancel, Offer, Reserve, Ticket};
use super::error::check_name;
use super::seat_assignment::MAX_SEATS;
use super::{ActorError, ActorRef, Actors, Hosted, Seat};
use crate::game::lease::RETRY_BACKOFF;
use crate::name_lists::Names;

/// A named group of interchangeable matches, and its matchmaking queue. A match ends when its last
/// player has left.
#[doc(alias = "matchmaking")]
pub struct Pool<A: Hosted> {
    matches: Actors<A>,
    matchmaker: ActorRef<Matchmaker>,
    seats: usize,
    widening: (u32, u32),
}

/// A match found by the queue. Each player must [`join`](Actors::join) it within
/// [`JOIN_TIMEOUT`](Hosted::JOIN_TIMEOUT).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(alias = "MatchResult")]
pub struct Found {
    /// The id of the match.
    pub id: String,
    /// All players in the match, grouped by party.
    pub players: Vec<String>,
}

/// Cancels a ticket when its caller stops waiting.
struct TicketGuard<'a>(&'a ActorRef<Matchmaker>, Option<String>);

impl<A: Hosted> Pool<A> {
    pub(super) fn new(matches: Actors<A>, name: &str, seats: usize) -> Self {
        let matchmaker = Actors::for_kind(matches.router.kind.matchmaker_kind()).get(name);
        Self {
            matches,
            matchmaker,
            seats,
            widening: (50, 25),
        }
    }

    /// Sets the queue's rating tolerance. Ratings in a match may differ by `at_first`, plus
    /// `each_second` for every second that a party has waited. A match must satisfy the tolerance
    /// of each of its parties. The defaults are 50 and 25.
    #[must_use]
    #[doc(alias = "rating_tolerance")]
    pub fn widening(self, at_first: u32, each_second: u32) -> Self {
        Self {
            widening: (at_first, each_second),
            ..self
        }
    }

    /// Seats a player in the fullest match that has a free seat, or in a new one.
    ///
    /// # Errors
    /// [`ActorError::NotReached`] at the [deadline](Actors::timeout), [`ActorError::Invalid`],
    /// [`ActorError::Node`].
    pub async fn join(&self, player: impl AsRef<str>) -> Result<Seat<A>, ActorError> {
        let player = player.as_ref().to_owned();
        self.check_party(std::slice::from_ref(&player))?;
        let mut backoff = RETRY_BACKOFF;
        let joining = async {
            loop {
                if let Some(Some(id)) = self
                    .ask(Reserve {
                        player: player.clone(),
                        seats: self.seats,
                    })
                    .await?
                {
                    match self.matches.join(id, &player).await {
                        Err(ActorError::NoSeat { .. } | ActorError::NoSuchActor { .. }) => {}
                        outcome => return outcome,
                    }
                }
                sleep(backoff.next_span()).await;
            }
        };
        Box::pin(timeout(self.matches.router.timeout, joining))
            .await
            .unwrap_or_else(|_| Err(self.not_reached()))
    }

    /// Queues a party of one or more players, and waits until it is placed in a full match with
    /// others of a similar rating. Dropping the future removes the party from the queue.
    ///
    /// # Errors
    /// [`ActorError::Replaced`]; [`ActorError::NotReached`] when no node hosts the kind;
    /// [`ActorError::Invalid`], [`ActorError::Node`].
    pub async fn queue(&self, party: impl Names, rating: i32) -> Result<Found, ActorError> {
        let (players, services, since) = (
            party.names(),
            &self.matches.router.kind.services,
            Instant::now(),
        );
        self.check_party(&players)?;
        let (id, node, waited) = (services.unique_token(), services.me.clone(), Duration::ZERO);
        let ticket = Ticket {
            id,
            node,
            players,
            seats: self.seats,
            rating,
            widening: self.widening,
            waited,
        };
        let (mut guard, mut backoff) = (
            TicketGuard(&self.matchmaker, Some(ticket.id.clone())),
            RETRY_BACKOFF,
        );
        loop {
            match Box::pin(self.ask(Ticket {
                waited: since.elapsed(),
                ..ticket.clone()
            }))
            .await?
            {
                Some(Offer::Match(found)) => {
                    guard.1 = None;
                    return Ok(found);
                }
                Some(Offer::Replaced) => return Err(ActorError::Replaced),
                Some(Offer::NotYet) => {}
                None => sleep(backoff.next_span()).await,
            }
        }
    }

    /// Sends a message to the matchmaker, creating it if needed. Returns `None` if the caller
    /// should retry.
    async fn ask<M>(&self, message: M) -> Result<Option<M::Result>, ActorError>
    where
        Matchmaker: Handler<M>,
        M: Message<Result: DeserializeOwned + Send> + Serialize + Send + 'static,
    {
        let request = async {
            if self.matchmaker.node().is_none() {
                self.matchmaker.actors.create(self.matchmaker.id()).await?;
            }
            self.matchmaker.ask(message).await
        };
        match request.await {
            Ok(reply) => Ok(Some(reply)),
            Err(ActorError::NoSuchActor { id }) => {
                self.matchmaker.actors.create(id).await.map(|_| None)
            }
            Err(ActorError::NotReached { .. }) if self.matches.router.kind.hosts().is_empty() => {
                Err(self.not_reached())
            }
            Err(ActorError::NotReached { .. } | ActorError::Unknown { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn not_reached(&self) -> ActorError {
        let (router, id) = (&self.matches.router, self.matchmaker.id().to_owned());
        if router.kind.hosts().is_empty() {
            return router.no_host(&id);
        }
        ActorError::NotReached {
            id,
            reason: "the pool found no seat; check the logs of its hosts".to_owned(),
        }
    }

    fn check_party(&self, party: &[String]) -> Result<(), ActorError> {
        let (size, seats) = (party.len(), self.seats);
        if seats > MAX_SEATS || !(1..=seats).contains(&size) {
            let rule = format!(
                "a match must have 1 to {MAX_SEATS} seats, and a party at least 1 player and no \
                 more players than seats"
            );
            return Err(ActorError::invalid(format!(
                "a party of {size} requested a match of {seats}; {rule}"
            )));
        }
        if (1..size).any(|at| party[..at].contains(&party[at])) {
            return Err(ActorError::invalid("a player is listed twice in the party"));
        }
        check_name("the pool name", self.matchmaker.id())?;
        party
            .iter()
            .try_for_each(|player| check_name("the player name", player))
    }
}

impl Drop for TicketGuard<'_> {
    fn drop(&mut self) {
        // If this message is lost, the ticket times out.
        drop(self.1.take().map(|ticket| self.0.tell(Cancel { ticket })));
    }
}

impl<A: Hosted> Clone for Pool<A> {
    fn clone(&self) -> Self {
        Self {
            matches: self.matches.clone(),
            matchmaker: self.matchmaker.clone(),
            ..*self
        }
    }
}

impl<A: Hosted> fmt::Debug for Pool<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("name", &self.matchmaker.id())
            .field("seats", &self.seats)
            .finish_non_exhaustive()
    }
}

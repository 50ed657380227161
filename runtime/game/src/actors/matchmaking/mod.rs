//! Matchmaking: the side that runs on a player's node.
//!
//! Each pool has one hosted actor, its `matchmaker`, which handles concurrent joins one at a time.
//! The matchmaker needs no snapshot: matches track their own seats, and each *ticket* (a party's
//! request for a match) is kept on its player's node, which resubmits it periodically.
//!
//! - `protocol`: the messages and their limits; `exclusive`: one ticket for each player
//! - `grouping/`: decides which tickets form a match; `rules`: the game's own functions for that
//! - `seating`: the matchmaker's calls to matches; `backfill`: a running match's side

mod backfill;
mod exclusive;
mod grouping;
#[cfg(test)]
mod grouping_tests;
mod matchmaker;
mod protocol;
mod rules;
mod seating;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use actix::{Handler, Message};
use headcount_cluster::executor::{sleep, timeout};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

pub(super) use self::grouping::Criteria;
pub use self::grouping::{Lineup, Ticket};
pub(super) use self::matchmaker::Matchmaker;
use self::protocol::{Cancel, Enqueue, EnqueueExtended, Offer, Reservation, Reserve, check_party};
pub use self::rules::Rules;
use super::error::check_name;
use super::host_status::HostStatus;
use super::{ActorError, ActorRef, Actors, Hosted, Seat, json};
use crate::lease::RETRY_BACKOFF;
use crate::name_lists::Names;

/// A named group of interchangeable matches, and its matchmaking queue. A match ends when its last
/// player has left.
///
/// All callers of a pool must agree on its seats, teams, compared attributes and rule.
///
/// # Examples
/// ```
/// use headcount::actors::{ActorError, Actors, Found, Hosted, Ticket};
///
/// async fn five_against_five<A: Hosted>(matches: &Actors<A>) -> Result<Found, ActorError> {
///     let pool = matches.pool("ranked", 10).teams(2).equal("mode").overlapping("regions");
///     let ticket = Ticket::new(["ann", "bob"], 1510)
///         .attribute("mode", "capture")
///         .attribute("regions", ["eu", "us"]);
///     pool.submit(ticket).await
/// }
/// ```
#[doc(alias = "matchmaking")]
pub struct Pool<A: Hosted> {
    matches: Actors<A>,
    matchmaker: ActorRef<Matchmaker>,
    criteria: Criteria,
    widening: (u32, u32),
    is_exclusive: bool,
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
    /// The players of each team. A pool without [`teams`](Pool::teams) has one.
    #[serde(default)]
    pub teams: Vec<Vec<String>>,
}

/// Cancels a ticket when its caller stops waiting.
struct TicketGuard<'a>(&'a ActorRef<Matchmaker>, Option<String>);

impl<A: Hosted> Pool<A> {
    pub(super) fn new(matches: Actors<A>, name: &str, seats: usize) -> Self {
        let matchmaker = Actors::for_kind(matches.router.kind.matchmaker_kind()).get(name);
        Self {
            matches,
            matchmaker,
            criteria: Criteria::new(seats),
            widening: (50, 25),
            is_exclusive: false,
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

    /// Divides the seats of the queue's matches into this many teams of equal size. Each party
    /// stays in one team, and the teams' ratings are balanced.
    #[must_use]
    pub fn teams(mut self, count: usize) -> Self {
        self.criteria.teams = count;
        self
    }

    /// Matches only tickets that have the same value for this attribute.
    #[must_use]
    pub fn equal(mut self, attribute: impl AsRef<str>) -> Self {
        insert_sorted(&mut self.criteria.equal, attribute.as_ref());
        self
    }

    /// Matches only tickets whose lists in this attribute all have an element in common.
    #[must_use]
    pub fn overlapping(mut self, attribute: impl AsRef<str>) -> Self {
        insert_sorted(&mut self.criteria.overlapping, attribute.as_ref());
        self
    }

    /// Matches only tickets that the game's rule with this name accepts; see [`Hosted::rules`]. A
    /// pool has one rule, so a second call replaces the first.
    #[must_use]
    pub fn rule(mut self, name: impl AsRef<str>) -> Self {
        self.criteria.rule = Some(name.as_ref().to_owned());
        self
    }

    /// Makes a ticket replace its players' tickets in all exclusive pools of this kind, and not
    /// only in this pool.
    #[must_use]
    pub fn exclusive(mut self) -> Self {
        self.is_exclusive = true;
        self
    }

    /// Seats a player in the fullest match that has a free seat, or in a new one.
    ///
    /// # Errors
    /// [`ActorError::NotReached`] at the [deadline](Actors::timeout), [`ActorError::Invalid`],
    /// [`ActorError::Node`].
    pub async fn join(&self, player: impl AsRef<str>) -> Result<Seat<A>, ActorError> {
        let player = player.as_ref().to_owned();
        let seats = self.criteria.seats;
        check_party(std::slice::from_ref(&player), seats)?;
        check_name("the pool name", self.matchmaker.id())?;
        let mut backoff = RETRY_BACKOFF;
        let joining = async {
            loop {
                let request = Reserve {
                    player: player.clone(),
                    seats,
                };
                match self.ask(request).await?.flatten() {
                    Some(Reservation::Match(id)) => match self.matches.join(id, &player).await {
                        Err(ActorError::NoSeat { .. } | ActorError::NoSuchActor { .. }) => {}
                        outcome => return outcome,
                    },
                    Some(Reservation::Refused { reason }) => {
                        return Err(ActorError::Invalid { reason });
                    }
                    None => {}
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
        self.submit(Ticket::new(party, rating)).await
    }

    /// Like [`queue`](Self::queue), for a ticket that has attributes or has waited before.
    ///
    /// # Errors
    /// Those of `queue`. [`ActorError::Invalid`] also reports a ticket that exceeds a limit or lacks
    /// a compared attribute, options that differ from those of the waiting tickets, a rule that is
    /// unknown, has panicked or is stuck, and a matchmaker of release 0.1.2.
    #[doc(alias = "add_matchmaker")]
    pub async fn submit(&self, mut ticket: Ticket) -> Result<Found, ActorError> {
        let kind = &self.matches.router.kind;
        let since = Instant::now();
        ticket.team = 0;
        let request = Enqueue {
            id: kind.services.unique_token(),
            node: kind.services.me.clone(),
            credit: ticket.waited,
            ticket: Arc::new(ticket),
            criteria: self.criteria.clone(),
            widening: self.widening,
            is_exclusive: self.is_exclusive,
        };
        request.check()?;
        check_name("the pool name", self.matchmaker.id())?;
        if self.is_exclusive {
            exclusive::register(kind, &request).await?;
        }
        let mut guard = TicketGuard(&self.matchmaker, Some(request.id.clone()));
        let mut found = tokio::select! {
            biased;
            () = exclusive::replaced(kind, &request) => return Err(ActorError::Replaced),
            found = Box::pin(self.wait_for_offer(&request, since)) => found?,
        };
        guard.1 = None;
        if exclusive::is_replaced(kind, &request) {
            return Err(ActorError::Replaced);
        }
        if found.teams.is_empty() {
            found.teams = vec![found.players.clone()];
        }
        Ok(found)
    }

    async fn wait_for_offer(&self, request: &Enqueue, since: Instant) -> Result<Found, ActorError> {
        let mut backoff = RETRY_BACKOFF;
        loop {
            let mut attempt = request.clone();
            Arc::make_mut(&mut attempt.ticket).waited =
                request.credit.saturating_add(since.elapsed());
            let offer = if request.is_extended() {
                let offer = self.ask(EnqueueExtended(attempt)).await;
                offer.map_err(|error| self.explain_rejection(error))?
            } else {
                self.ask(attempt).await?
            };
            match offer {
                Some(Offer::Match(found)) => return Ok(found),
                Some(Offer::Replaced) => return Err(ActorError::Replaced),
                Some(Offer::Refused(reason)) => return Err(ActorError::Invalid { reason }),
                Some(Offer::NotYet) => {}
                None => sleep(backoff.next_span()).await,
            }
        }
    }

    /// Names the cause if the matchmaker's host is of release 0.1.2, which publishes no status.
    fn explain_rejection(&self, error: ActorError) -> ActorError {
        match (&error, self.matchmaker.node()) {
            (ActorError::Invalid { .. }, Some(host))
                if HostStatus::read(&self.matches.router.kind, &host).is_none() =>
            {
                ActorError::invalid(format!(
                    "the matchmaker of the pool {:?} runs on the node {host}, whose release has no \
                     attributes, teams or rules; upgrade all hosts to 0.1.3 or later first",
                    self.matchmaker.id()
                ))
            }
            _ => error,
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
}

impl Ticket {
    /// Creates a ticket for a party of one or more players.
    pub fn new(party: impl Names, rating: i32) -> Self {
        Self {
            players: party.names(),
            rating,
            ..Self::default()
        }
    }

    /// Sets an attribute to any value that serializes to JSON. If it does not, or contains an
    /// infinite or NaN float, submitting the ticket fails.
    #[must_use]
    pub fn attribute(mut self, name: impl AsRef<str>, value: impl Serialize) -> Self {
        let name = name.as_ref();
        let converted = json::measure(&value)
            .and_then(|_| serde_json::to_value(&value).map_err(|error| error.to_string()));
        match converted {
            Ok(mut value) if self.attributes.is_null() || self.attributes.is_object() => {
                normalize_numbers(&mut value);
                self.attributes[name] = value;
            }
            // Submitting the ticket reports that its attributes are not an object.
            Ok(_) => {}
            Err(error) => self.error = Some(format!("the attribute {name:?} is invalid: {error}")),
        }
        self
    }

    /// Sets how long the party has already waited, as after a failed ready check. It keeps its
    /// place in the queue and its rating tolerance.
    #[must_use]
    pub fn waited(mut self, waited: Duration) -> Self {
        self.waited = waited;
        self
    }
}

/// Turns whole floats into integers, so that Rust's `2.0` equals JavaScript's `2`.
fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(normalize_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Value::Number(number) => {
            let is_whole = |float: &f64| float.fract() == 0.0 && float.abs() < 2_f64.powi(53);
            if let Some(float) = number.as_f64().filter(is_whole) {
                *number = (float as i64).into();
            }
        }
        _ => {}
    }
}

fn insert_sorted(names: &mut Vec<String>, name: &str) {
    if let Err(at) = names.binary_search_by(|other| other.as_str().cmp(name)) {
        names.insert(at, name.to_owned());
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
            criteria: self.criteria.clone(),
            ..*self
        }
    }
}

impl<A: Hosted> fmt::Debug for Pool<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("name", &self.matchmaker.id())
            .field("seats", &self.criteria.seats)
            .finish_non_exhaustive()
    }
}

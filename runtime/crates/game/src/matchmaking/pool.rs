//! Pools: the options of a queue, and the calls that enter it.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_presence::Error;
use tokio::sync::oneshot;

use super::callers::client::MatchmakerRef;
use super::callers::exclusive;
use super::callers::submission::Submission;
use super::protocol::{Enqueue, MAX_COMPARED_ATTRIBUTES, Reservation, Reserve, check_party};
use super::{Criteria, Found, Matchmaking, QueueStats, Ticket};
use crate::actors::error::check_name;
use crate::actors::{ActorError, Actors, Hosted, Seat};
use headcount_presence::Names;

/// A named group of interchangeable matches, and its matchmaking queue. A hosted match ends when
/// its last player has left.
///
/// All callers of a pool must agree on its seats, teams, compared attributes, rule, minimum and
/// ready check. `A` is the actor type of a pool from [`Actors::pool`].
///
/// # Who is matched first
/// The pool's matchmaker runs on one of the kind's hosts or, for dedicated servers, on a node that
/// queues players. It passes over the queue every 100 ms, and pauses for up to a second after a
/// slow pass.
///
/// - The oldest ticket is served first, with the oldest suitable partners near its rating, also
///   while hosts are full. This holds across the pools of a kind: while one lacks room, the others
///   delay each match by about 200 ms to compare waiting times.
/// - Without a rule, a pass leaves no group that could play together, unless there is no room for
///   the match, a member is reserved for an outlier, or its teams and party sizes need over 50,000
///   search steps.
/// - A ticket that has waited for 5 s can reserve partners whose tolerance is still too narrow for
///   it, so outliers are not starved. The partners stay out of other matches while it widens, for
///   at most as long as that ticket has waited.
/// - Teams are balanced by the sum of their players' ratings. With two teams and up to 12 parties,
///   the split is the best possible; larger matches are balanced by swapping parties.
///
/// If a ticket is dropped, replaced or cut off while its match is announced, that match treats its
/// players as having never joined. Those who were cut off are matched again.
///
/// # Examples
/// Two parties are matched for a `Battle`, which is a [`Hosted`] actor:
///
/// ```
/// use headcount::Node;
/// use headcount::actors::Ticket;
/// # use actix::{Actor, Context};
/// # use headcount::actors::{Calls, Here, Hosted};
/// # struct Battle(Here<Self>);
/// # impl Actor for Battle { type Context = Context<Self>; }
/// # impl Hosted for Battle {
/// #     type Saved = ();
/// #     type Event = ();
/// #     fn calls(_: &mut Calls<Self>) {}
/// #     fn save(&self) {}
/// #     fn begin(here: Here<Self>, _: Option<()>) -> Self { Self(here) }
/// # }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// let battles = node.actors::<Battle>("battle");
/// let _hosting = battles.host().await?;
///
/// let pool = battles.pool("ranked", 4).teams(2).equal("mode");
/// let (found, _) = tokio::try_join!(
///     pool.submit(Ticket::new(["ann", "bob"], 1510).attribute("mode", "capture")),
///     pool.submit(Ticket::new(["cat", "dan"], 1490).attribute("mode", "capture")),
/// )?;
/// assert!(found.teams.iter().any(|team| team == &["ann", "bob"]));
/// let _seat = battles.join(&found.id, "ann").await?;
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "matchmaking")]
pub struct Pool<A = ()> {
    matchmaking: Matchmaking,
    name: Arc<str>,
    criteria: Criteria,
    widening: (u32, u32),
    max_tolerance: Option<u32>,
    is_exclusive: bool,
    actor: PhantomData<fn() -> A>,
}

impl<A> Pool<A> {
    pub(crate) fn new(matchmaking: Matchmaking, name: &str, seats: usize) -> Self {
        Self {
            matchmaking,
            name: name.into(),
            criteria: Criteria::new(seats),
            widening: (50, 25),
            max_tolerance: None,
            is_exclusive: false,
            actor: PhantomData,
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

    /// Matches only tickets whose lists in this attribute all have an element in common. That
    /// element becomes the match's value.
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
    /// only in this pool. A ticket that its queue does not admit replaces none.
    #[must_use]
    pub fn exclusive(mut self) -> Self {
        self.is_exclusive = true;
        self
    }

    /// Stops the [rating tolerance](Self::widening) from growing beyond this difference.
    #[must_use]
    pub fn max_tolerance(mut self, difference: u32) -> Self {
        self.max_tolerance = Some(difference);
        self
    }

    /// Lets a match start with as few as `players`, once one of them has waited for `after`. It
    /// gets as many as possible, in teams of equal size.
    #[must_use]
    #[doc(alias = "min_count")]
    pub fn min_players(mut self, players: usize, after: Duration) -> Self {
        self.criteria.minimum = Some((players, after));
        self
    }

    /// Starts a match only if all its players [`accept`](Matchmaking::accept) it within this time,
    /// from 100 ms to ten minutes. Otherwise the parties that did not accept leave the queue, and
    /// the others keep their place.
    ///
    /// A check begins only when there is room for the match, and for backfill only the arriving
    /// party is asked. It is repeated if the matchmaker fails over. If all players have accepted
    /// but the server fails, they keep their place, and are not asked again for 30 seconds.
    #[must_use]
    pub fn ready_check(mut self, timeout: Duration) -> Self {
        self.criteria.ready_check = Some(timeout);
        self
    }

    /// Returns the queue's length and waiting times. They are read from the local replica, and are
    /// about a second old at most.
    pub fn stats(&self) -> QueueStats {
        QueueStats::read(self.matchmaking.kind(), &self.name)
    }

    /// Queues a party of one or more players, and waits until it is placed in a match with
    /// others of a similar rating. Dropping the future removes the party from the queue.
    ///
    /// A later ticket of one of its players replaces this one, which then fails with `Replaced`, or
    /// with `Declined` during a ready check.
    ///
    /// # Errors
    /// [`ActorError::Replaced`], [`ActorError::Cancelled`], [`ActorError::Declined`];
    /// [`ActorError::NotReached`] when no node hosts the actors of an [`Actors::pool`];
    /// [`ActorError::Invalid`], [`ActorError::Node`].
    pub async fn queue(&self, party: impl Names, rating: i32) -> Result<Found, ActorError> {
        self.submit(Ticket::new(party, rating)).await
    }

    /// Like [`queue`](Self::queue), for a ticket that has attributes or has waited before.
    ///
    /// # Errors
    /// Those of `queue`. [`ActorError::Invalid`] also reports a ticket that exceeds a limit or lacks
    /// a compared attribute, options that differ from those of the waiting tickets, and a rule that
    /// is unknown, has panicked or is stuck.
    #[doc(alias = "add_matchmaker")]
    pub async fn submit(&self, ticket: Ticket) -> Result<Found, ActorError> {
        let kind = self.matchmaking.kind();
        let request = self.request(kind.services.unique_token(), ticket)?;
        kind.services.store.wait_for_ready().await?;
        let submission = Submission::new(self.matchmaker(), request, None)?;
        let (mut sender, outcome) = oneshot::channel();
        submission.spawn(async move |submission| {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                outcome = submission.run() => {
                    submission.unlist();
                    drop(sender.send(outcome.map(|found| (found, submission.request.clone()))));
                }
            }
        });
        let (found, request) = outcome.await.or(Err(Error::Closed))??;
        if exclusive::is_replaced(kind, &request) {
            return Err(ActorError::Replaced);
        }
        Ok(found)
    }

    pub(super) fn request(&self, id: String, mut ticket: Ticket) -> Result<Enqueue, ActorError> {
        ticket.team = 0;
        let request = Enqueue {
            id,
            node: self.matchmaking.kind().services.me.clone(),
            credit: ticket.waited,
            ticket: Arc::new(ticket),
            criteria: self.criteria.clone(),
            widening: self.widening,
            max_tolerance: self.max_tolerance,
            is_exclusive: self.is_exclusive,
            timestamp: None,
            is_tentative: false,
            known_check: None,
            sent_at_ms: None,
        };
        request.check()?;
        check_name("the pool name", &self.name)?;
        Ok(request)
    }

    pub(super) fn matchmaker(&self) -> MatchmakerRef {
        MatchmakerRef::new(&self.matchmaking, &self.name)
    }
}

impl<A: Hosted> Pool<A> {
    /// Seats a player in the fullest match that has a free seat, or in a new one.
    ///
    /// # Errors
    /// [`ActorError::NotReached`] at the [deadline](Actors::timeout), [`ActorError::Invalid`],
    /// [`ActorError::Refused`] by a new match, [`ActorError::Node`].
    pub async fn join(&self, player: impl AsRef<str>) -> Result<Seat<A>, ActorError> {
        let player = player.as_ref().to_owned();
        let seats = self.criteria.seats;
        check_party(std::slice::from_ref(&player), seats)?;
        check_name("the pool name", &self.name)?;
        let router = &self.matchmaking.router;
        router.kind.services.store.wait_for_ready().await?;
        let matches = Actors::for_kind(Arc::clone(&router.kind)).timeout(router.timeout);
        let matchmaker = self.matchmaker();
        let mut backoff = RETRY_BACKOFF;
        let joining = async {
            loop {
                let request = Reserve {
                    player: player.clone(),
                    seats,
                };
                match matchmaker.ask(request).await?.flatten() {
                    Some(Reservation::Match(id)) => match matches.join(id, &player).await {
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
        Box::pin(timeout(router.timeout, joining))
            .await
            .unwrap_or_else(|_| Err(matchmaker.not_reached()))
    }
}

/// Stops at one name beyond the limit, which is enough for the pool to be refused.
fn insert_sorted(names: &mut Vec<String>, name: &str) {
    if names.len() <= MAX_COMPARED_ATTRIBUTES
        && let Err(at) = names.binary_search_by(|other| other.as_str().cmp(name))
    {
        names.insert(at, name.to_owned());
    }
}

impl<A> Clone for Pool<A> {
    fn clone(&self) -> Self {
        Self {
            matchmaking: self.matchmaking.clone(),
            name: Arc::clone(&self.name),
            criteria: self.criteria.clone(),
            ..*self
        }
    }
}

impl<A> fmt::Debug for Pool<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("name", &self.name)
            .field("seats", &self.criteria.seats)
            .finish_non_exhaustive()
    }
}

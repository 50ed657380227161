//! The `Matchmaking` handle: the queues, players and game servers of one kind of match.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use serde_json::Value;
use tokio::time::Instant;

use super::callers::client::MatchmakerRef;
use super::callers::status::{self, TicketEntry};
use super::callers::{cancellation, detached};
use super::protocol::{Answer, Offer};
use super::servers::Proposal;
use super::{GameServer, MatchStatus, MatchStatuses, Matchmaker, Pool, ServerOptions, Ticket};
use crate::actors::calls::router::ActorRouter;
use crate::actors::error::check_name;
use crate::actors::placement::kind::ActorKind;
use crate::actors::{ActorError, Actors};
use crate::services::NodeServices;

/// How long a cancellation waits until this node's status shows it.
const STATUS_WAIT: Duration = Duration::from_millis(500);

/// The matchmaking of one kind of match. Its queues fill hosted actors if a node hosts the kind,
/// and otherwise the [game servers](Self::serve) that offer capacity. Clones are cheap, and every
/// call works on any node.
///
/// # Examples
/// ```
/// use headcount::Node;
/// use headcount::actors::{MatchStatus, ServerOptions};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// let matchmaking = node.matchmaking("arena");
/// let mut server = matchmaking.serve(ServerOptions::new("127.0.0.1:7777"))?;
///
/// let pool = matchmaking.pool("co-op", 2);
/// let (found, _running) = tokio::try_join!(pool.queue(["ann", "bob"], 1500), async {
///     server.recv().await.expect("the node is running").accept().await
/// })?;
/// assert_eq!(found.address.as_deref(), Some("127.0.0.1:7777"));
/// assert_eq!(matchmaking.status("bob")?, MatchStatus::Matched(found));
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Matchmaking {
    pub(super) router: ActorRouter,
    pub(super) actor_pools: Actors<Matchmaker>,
    /// `None` if the caller expects actors.
    pub(super) server_pools: Option<Actors<Matchmaker>>,
}

impl Matchmaking {
    #[doc(hidden)]
    pub fn new(services: &Arc<NodeServices>, kind: &str) -> Self {
        let kind = ActorKind::new(services, kind);
        Self {
            server_pools: Some(Actors::for_kind(kind.server_matchmaker_kind())),
            ..Self::for_actors(ActorRouter::new(kind))
        }
    }

    pub(crate) fn for_actors(router: ActorRouter) -> Self {
        Self {
            actor_pools: Actors::for_kind(router.kind.matchmaker_kind()),
            server_pools: None,
            router,
        }
    }

    pub(super) fn kind(&self) -> &Arc<ActorKind> {
        &self.router.kind
    }

    /// Returns the pool with this name, whose matches have `seats` seats each. Its tickets wait
    /// while there is no host or server.
    pub fn pool(&self, name: impl AsRef<str>, seats: usize) -> Pool {
        Pool::new(self.clone(), name.as_ref(), seats)
    }

    /// Offers a game server's capacity to all pools of this kind, until the result is dropped.
    ///
    /// # Errors
    /// [`ActorError::Invalid`] for an invalid option or a kind that has actor hosts, or
    /// [`ActorError::Node`].
    pub fn serve(&self, options: ServerOptions) -> Result<GameServer, ActorError> {
        GameServer::start(self.kind(), options)
    }

    /// Returns a player's status, from the local replica.
    ///
    /// # Errors
    /// [`ActorError::Invalid`] for the name, or [`ActorError::Node`], for example until the node is ready.
    pub fn status(&self, player: impl AsRef<str>) -> Result<MatchStatus, ActorError> {
        check_name("the player name", player.as_ref())?;
        self.kind().services.store.check_ready()?;
        Ok(status::read(self.kind(), player.as_ref())?)
    }

    /// Streams a player's status, starting with the current one. This is how each member of a party
    /// learns of ready checks and matches, whichever node has queued it.
    ///
    /// # Errors
    /// As [`status`](Self::status).
    pub fn follow(&self, player: impl AsRef<str>) -> Result<MatchStatuses, ActorError> {
        check_name("the player name", player.as_ref())?;
        self.kind().services.store.check_ready()?;
        Ok(MatchStatuses::open(self.kind(), player.as_ref())?)
    }

    /// Returns the result that a match has stored within the last hour, from the local replica. The node
    /// must be ready.
    pub fn result(&self, id: impl AsRef<str>) -> Option<Value> {
        (self.kind().services.store).warn_unless_ready("Matchmaking::result");
        status::result(self.kind(), id.as_ref())
    }

    /// Accepts a player's [ready check](Pool::ready_check). Returns false if none is in progress.
    ///
    /// # Errors
    /// [`ActorError::Unknown`] if the matchmaker has not answered within 15 seconds, which is safe
    /// to retry; [`ActorError::Invalid`], [`ActorError::Node`].
    pub async fn accept(&self, player: impl AsRef<str>) -> Result<bool, ActorError> {
        let player = player.as_ref();
        check_name("the player name", player)?;
        self.kind().services.store.wait_for_ready().await?;
        let mut has_effect = false;
        for TicketEntry { ticket, pool, .. } in TicketEntry::all(self.kind(), player)? {
            has_effect |= self.answer(&pool, &ticket, player, true).await?;
        }
        Ok(has_effect)
    }

    /// Takes a player's party out of all queues of this kind. During a ready check, this declines
    /// the match. Returns false if the player is not waiting, or the match has already started.
    ///
    /// The party's `queue` call fails with `Cancelled`, even if its node is unreachable and returns
    /// within an hour.
    ///
    /// # Errors
    /// As [`accept`](Self::accept).
    #[doc(alias = "decline")]
    pub async fn cancel(&self, player: impl AsRef<str>) -> Result<bool, ActorError> {
        let player = player.as_ref();
        check_name("the player name", player)?;
        let kind = self.kind();
        kind.services.store.wait_for_ready().await?;
        let listed = TicketEntry::all(kind, player)?;
        let mut unlisted = cancellation::open_tickets(kind, player)?;
        unlisted.retain(|(id, _)| listed.iter().all(|it| it.ticket != *id));
        // Unlisted tickets may have ended long ago, so they count only if the player has nothing else.
        let mut has_effect = listed.is_empty()
            && !unlisted.is_empty()
            && matches!(
                self.status(player)?,
                MatchStatus::Idle | MatchStatus::Queued { .. }
            );
        for TicketEntry { ticket, pool, .. } in &listed {
            has_effect |= self.answer(pool, ticket, player, false).await?;
        }
        for (ticket, pool) in &unlisted {
            if self.answer(pool, ticket, player, false).await? {
                detached::record_cancellation(kind, ticket, player);
            } else if listed.is_empty() {
                has_effect = false;
            }
            cancellation::close_ticket(kind, player, ticket);
            kind.replicate().await;
        }
        Ok(has_effect)
    }

    async fn answer(
        &self,
        pool: &str,
        ticket: &str,
        player: &str,
        is_ready: bool,
    ) -> Result<bool, ActorError> {
        let answer = Answer {
            ticket: ticket.to_owned(),
            player: player.to_owned(),
            is_ready,
        };
        let sent = Box::pin(timeout(self.router.timeout, self.send(pool, &answer))).await;
        sent.map_err(|_| ActorError::unknown(pool, "its matchmaker has timed out"))?
    }

    async fn send(&self, pool: &str, answer: &Answer) -> Result<bool, ActorError> {
        let matchmaker = MatchmakerRef::new(self, pool);
        let is_listed = || {
            TicketEntry::find(self.kind(), &answer.player, &answer.ticket).map(|it| it.is_some())
        };
        let mut backoff = RETRY_BACKOFF;
        let has_effect = loop {
            let was_listed = is_listed()?;
            match matchmaker.ask(answer.clone()).await? {
                Some(Some(has_effect)) => break has_effect,
                Some(None) if !was_listed && self.settle(&answer.ticket).await => return Ok(false),
                Some(None) | None => sleep(backoff.next_span()).await,
            }
        };
        let deadline = Instant::now() + STATUS_WAIT;
        while !answer.is_ready && is_listed()? && Instant::now() < deadline {
            sleep(backoff.next_span()).await;
        }
        Ok(has_effect)
    }

    /// Withdraws a ticket's pending proposal. Returns whether a server had accepted it.
    async fn settle(&self, ticket: &str) -> bool {
        let Some(proposal) = Proposal::of_ticket(self.kind(), ticket) else {
            return false;
        };
        let offer = proposal.settle(self.kind(), &Ticket::default()).await;
        matches!(offer, Offer::Match(_))
    }
}

impl fmt::Debug for Matchmaking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Matchmaking")
            .field("kind", &self.kind().name)
            .finish_non_exhaustive()
    }
}

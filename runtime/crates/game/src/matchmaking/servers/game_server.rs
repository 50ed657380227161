//! Game servers in Rust: guards that keep a server's offer equal to its free room.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::TryRecvError;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use crate::matchmaking::grouping::set_attribute;
use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_cluster::platform::sync_stream::SyncStream;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;

use super::inbox::ServerState;
use super::{MatchRecord, Proposal, ServerInbox};
use crate::actors::placement::kind::ActorKind;
use crate::actors::{ActorError, Ticket, json};
use crate::matchmaking::ticket::players_by_team;

/// What a game server tells the queues about itself.
#[derive(Debug, Clone)]
#[must_use]
pub struct ServerOptions {
    state: ServerState,
    /// Why an attribute could not be set.
    error: Option<String>,
}

/// A stream of the matches that queues assign to this server; see
/// [`Matchmaking::serve`](crate::actors::Matchmaking::serve).
#[must_use = "the server gets matches only until this is dropped"]
#[doc(alias = "dedicated_server")]
pub struct GameServer {
    server: Arc<Server>,
    assignments: SyncStream<Assignment>,
}

/// Tickets that a queue proposes to a server, for a new match or a running one. Unless the server
/// accepts within five seconds, they keep their place in the queue. Dropping it rejects them.
///
/// A server gets no match for a second after a rejection, and for ten seconds after a timeout. A
/// party that servers have rejected twice may be the cause, so it lets others go first for two
/// seconds after each rejection.
#[must_use = "the assignment is rejected when this is dropped"]
pub struct Assignment {
    proposal: Proposal,
    target: ServerMatch,
    /// The reason with which dropping it rejects it. `None` once it is decided.
    rejection: Option<String>,
}

/// A match on a game server. It ends, and frees its room, with [`finish`](Self::finish) or when
/// the last clone is dropped.
#[derive(Clone)]
#[must_use = "the match ends when its last handle is dropped"]
pub struct ServerMatch(Arc<MatchGuard>);

struct Server {
    inbox: Arc<ServerInbox>,
    matches: Mutex<BTreeMap<String, Weak<MatchGuard>>>,
    is_closed: AtomicBool,
}

struct MatchGuard {
    id: String,
    server: Arc<Server>,
}

impl ServerOptions {
    /// `address` is any text of up to 256 bytes that tells players where to connect. It also
    /// identifies the server, so no two may have the same.
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            state: ServerState {
                address: address.into(),
                ..ServerState::default()
            },
            error: None,
        }
    }

    /// Sets how many matches the server runs at once. The default is one.
    pub fn capacity(mut self, matches: usize) -> Self {
        self.state.capacity = matches;
        self
    }

    /// Restricts the server to matches with this value, or one in this list, of an attribute that
    /// their pool compares.
    pub fn attribute(mut self, name: impl AsRef<str>, value: impl Serialize) -> Self {
        if let Err(error) = set_attribute(&mut self.state.attributes, name.as_ref(), &value) {
            self.error = Some(error);
        }
        self
    }
}

impl GameServer {
    pub(crate) fn start(kind: &Arc<ActorKind>, options: ServerOptions) -> Result<Self, ActorError> {
        if let Some(error) = options.error {
            return Err(ActorError::invalid(error));
        }
        let server = Arc::new(Server {
            inbox: ServerInbox::open(kind, options.state)?,
            matches: Mutex::default(),
            is_closed: AtomicBool::new(false),
        });
        let assignments =
            futures::stream::unfold(Arc::clone(&server), async |it| Some((it.next().await?, it)));
        Ok(Self {
            server,
            assignments: SyncStream::new(assignments),
        })
    }

    /// Receives the next assignment, or `None` once the node leaves or stops. Cancel safe.
    pub async fn recv(&mut self) -> Option<Assignment> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<Assignment, TryRecvError> {
        executor::try_recv(self)
    }

    /// Changes how many matches the server runs at once. Zero drains it: running matches continue.
    pub fn set_capacity(&self, matches: usize) {
        self.server.inbox.set_capacity(matches);
    }
}

impl Server {
    async fn next(self: &Arc<Self>) -> Option<Assignment> {
        loop {
            let proposal = self.inbox.next().await.ok()?;
            let id = proposal.match_id().to_owned();
            let guard = if proposal.plan.backfill.is_some() {
                self.matches.lock().get(&id).and_then(Weak::upgrade)
            } else {
                let guard = Arc::new(MatchGuard {
                    id: id.clone(),
                    server: Arc::clone(self),
                });
                self.matches.lock().insert(id, Arc::downgrade(&guard));
                Some(guard)
            };
            if let Some(target) = guard.map(ServerMatch) {
                let rejection = Some("it dropped the assignment".to_owned());
                return Some(Assignment {
                    proposal,
                    target,
                    rejection,
                });
            }
            self.inbox.reject(proposal.id, None);
        }
    }
}

impl Assignment {
    /// The id of the new or running match.
    pub fn match_id(&self) -> &str {
        self.target.id()
    }

    /// The name of the pool.
    pub fn pool(&self) -> &str {
        &self.proposal.plan.pool
    }

    /// Whether it adds a party to a running match that has [asked](ServerMatch::set_backfill).
    pub fn is_backfill(&self) -> bool {
        self.proposal.plan.backfill.is_some()
    }

    /// The tickets of the arriving players, each with its team.
    pub fn tickets(&self) -> &[Ticket] {
        self.proposal.plan.new_tickets()
    }

    /// The players of each team, including the arriving ones.
    pub fn teams(&self) -> Vec<Vec<String>> {
        let plan = &self.proposal.plan;
        players_by_team(&plan.tickets, plan.criteria.teams)
    }

    /// The match's value of each attribute that the pool compares.
    pub fn attributes(&self) -> &Value {
        &self.proposal.plan.attributes
    }

    /// Sends the server's address to the players, who may connect before this returns. For a
    /// backfill, the result is another handle to the running match. It waits while atomic commands
    /// are unavailable, so that its outcome is always known.
    ///
    /// # Errors
    /// [`ActorError::Withdrawn`] if it is too late or a party has left, or [`ActorError::Node`].
    pub async fn accept(self) -> Result<ServerMatch, ActorError> {
        self.accept_with(|_| Value::Null).await
    }

    /// Like [`accept`](Self::accept), and gives each arriving player the value that `reserve`
    /// returns for that name, such as a join token.
    ///
    /// # Errors
    /// Those of `accept`, and [`ActorError::Invalid`] unless each value is at most 4 KiB of JSON.
    pub async fn accept_with<T: Serialize>(
        mut self,
        mut reserve: impl FnMut(&str) -> T,
    ) -> Result<ServerMatch, ActorError> {
        let mut reservations = BTreeMap::new();
        for player in self.tickets().iter().flat_map(|it| &it.players) {
            let value = json::to_value(&reserve(player)).map_err(|error| {
                ActorError::invalid(format!(
                    "the reservation for {player:?} is invalid: {error}"
                ))
            })?;
            reservations.extend((!value.is_null()).then(|| (player.clone(), value)));
        }
        let id = self.proposal.id.clone();
        let is_accepted = Box::pin(Proposal::accept(self.target.kind(), &id, reservations)).await?;
        self.rejection = None;
        is_accepted
            .then(|| self.target.clone())
            .ok_or(ActorError::Withdrawn { id })
    }

    /// Returns the tickets to the queue. The matchmaker logs the reason.
    pub fn reject(mut self, reason: impl fmt::Display) {
        self.rejection = Some(reason.to_string());
    }
}

impl ServerMatch {
    /// The id of the match.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// Sets whether the queue fills the match's free seats. It is off at first.
    pub fn set_backfill(&self, is_wanted: bool) {
        let server = &self.0.server;
        server.inbox.set_backfill(
            self.id(),
            is_wanted && !server.is_closed.load(Ordering::Relaxed),
        );
    }

    /// Frees the seat of a player who has left, was kicked or never came. Backfill does not bring
    /// that player back. Returns whether the player had a seat.
    ///
    /// # Errors
    /// [`ActorError::Node`].
    pub fn remove_player(&self, player: impl AsRef<str>) -> Result<bool, ActorError> {
        MatchRecord::remove_player(self.kind(), self.id(), player.as_ref())
    }

    /// Ends the match, and stores its result for an hour as its players'
    /// [status](crate::actors::Matchmaking::status).
    ///
    /// # Errors
    /// [`ActorError::Invalid`] unless the result is at most 64 KiB of JSON, or if the match has
    /// already ended without this result; [`ActorError::Node`].
    pub fn finish(&self, result: &impl Serialize) -> Result<(), ActorError> {
        MatchRecord::finish(self.kind(), self.id(), result)?;
        self.0.server.inbox.release(self.id());
        Ok(())
    }

    fn kind(&self) -> &ActorKind {
        &self.0.server.inbox.kind
    }
}

impl Drop for GameServer {
    fn drop(&mut self) {
        self.server.is_closed.store(true, Ordering::Relaxed);
        self.server.inbox.update(|state| {
            state.capacity = 0;
            state.backfill.clear();
        });
    }
}

impl Drop for Assignment {
    fn drop(&mut self) {
        if let Some(reason) = self.rejection.take() {
            let inbox = &self.target.0.server.inbox;
            inbox.reject(self.proposal.id.clone(), Some(reason));
        }
    }
}

impl Drop for MatchGuard {
    fn drop(&mut self) {
        self.server.matches.lock().remove(&self.id);
        MatchRecord::end(&self.server.inbox.kind, &self.id);
        self.server.inbox.release(&self.id);
    }
}

impl Stream for GameServer {
    type Item = Assignment;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Assignment>> {
        self.assignments.poll_next_unpin(context)
    }
}

impl fmt::Debug for GameServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GameServer").finish_non_exhaustive()
    }
}

impl fmt::Debug for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Assignment")
            .field("match_id", &self.match_id())
            .field("tickets", &self.tickets())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for ServerMatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServerMatch").field(&self.id()).finish()
    }
}

//! The `Actors` handle, which hosts, creates and looks up the actors of one kind.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::POOL_PREFIX;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::calls::router::ActorRouter;
use super::calls::wire::ActorCall;
use super::host::{HostOptions, HostSignals, Runner, start_host};
use super::instance::cell::TypedCells;
use super::instance::failed::{self, FailedActor, FailureRecord};
use super::placement::kind::ActorKind;
use super::{ActorError, ActorRef, Hosted, Matchmaking, Pool, Rules, Seat};
use crate::matchmaking::Matchmaker;
use crate::services::NodeServices;

/// A handle to the actors of one kind on all nodes. Clones are cheap and can be used from any
/// thread.
///
/// # Examples
/// Host a kind of actor, create one, and send it a message:
///
/// ```
/// use actix::{Actor, Context, Handler, Message};
/// use headcount::Node;
/// use headcount::actors::{Calls, Here, Hosted};
/// use serde::{Deserialize, Serialize};
///
/// struct Score {
///     here: Here<Self>,
///     goals: u32,
/// }
///
/// #[derive(Message, Serialize, Deserialize)]
/// #[rtype(result = "u32")]
/// struct Goal;
///
/// impl Actor for Score {
///     type Context = Context<Self>;
/// }
///
/// impl Hosted for Score {
///     type Saved = u32;
///     type Event = ();
///
///     fn calls(calls: &mut Calls<Self>) {
///         calls.on::<Goal>("goal");
///     }
///
///     fn begin(here: Here<Self>, saved: Option<u32>) -> Self {
///         Self { here, goals: saved.unwrap_or(0) }
///     }
///
///     fn save(&self) -> u32 {
///         self.goals
///     }
/// }
///
/// impl Handler<Goal> for Score {
///     type Result = u32;
///
///     fn handle(&mut self, _: Goal, _: &mut Context<Self>) -> u32 {
///         self.goals += 1;
///         self.here.save(); // after a failover, another host continues from this snapshot
///         self.goals
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// node.ready().await?;
///
/// let scores = node.actors::<Score>("score");
/// let _hosting = scores.host().await?;
/// scores.create("match-1").await?;
///
/// // These calls work on every node, wherever the actor runs.
/// assert_eq!(scores.get("match-1").ask(Goal).await?, 1);
/// assert_eq!(scores.get("match-1").ask(Goal).await?, 2);
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
pub struct Actors<A: Hosted> {
    pub(crate) router: ActorRouter,
    pub(super) cells: Arc<TypedCells<A>>,
    options: HostOptions,
}

/// A guard that keeps this node hosting a kind. When it is dropped or the node leaves, the actors
/// move to other hosts.
#[derive(Debug)]
#[must_use = "the node stops hosting when this is dropped"]
#[doc(alias = "HostGuard")]
pub struct Hosting {
    _stop: DropGuard,
    drain: CancellationToken,
    drained: CancellationToken,
}

/// A match in a pool's list.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
#[doc(alias = "MatchListing")]
pub struct Listed {
    /// The match's id.
    pub id: String,
    /// The node that runs or last ran the match.
    pub node: NodeId,
    /// The number of seats available to new players.
    pub free: usize,
}

impl<A: Hosted> Actors<A> {
    #[doc(hidden)]
    pub fn new(services: &Arc<NodeServices>, kind: &str) -> Self {
        Self::for_kind(ActorKind::new(services, kind))
    }

    pub(crate) fn for_kind(kind: Arc<ActorKind>) -> Self {
        Self {
            cells: TypedCells::for_kind(&kind),
            router: ActorRouter::new(kind),
            options: HostOptions::default(),
        }
    }

    /// Returns a handle with a different timeout for each call. The default of 15 seconds is long
    /// enough for a failover.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Self {
            router: self.router.timeout(timeout),
            cells: Arc::clone(&self.cells),
            options: self.options,
        }
    }

    /// Returns a handle whose [`host`](Self::host) runs at most this many actors. It exceeds that
    /// only to take over actors for which no other host has room.
    ///
    /// If all hosts state a capacity, rebalancing gives them actors in proportion to it.
    #[must_use]
    pub fn capacity(&self, actors: usize) -> Self {
        let mut handle = self.clone();
        handle.options.capacity = Some(actors);
        handle
    }

    /// Returns a handle whose [`host`](Self::host) sends the snapshots of [`Here::save`] to this
    /// many other nodes, or to all nodes with `usize::MAX`. The default is two. Awaited saves and
    /// awards always go to all nodes, as does everything in a cluster of up to three.
    ///
    /// [`Here::save`]: super::Here::save
    #[must_use]
    #[doc(alias("replicas", "replication_factor"))]
    pub fn backup_nodes(&self, nodes: usize) -> Self {
        let mut handle = self.clone();
        handle.options.backup_nodes = nodes;
        handle
    }

    /// Returns a handle whose [`host`](Self::host) gives open handlers and [`Hosted::moving`] this
    /// long to finish when it stops hosting or its node leaves. The default is two seconds.
    #[must_use]
    pub fn handover_timeout(&self, timeout: Duration) -> Self {
        let mut handle = self.clone();
        handle.options.handover_timeout = timeout.min(Duration::from_hours(24 * 365));
        handle
    }

    /// Makes this node a host for this kind, so that it runs new actors and takes over those of
    /// failed nodes. Waits until the node is ready.
    ///
    /// # Errors
    /// [`ActorError::Invalid`] if this node already hosts the kind or `backup_nodes` is zero, or
    /// [`ActorError::Node`].
    pub async fn host(&self) -> Result<Hosting, ActorError> {
        self.host_with(()).await
    }

    /// Like [`host`](Self::host), with a value, such as a database handle, that actors can access
    /// through [`Here::data`](super::Here::data).
    pub async fn host_with(&self, data: impl Any + Send + Sync) -> Result<Hosting, ActorError> {
        let kind = &self.router.kind;
        if !kind.services.wait_until_ready().await {
            return Err(Error::Closed.into());
        }
        let stop = kind.services.leaving.child_token();
        let signals = HostSignals::new(stop.clone());
        let hosting = Hosting {
            _stop: stop.clone().drop_guard(),
            drain: signals.drain.clone(),
            drained: signals.drained.clone(),
        };
        let actors = start_host(
            Runner::new::<A>(Arc::clone(kind)),
            Arc::new(data),
            self.options,
            signals,
        );
        let matchmakers = start_host(
            Runner::new::<Matchmaker>(kind.matchmaker_kind()),
            Arc::new(Rules::for_actor::<A>()),
            HostOptions::for_matchmakers(),
            HostSignals::new(stop),
        );
        // A kind's pools expect a matchmaker on each of its hosts, even if this call is not polled.
        let both = kind.services.threads.node.execute(Box::pin(async {
            actors.await?;
            matchmakers.await
        }));
        both.await.ok_or(Error::Closed)??;
        Ok(hosting)
    }

    /// Creates an actor on one of the hosts, unless one with this id exists. It lives until it
    /// calls `ctx.stop()`.
    ///
    /// # Errors
    /// [`ActorError::Failed`] if a failed actor has this id, or any error of a call. It is safe to
    /// retry.
    pub async fn create(&self, id: impl AsRef<str>) -> Result<ActorRef<A>, ActorError> {
        let actor = self.get(id);
        let check_not_failed = || match FailureRecord::read(&self.router.kind, actor.id()) {
            Some(FailureRecord { reason, .. }) => Err(ActorError::Failed {
                id: actor.id().to_owned(),
                reason,
            }),
            None => Ok(()),
        };
        check_not_failed()?;
        if let Err(error) = self.router.call(actor.id(), ActorCall::Create, &[]).await {
            return check_not_failed().and(Err(error));
        }
        // Wait for the claim to replicate, so that `tell` finds the actor. It may already have
        // ended.
        drop(self.router.wait_for_claim(actor.id()).await);
        Ok(actor)
    }

    /// Returns a reference to the actor with this id, without checking that it exists.
    pub fn get(&self, id: impl AsRef<str>) -> ActorRef<A> {
        ActorRef {
            actors: self.clone(),
            id: id.as_ref().into(),
        }
    }

    /// Seats a player in an actor, using the seat reserved for that player or else a free one.
    ///
    /// # Errors
    /// [`ActorError::NoSeat`], [`ActorError::Refused`], [`ActorError::NoSuchActor`], or any
    /// other error of a call.
    pub async fn join(
        &self,
        id: impl AsRef<str>,
        player: impl AsRef<str>,
    ) -> Result<Seat<A>, ActorError> {
        Seat::acquire(self.get(id), player.as_ref().to_owned()).await
    }

    /// Returns the pool with this name, whose matches have `seats` seats each. Encode options in
    /// the name, as in `duel/eu`.
    pub fn pool(&self, name: impl AsRef<str>, seats: usize) -> Pool<A> {
        Pool::new(self.matchmaking(), name.as_ref(), seats)
    }

    /// Returns the kind's matchmaking, through which players answer ready checks and learn of
    /// their matches. Unlike `Node::matchmaking`, its tickets fail while the kind has no host.
    pub fn matchmaking(&self) -> Matchmaking {
        Matchmaking::for_actors(self.router.clone())
    }

    /// Returns the matches of a pool, sorted by id, from the local replica. The node must be ready.
    pub fn list(&self, pool: impl AsRef<str>) -> Vec<Listed> {
        let kind = &self.router.kind;
        kind.services.store.warn_unless_ready("Actors::list");
        let listed = |(free, id): (usize, String)| {
            Some(Listed {
                node: kind.claim(&id).ok()??.node,
                id,
                free,
            })
        };
        let mut matches: Vec<Listed> = kind
            .listed_matches(POOL_PREFIX, pool.as_ref())
            .into_iter()
            .filter_map(listed)
            .collect();
        matches.sort_by(|a, b| a.id.cmp(&b.id));
        matches
    }

    /// Returns the matches in which a player has a seat, taken or reserved, sorted by id. It reads
    /// the local replica, so the node must be ready.
    pub fn matches_of(&self, player: impl AsRef<str>) -> Vec<ActorRef<A>> {
        let kind = &self.router.kind;
        kind.services.store.warn_unless_ready("Actors::matches_of");
        let ids = kind.seats_of(player.as_ref());
        ids.into_iter().map(|id| self.get(id)).collect()
    }

    /// Returns the actors of this kind that were stopped because they kept panicking, sorted by id.
    /// Their snapshots are kept for a week. The node must be ready.
    pub fn failed(&self) -> Vec<FailedActor> {
        let kind = &self.router.kind;
        kind.services.store.warn_unless_ready("Actors::failed");
        let name = kind.display_name();
        let mut failed = failed::list(&kind.services);
        failed.retain(|actor| actor.kind == name);
        failed
    }

    /// Starts a [failed](Self::failed) actor again from its snapshot. Returns false if no failed
    /// actor has this id.
    ///
    /// # Errors
    /// [`ActorError::Invalid`] if an actor with this id exists, or [`ActorError::Node`].
    ///
    /// # Examples
    /// ```
    /// use headcount::actors::{ActorError, Actors, Hosted};
    ///
    /// async fn restart_all<A: Hosted>(guilds: &Actors<A>) -> Result<(), ActorError> {
    ///     for failed in guilds.failed() {
    ///         println!("{} failed on {}: {}", failed.id, failed.node, failed.reason);
    ///         guilds.restart(&failed.id).await?; // false if no such actor has failed; see also `discard`
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub async fn restart(&self, id: impl AsRef<str>) -> Result<bool, ActorError> {
        let kind = &self.router.kind;
        kind.services.store.wait_for_ready().await?;
        failed::restart(&kind.services, &kind.display_name(), id.as_ref()).await
    }

    /// Deletes a [failed](Self::failed) actor and its snapshot, which frees its id. Returns false
    /// if no failed actor has this id.
    ///
    /// # Errors
    /// [`ActorError::Node`], for example until the node is ready.
    pub fn discard(&self, id: impl AsRef<str>) -> Result<bool, ActorError> {
        let kind = &self.router.kind;
        kind.services.store.check_ready()?;
        failed::discard(&kind.services, &kind.display_name(), id.as_ref())
    }
}

impl Hosting {
    /// Stops taking new actors, and waits until those on this host have ended. They keep running
    /// here and can be joined by id, but pools send them new players only if no other host has
    /// room. The host keeps draining if the future is dropped after its first poll.
    ///
    /// Wrap it in a timeout if some actors may never end. They move when this guard is dropped.
    pub async fn drain(&self) {
        self.drain.cancel();
        self.drained.cancelled().await;
    }
}

impl<A: Hosted> Clone for Actors<A> {
    fn clone(&self) -> Self {
        self.timeout(self.router.timeout)
    }
}

impl<A: Hosted> fmt::Debug for Actors<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Actors")
            .field("kind", &self.router.kind.name)
            .finish_non_exhaustive()
    }
}

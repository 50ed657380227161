//! The handle to all actors of a kind.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_presence::Error;
use tokio_util::sync::DropGuard;

use super::cell::Cells;
use super::door::Door;
use super::host::host;
use super::kind::Kind;
use super::pool::Matchmaker;
use super::wire::Call;
use super::{ActorError, ActorRef, Hosted, Pool, Seat};
use crate::site::Site;

/// The actors of one kind, on all nodes. Clones are cheap, and any thread may use them.
pub struct Actors<A: Hosted> {
    pub(super) door: Door,
    pub(super) cells: Arc<Cells<A>>,
}

/// This node runs actors of a kind until this is dropped, or the node leaves. They then move to other hosts.
#[derive(Debug)]
#[must_use = "the node hosts until this is dropped"]
pub struct Hosting {
    _stop: DropGuard,
}

/// A match of a pool.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Listed {
    /// Its id.
    pub id: String,
    /// The node that runs it, or did last.
    pub node: NodeId,
    /// The seats that a new player may take.
    pub free: usize,
}

impl<A: Hosted> Actors<A> {
    pub(crate) fn new(site: &Arc<Site>, kind: &str) -> Self {
        Self::of(Kind::new(site, kind))
    }

    pub(super) fn of(kind: Arc<Kind>) -> Self {
        Self { cells: Cells::of(&kind), door: Door::new(kind) }
    }

    /// The same with another deadline for each call. Default 15 s, which outlasts the death of a host.
    #[must_use]
    pub fn within(&self, deadline: Duration) -> Self {
        Self { door: self.door.within(deadline), cells: Arc::clone(&self.cells) }
    }

    /// Lets this node run actors of this kind: new ones, and those of nodes that are gone. Waits until the node is
    /// ready.
    ///
    /// # Errors
    /// [`ActorError::Invalid`] when it does so already, [`ActorError::Node`].
    pub async fn host(&self) -> Result<Hosting, ActorError> {
        self.host_with(()).await
    }

    /// As [`host`](Self::host), with a value that the actors find by [`Here::data`](super::Here::data), such as a
    /// database.
    pub async fn host_with(&self, data: impl Any + Send + Sync) -> Result<Hosting, ActorError> {
        let kind = &self.door.kind;
        if !kind.site.ready().await {
            return Err(Error::Closed.into());
        }
        let stop = kind.site.leaving.child_token();
        let hosting = Hosting { _stop: stop.clone().drop_guard() };
        host::<A>(Arc::clone(kind), Arc::new(data), stop.clone()).await?;
        host::<Matchmaker>(kind.of_matchmakers(), Arc::new(()), stop).await?;
        Ok(hosting)
    }

    /// Begins an actor on some host, unless one with this id exists. It lives until it calls `ctx.stop()`.
    ///
    /// # Errors
    /// [`ActorError`]; the caller may repeat the call.
    pub async fn create(&self, id: impl AsRef<str>) -> Result<ActorRef<A>, ActorError> {
        let actor = self.get(id);
        self.door.call(actor.id(), Call::Create, &[]).await?;
        // So that a `tell` finds it. It may have ended already.
        drop(self.door.find(actor.id()).await);
        Ok(actor)
    }

    /// The actor with this id. A call finds out whether it exists.
    pub fn get(&self, id: impl AsRef<str>) -> ActorRef<A> {
        ActorRef { actors: self.clone(), id: id.as_ref().into() }
    }

    /// Seats a player in an actor: on the seat that waits for this player, or on a free one.
    ///
    /// # Errors
    /// [`ActorError::NoSeat`], [`ActorError::NoSuchActor`], and those of any call.
    pub async fn join(&self, id: impl AsRef<str>, player: impl AsRef<str>) -> Result<Seat<A>, ActorError> {
        Seat::take(self.get(id), player.as_ref().to_owned()).await
    }

    /// The matches with this name, which have so many seats each. Put options into the name, such as `duel/eu`.
    pub fn pool(&self, name: impl AsRef<str>, seats: usize) -> Pool<A> {
        Pool::new(self.clone(), name.as_ref(), seats)
    }

    /// The matches of a pool, by id, from this node's replica.
    pub fn list(&self, pool: impl AsRef<str>) -> Vec<Listed> {
        let kind = &self.door.kind;
        let listed = |(free, id): (usize, String)| Some(Listed { node: kind.claim(&id).ok()??.node, id, free });
        let mut matches: Vec<Listed> = kind.listed("pool", pool.as_ref()).into_iter().filter_map(listed).collect();
        matches.sort_by(|a, b| a.id.cmp(&b.id));
        matches
    }
}

impl<A: Hosted> Clone for Actors<A> {
    fn clone(&self) -> Self {
        self.within(self.door.within)
    }
}

impl<A: Hosted> fmt::Debug for Actors<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Actors").field("kind", &self.door.kind.name).finish_non_exhaustive()
    }
}

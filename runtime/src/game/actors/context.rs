//! Cluster context of a hosted actor.

use std::any::Any;
use std::cell::{Cell as Flag, RefCell};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use headcount_cluster::NodeId;
use headcount_presence::{ClusterPresence, Error};
use tokio::time::{Instant, sleep};

use super::cell::Cell;
use super::seat_assignment::Seating;
use super::wire::News;
use super::{Actors, Hosted};
use crate::game::leaderboard::award::award;
use crate::game::lease::RETRY_BACKOFF;

/// The value that a host shares with all its actors.
pub(super) type Data = Arc<dyn Any + Send + Sync>;

/// A hosted actor's handle to the cluster, passed to [`Hosted::begin`]. Clones are cheap.
#[doc(alias = "ActorContext")]
pub struct Here<A: Hosted>(pub(super) Rc<Place<A>>);

pub(super) struct Place<A: Hosted> {
    pub(super) cell: Arc<Cell<A>>,
    pub(super) seating: RefCell<Seating>,
    pub(super) wants_save: Flag<bool>,
    pub(super) saved_at: Flag<Option<Instant>>,
    /// The number of handlers that have not replied yet.
    pub(super) owed: Flag<u32>,
    data: Data,
    pub(super) has_warned_of_save: Flag<bool>,
    has_warned_of_event: Flag<bool>,
}

/// A guard for an outstanding reply. It delays a move of the actor, up to a timeout.
pub(super) struct Owing<A: Hosted>(Here<A>);

impl<A: Hosted> Here<A> {
    pub(super) fn new(cell: Arc<Cell<A>>, seating: Seating, data: Data) -> Self {
        let (wants_save, saved_at, owed, has_warned_of_save, has_warned_of_event) = Default::default();
        Self(Rc::new(Place {
            cell,
            seating: RefCell::new(seating),
            wants_save,
            saved_at,
            owed,
            data,
            has_warned_of_save,
            has_warned_of_event,
        }))
    }

    /// The actor's id.
    pub fn id(&self) -> &str {
        &self.0.cell.id
    }

    /// Returns the actor's epoch, which starts at 1 and increases on each later host. Use it as a fencing token: a
    /// database can reject writes with a lower epoch.
    pub fn epoch(&self) -> u64 {
        self.0.cell.claim().epoch
    }

    /// The name of the node that runs the actor.
    pub fn node(&self) -> &NodeId {
        &self.0.cell.kind.site.me
    }

    /// Sends an event to the actor's players and followers, on all nodes.
    pub fn emit(&self, event: &A::Event) {
        if self.0.cell.may_act() {
            let json = serde_json::to_vec(event).map_err(|error| error.to_string());
            let sent = json
                .and_then(|json| self.0.cell.kind.publish(self.id(), &News::Event, &json).map_err(|it| it.to_string()));
            self.warn_once(&self.0.has_warned_of_event, "an event was not sent", sent);
        }
    }

    /// Requests a snapshot. The host takes it after the handler returns, but no sooner than one second after the
    /// previous one.
    pub fn save(&self) {
        if !self.0.wants_save.replace(true) {
            self.0.cell.wake();
        }
    }

    /// Returns the name of the pool that created this match, if any.
    pub fn pool(&self) -> Option<String> {
        self.0.seating.borrow().pool.clone()
    }

    /// Returns the players who have a seat, sorted by name, including those whose seat is only reserved.
    pub fn players(&self) -> Vec<String> {
        self.0.seating.borrow().players()
    }

    /// Sets whether new players may take free seats. A match created by a queue starts closed, and any other actor
    /// starts open.
    pub fn set_open(&self, is_open: bool) {
        self.0.seating.borrow_mut().set_open(is_open);
        self.0.cell.wake();
    }

    /// Awards points on a [leaderboard](crate::Leaderboard::award), at most once for this actor and player, even across
    /// failovers. Transient errors, such as those during membership changes, are retried.
    pub fn award(&self, ranking: &str, player: &str, points: i64) -> impl Future<Output = Result<i64, Error>> + use<A> {
        // Take a snapshot without the usual delay, so that the next host sees the same winner.
        self.0.saved_at.set(None);
        self.save();
        let (presence, birth) = (self.presence(), self.0.cell.claim().birth);
        let (ranking, player, mut backoff) = (ranking.to_owned(), player.to_owned(), RETRY_BACKOFF);
        async move {
            loop {
                match award(&presence, &ranking, &player, &birth, points).await {
                    Err(Error::TryAgain(_) | Error::OutcomeUnknown | Error::NotConfirmed { .. }) => {
                        sleep(backoff.next_span()).await;
                    }
                    outcome => return outcome,
                }
            }
        }
    }

    /// Returns a handle to the node's data and pub/sub.
    pub fn presence(&self) -> ClusterPresence {
        ClusterPresence::new(self.0.cell.kind.site.presence.shared())
    }

    /// Returns a handle to the actors of a kind, like [`Node::actors`](crate::Node::actors).
    pub fn actors<B: Hosted>(&self, kind: &str) -> Actors<B> {
        Actors::new(&self.0.cell.kind.site, kind)
    }

    /// Returns the value that this host passed to [`Actors::host_with`], if it has type `T`.
    pub fn data<T: Any>(&self) -> Option<&T> {
        self.0.data.downcast_ref()
    }

    pub(super) fn owe(&self) -> Owing<A> {
        self.0.owed.update(|owed| owed + 1);
        Owing(self.clone())
    }

    pub(super) fn warn_once(&self, has_warned: &Flag<bool>, what: &str, outcome: Result<(), String>) {
        if let Err(reason) = outcome
            && !has_warned.replace(true)
        {
            let (kind, id) = (&self.0.cell.kind.name, self.id());
            tracing::warn!(node = %self.node(), "{what} for the actor {id:?} of kind {kind:?}, which keeps running; \
                this warning is logged once: {reason}");
        }
    }
}

impl<A: Hosted> Drop for Owing<A> {
    fn drop(&mut self) {
        let place = &self.0.0;
        place.owed.update(|owed| owed - 1);
        if place.owed.get() == 0 {
            place.cell.wake();
        }
    }
}

impl<A: Hosted> Clone for Here<A> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<A: Hosted> fmt::Debug for Here<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Here").field("id", &self.id()).finish_non_exhaustive()
    }
}

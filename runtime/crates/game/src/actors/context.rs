//! Cluster context of a hosted actor.

use std::any::Any;
use std::cell::{Cell as Flag, RefCell};
use std::fmt;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::Arc;

use headcount_cluster::NodeId;
use headcount_presence::{ClusterPresence, Error};
use serde::Serialize;
use tokio::time::Instant;

use super::calls::wire::{EventHeader, append_sequence_number};
use super::instance::alarm::AlarmState;
use super::instance::cell::{ActorCell, DesiredState, Rejection};
use super::placement::epochs;
use super::seats::seat_assignment::Seating;
use super::snapshots::snapshot::{Award, History, PendingWrites};
use super::snapshots::unknown_fields::UnknownFields;
use super::{ActorError, Actors, Hosted, json};
use crate::matchmaking::callers::status;
use headcount_presence::Names;

/// The value that a host shares with all its actors.
pub(crate) type HostData = Arc<dyn Any + Send + Sync>;

/// A hosted actor's handle to the cluster, passed to [`Hosted::begin`]. Clones are cheap.
///
/// # Examples
/// A table sends one event to all its players, and a private event to one of them:
///
/// ```
/// use actix::{Actor, Context};
/// use headcount::Node;
/// use headcount::actors::{Calls, Here, Hosted, Update};
///
/// struct Table {
///     here: Here<Self>,
/// }
///
/// impl Hosted for Table {
///     type Saved = ();
///     type Event = String;
///
///     fn begin(here: Here<Self>, _: Option<()>) -> Self {
///         Self { here }
///     }
///
///     fn joined(&mut self, player: &str, _: &mut Context<Self>) {
///         self.here.emit(&format!("{player} sits down at {}", self.here.id()));
///         self.here.emit_to(player, &"you hold an ace".to_owned());
///     }
///
///     fn calls(_: &mut Calls<Self>) {}
///     fn save(&self) {}
/// }
///
/// impl Actor for Table {
///     type Context = Context<Self>;
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// let tables = node.actors::<Table>("table");
/// let _hosting = tables.host().await?;
/// tables.create("table-1").await?;
///
/// let mut alice = tables.join("table-1", "alice").await?;
/// assert_eq!(alice.recv().await, Some(Update::Event("alice sits down at table-1".into())));
/// assert_eq!(alice.recv().await, Some(Update::Event("you hold an ace".into())));
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "ActorContext")]
pub struct Here<A: Hosted>(pub(crate) Rc<HereInner>, PhantomData<fn(A) -> A>);

pub(crate) struct HereInner {
    pub(crate) cell: Arc<ActorCell>,
    pub(crate) seating: RefCell<Seating>,
    pub(super) wants_snapshot: Flag<bool>,
    /// Counts the calls of `save`, and wraps around.
    pub(super) save_requests: Flag<u32>,
    pub(super) unknown_fields: RefCell<UnknownFields>,
    pub(super) last_snapshot_at: Flag<Option<Instant>>,
    /// The number of handlers that have not replied yet.
    pub(super) pending_replies: Flag<u32>,
    pub(super) writes: RefCell<Option<Box<PendingWrites>>>,
    /// The requested state, as of the current poll.
    pub(super) desired: Flag<DesiredState>,
    pub(super) has_called_moving: Flag<bool>,
    pub(super) has_moved: Flag<bool>,
    /// Whether the actor has stopped, and only its saves and awards remain.
    pub(super) has_stopped: Flag<bool>,
    /// Whether a call's handler is running, or the actor is waiting for it.
    pub(super) is_in_handler: Flag<bool>,
    /// Whether the driver has run in this poll, which it does unless the actor is in `ctx.wait`.
    pub(super) was_driven: Flag<bool>,
    pub(super) next_event_number: Flag<u16>,
    /// The actor's address in memory, once the driver has seen it.
    pub(super) actor_address: Flag<Option<usize>>,
    pub(super) alarm: Flag<AlarmState>,
    pub(super) history: Flag<History>,
    /// The last epoch that the actor has read.
    recorded_epoch: Flag<u64>,
    data: HostData,
    pub(super) has_warned_of_snapshot: Flag<bool>,
    has_warned_of_event: Flag<bool>,
}

/// A guard for an outstanding reply. It delays a move of the actor, up to a timeout.
pub(crate) struct ReplyGuard<A: Hosted>(Here<A>);

impl<A: Hosted> Here<A> {
    pub(crate) fn new(cell: Arc<ActorCell>, seating: Seating, data: HostData) -> Self {
        let inner = HereInner {
            cell,
            seating: RefCell::new(seating),
            wants_snapshot: Flag::default(),
            save_requests: Flag::default(),
            unknown_fields: RefCell::default(),
            last_snapshot_at: Flag::default(),
            pending_replies: Flag::default(),
            writes: RefCell::default(),
            desired: Flag::new(DesiredState::Run),
            has_moved: Flag::default(),
            has_stopped: Flag::default(),
            has_called_moving: Flag::default(),
            is_in_handler: Flag::default(),
            was_driven: Flag::default(),
            next_event_number: Flag::default(),
            actor_address: Flag::default(),
            alarm: Flag::default(),
            history: Flag::default(),
            recorded_epoch: Flag::default(),
            data,
            has_warned_of_snapshot: Flag::default(),
            has_warned_of_event: Flag::default(),
        };
        Self(Rc::new(inner), PhantomData)
    }

    /// The actor's id.
    pub fn id(&self) -> &str {
        &self.0.cell.id
    }

    /// Returns the actor's epoch, which starts at 1 and increases on each later host. Use it as a
    /// fencing token: a database can reject writes with a lower epoch.
    ///
    /// An id that is created again continues above the epochs that its earlier actors have read.
    ///
    /// Once the cluster has continued without most of its voters, epochs jump to the time of that in
    /// milliseconds, above any that were lost with them. Store them with 64 bits.
    pub fn epoch(&self) -> u64 {
        let cell = &self.0.cell;
        let epoch = cell.claim().epoch;
        // The id of a pool's match is never used again.
        let may_recur = || self.0.seating.borrow().pool.is_none();
        if self.0.recorded_epoch.get() < epoch
            && may_recur()
            && cell.can_act()
            && epochs::record(&cell.kind, &cell.id, epoch).is_ok()
        {
            self.0.recorded_epoch.set(epoch);
        }
        epoch
    }

    /// The name of the node that runs the actor.
    pub fn node(&self) -> &NodeId {
        &self.0.cell.kind.services.me
    }

    /// Sends an event to the actor's players and followers, on all nodes.
    pub fn emit(&self, event: &A::Event) {
        self.publish(&EventHeader::Event, event);
    }

    /// Sends an event to one player or to several, in order with the actor's other events. Other
    /// players and followers never receive it.
    ///
    /// An absent player does not receive it later, so send private state again in
    /// [`joined`](Hosted::joined).
    ///
    /// The event is not hidden from the cluster's other nodes.
    pub fn emit_to(&self, players: impl Names, event: &A::Event) {
        self.publish(&EventHeader::EventFor(players.names()), event);
    }

    fn publish(&self, header: &EventHeader, event: &A::Event) {
        if !self.0.cell.can_act() {
            return;
        }
        // An event that is not sent uses up its number, so its readers get a gap.
        let number = self.0.next_event_number.get();
        self.0.next_event_number.set(number.wrapping_add(1));
        let sent = json::encode(event).and_then(|mut json| {
            append_sequence_number(&mut json, number);
            let published = self.0.cell.kind.publish(self.id(), header, &json);
            published.map_err(|error| error.to_string())
        });
        self.warn_once(&self.0.has_warned_of_event, "an event was not sent", sent);
    }

    /// Requests a snapshot, which the host takes after the handler returns. In a cluster of more than
    /// three nodes, it goes only to the host's [backup nodes](Actors::backup_nodes).
    ///
    /// For an `ask`, the host takes it at once, and holds the reply until another node has it, so a
    /// crash of the host does not undo the call. If it cannot be saved, the caller gets
    /// [`ActorError::Unknown`]. After a `tell` or a timer, the host takes at most one a second.
    pub fn save(&self) {
        self.0.save_requests.update(|it| it.wrapping_add(1));
        if !self.0.wants_snapshot.replace(true) {
            self.0.cell.wake();
        }
    }

    /// Takes a snapshot as soon as the actor yields, and waits until it is confirmed.
    ///
    /// The Raft log confirms it, so it survives a crash of the host, a partition, and with `data_dir` a
    /// power loss on all nodes. The exception is a side that has proceeded without a majority: its state is discarded
    /// if the other side has kept the actor running.
    ///
    /// The save continues if the future is dropped. It must be confirmed within `limits.home_wait`.
    ///
    /// # Errors
    /// [`ActorError::Invalid`] or [`ActorError::Node`] if the snapshot could not be written, and
    /// [`ActorError::Unknown`] if it was not confirmed, as on the minority side of a partition. The
    /// actor's state is not rolled back.
    #[doc(alias("persist", "write_state"))]
    pub fn save_and_wait(&self) -> impl Future<Output = Result<(), ActorError>> + use<A> {
        let saved = self.begin_save();
        async { saved.await.unwrap_or_else(|_| Err(Error::Closed.into())) }
    }

    /// Returns the name of the pool that created this match, if any.
    pub fn pool(&self) -> Option<String> {
        self.0.seating.borrow().pool.clone()
    }

    /// Returns the players who have a seat, sorted by name, including those whose seat is only
    /// reserved.
    pub fn players(&self) -> Vec<String> {
        self.0.seating.borrow().players()
    }

    /// Sets whether new players may take free seats. A match created by a queue starts closed, and
    /// any other actor starts open.
    pub fn set_open(&self, is_open: bool) {
        self.0.seating.borrow_mut().set_open(is_open);
        self.0.cell.wake();
    }

    /// Frees a player's seat, and returns whether the player had one. The player's stream ends
    /// after the events emitted so far, and [`left`](Hosted::left) is called after this handler.
    /// To keep the player out of an open match, use [`check_join`](Hosted::check_join).
    #[doc(alias = "kick")]
    pub fn remove_player(&self, player: &str) -> bool {
        let cell = &self.0.cell;
        let had_seat = self.0.seating.borrow_mut().remove(player, true);
        if had_seat && cell.can_act() {
            // If this is lost, the stream has a gap, after which it checks its seat.
            drop(
                cell.kind
                    .publish(self.id(), &EventHeader::Removed, player.as_bytes()),
            );
            cell.wake();
        }
        had_seat
    }

    /// Stores the match's result for an hour. It becomes the [status](super::Matchmaking::status)
    /// of the players, including those of its [`tickets`](Self::tickets) who have left.
    ///
    /// # Errors
    /// [`ActorError::Invalid`] unless it is at most 64 KiB of JSON, [`ActorError::NotReached`] if
    /// the actor no longer runs here, or [`ActorError::Node`].
    pub fn set_result(&self, result: &impl Serialize) -> Result<(), ActorError> {
        if !self.0.cell.can_act() {
            return Rejection::NoLease.status().into_result(self.id());
        }
        status::set_result(
            &self.0.cell.kind,
            self.id(),
            &self.0.seating.borrow(),
            result,
        )
    }

    /// Awards points on a [leaderboard](crate::Leaderboard::award), at most once for this actor and
    /// player, even across failovers. Transient errors, such as those during membership changes,
    /// are retried.
    ///
    /// The award takes effect after a snapshot of the state that led to it is confirmed.
    /// It is completed even if the future is dropped or the actor stops, and by the next host if
    /// this one crashes. The future returns the player's new total.
    ///
    /// The actor does not end before its awards are done. If the snapshot cannot be written, the
    /// award fails and the host logs an error.
    pub fn award(
        &self,
        leaderboard: &str,
        player: &str,
        points: i64,
    ) -> impl Future<Output = Result<i64, Error>> + use<A> {
        let total = self.begin_award(Award {
            leaderboard: leaderboard.to_owned(),
            player: player.to_owned(),
            points,
        });
        async { total.await.unwrap_or(Err(Error::Closed)) }
    }

    /// Returns a handle to the node's data and pub/sub.
    pub fn presence(&self) -> ClusterPresence {
        self.0.cell.kind.services.store.application_handle()
    }

    /// Returns a handle to the actors of a kind, like `Node::actors`.
    pub fn actors<B: Hosted>(&self, kind: &str) -> Actors<B> {
        let mut actors = Actors::new(&self.0.cell.kind.services, kind);
        actors.router.caller = Some(Arc::downgrade(&self.0.cell));
        actors
    }

    /// Returns the value that this host passed to [`Actors::host_with`], if it has type `T`.
    pub fn data<T: Any>(&self) -> Option<&T> {
        self.0.data.downcast_ref()
    }

    pub(super) fn reply_guard(&self) -> ReplyGuard<A> {
        self.0
            .pending_replies
            .update(|pending_replies| pending_replies + 1);
        ReplyGuard(self.clone())
    }

    pub(super) fn warn_once(
        &self,
        has_warned: &Flag<bool>,
        what: &str,
        outcome: Result<(), String>,
    ) {
        if let Err(reason) = outcome
            && !has_warned.replace(true)
        {
            let (kind, id) = (&self.0.cell.kind.name, self.id());
            tracing::warn!(node = %self.node(), "{what} for the actor {id:?} of kind {kind:?}, which keeps running; \
                this warning is logged once: {}", reason.escape_debug());
        }
    }
}

impl<A: Hosted> Drop for ReplyGuard<A> {
    fn drop(&mut self) {
        let inner = &self.0.0;
        inner
            .pending_replies
            .update(|pending_replies| pending_replies - 1);
        if inner.pending_replies.get() == 0 {
            inner.cell.wake();
        }
    }
}

impl<A: Hosted> Clone for Here<A> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0), PhantomData)
    }
}

impl<A: Hosted> fmt::Debug for Here<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Here")
            .field("id", &self.id())
            .finish_non_exhaustive()
    }
}

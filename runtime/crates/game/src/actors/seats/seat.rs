//! Seat handles: a player's side of a match.

use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_locks::store::Store;
use headcount_presence::types::reserved_keys::SEATED_PREFIX;

use crate::actors::calls::wire::{ActorCall, SeatCall};
use crate::actors::error::check_name;
use crate::actors::{ActorError, ActorRef, Hosted, Update, Updates};

/// A player's seat in a match. Dropping it leaves the match. It dereferences to the match's
/// [`ActorRef`].
///
/// It is also a stream of the match's [`Update`]s, which ends when the match ends or the player
/// loses the seat.
///
/// # Examples
/// `Duel` is a [`Hosted`] actor that greets each player in [`joined`](Hosted::joined):
///
/// ```
/// use headcount::Node;
/// use headcount::actors::Update;
/// # use actix::{Actor, Context};
/// # use headcount::actors::{Calls, Here, Hosted};
/// # struct Duel(Here<Self>);
/// # impl Actor for Duel { type Context = Context<Self>; }
/// # impl Hosted for Duel {
/// #     type Saved = ();
/// #     type Event = String;
/// #     fn calls(_: &mut Calls<Self>) {}
/// #     fn save(&self) {}
/// #     fn begin(here: Here<Self>, _: Option<()>) -> Self { Self(here) }
/// #     fn joined(&mut self, player: &str, _: &mut Context<Self>) { self.0.emit(&format!("hello {player}")); }
/// # }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// let duels = node.actors::<Duel>("duel");
/// let _hosting = duels.host().await?;
///
/// let mut seat = duels.pool("casual", 2).join("alice").await?;
/// assert_eq!(seat.recv().await, Some(Update::Event("hello alice".into())));
///
/// let id = seat.id().to_owned();
/// seat.hold(); // her connection is lost, and the seat stays reserved
///
/// let mut seat = duels.join(&id, "alice").await?; // she reconnects, to any node
/// assert_eq!(seat.recv().await, Some(Update::Event("hello alice".into())));
/// drop(seat); // she leaves the match
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[must_use = "the player leaves when this is dropped"]
pub struct Seat<A: Hosted> {
    actor: ActorRef<A>,
    player: String,
    updates: Updates<A::Event>,
    /// Owns the ephemeral entry that marks the player as connected. `None` if the seat is to stay
    /// reserved.
    session: Option<Store>,
}

impl<A: Hosted> Seat<A> {
    pub(crate) async fn acquire(actor: ActorRef<A>, player: String) -> Result<Self, ActorError> {
        check_name("the player name", &player)?;
        let router = actor.actors.router.clone();
        // Subscribe first, so that the player receives the events that `joined` emits.
        let updates = Updates::open(&router, &actor.id, Some(player.clone())).await?;
        let session = router.kind.services.store.session();
        session.sadd(router.kind.key(SEATED_PREFIX, &actor.id), &player)?;
        // Cancelling here does not free the seat immediately, because it may be reserved for the
        // player's next attempt.
        router
            .call(&actor.id, ActorCall::Seat(SeatCall::Join, &player), &[])
            .await?;
        Ok(Self {
            actor,
            player,
            updates,
            session: Some(session),
        })
    }

    /// The player's name.
    pub fn player(&self) -> &str {
        &self.player
    }

    /// Returns the next update, or `None` after the last. Cancel safe: no update is lost.
    pub async fn recv(&mut self) -> Option<Update<A::Event>> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<Update<A::Event>, TryRecvError> {
        executor::try_recv(self)
    }

    /// Marks the player as disconnected but keeps the seat reserved for
    /// [`COMEBACK`](Hosted::COMEBACK). The player can reclaim it with [`join`](crate::actors::Actors::join)
    /// on any node. The same happens if this node crashes or leaves.
    pub fn hold(mut self) {
        self.session = None;
    }
}

impl<A: Hosted> Drop for Seat<A> {
    fn drop(&mut self) {
        let router = self.actor.actors.router.clone();
        let (services, id, player) = (
            &self.actor.actors.router.kind.services,
            self.actor.id.clone(),
            std::mem::take(&mut self.player),
        );
        if self.session.take().is_some() && !services.leaving.is_cancelled() {
            // If this fails, the seat is freed when its reservation expires.
            services.threads.node.spawn(async move || {
                drop(
                    router
                        .call(&id, ActorCall::Seat(SeatCall::Leave, &player), &[])
                        .await,
                );
            });
        }
    }
}

impl<A: Hosted> Deref for Seat<A> {
    type Target = ActorRef<A>;

    fn deref(&self) -> &ActorRef<A> {
        &self.actor
    }
}

impl<A: Hosted> Stream for Seat<A> {
    type Item = Update<A::Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.updates.poll_next_unpin(context)
    }
}

impl<A: Hosted> fmt::Debug for Seat<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seat")
            .field("id", &self.actor.id)
            .field("player", &self.player)
            .finish_non_exhaustive()
    }
}

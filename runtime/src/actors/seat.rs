//! A player's end of a seat.

use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt as _};
use headcount_presence::{ClusterPresence, Presence as _};

use super::error::check_name;
use super::wire::{Call, SeatCall};
use super::{ActorError, ActorRef, Hosted, Update, Updates};

/// A player's seat in a match, until this is dropped. It has the methods of the match's [`ActorRef`].
///
/// It is a stream of the match's [`Update`]s, which ends with the match, or when the player has lost the seat.
#[must_use = "the player leaves when this is dropped"]
pub struct Seat<A: Hosted> {
    actor: ActorRef<A>,
    player: String,
    updates: Updates<A::Event>,
    /// Owns the row that says that the player is there. `None` when the seat is to wait.
    session: Option<ClusterPresence>,
}

impl<A: Hosted> Seat<A> {
    pub(super) async fn take(actor: ActorRef<A>, player: String) -> Result<Self, ActorError> {
        check_name("the name of a player", &player)?;
        let door = actor.actors.door.clone();
        // First, so that the player hears what `joined` emits.
        let updates = Updates::open(&door, &actor.id, Some(player.clone())).await?;
        let session = door.kind.site.presence.session();
        session.sadd(door.kind.key("seated", &actor.id), &player).await?;
        // A caller that gives up here frees no seat at once: it may be one that waits for the player's next attempt.
        door.call(&actor.id, Call::Seat(SeatCall::Sit, &player), &[]).await?;
        Ok(Self { actor, player, updates, session: Some(session) })
    }

    /// The player's name.
    pub fn player(&self) -> &str {
        &self.player
    }

    /// The next update; `None` after the last. Safe to cancel: a dropped future takes no update along.
    pub async fn recv(&mut self) -> Option<Update<A::Event>> {
        self.next().await
    }

    /// The player's connection has broken. The seat waits for [`COMEBACK`](Hosted::COMEBACK), and the player returns
    /// to it by [`join`](super::Actors::join) on any node. The same happens when this node dies or leaves.
    pub fn hold(mut self) {
        self.session = None;
    }
}

impl<A: Hosted> Drop for Seat<A> {
    fn drop(&mut self) {
        let door = self.actor.actors.door.clone();
        let (site, id, player) =
            (&self.actor.actors.door.kind.site, self.actor.id.clone(), std::mem::take(&mut self.player));
        if self.session.take().is_some() && !site.leaving.is_cancelled() {
            // Where this fails, the seat is free after the time to come back.
            site.threads
                .of_node
                .spawn(async move || drop(door.call(&id, Call::Seat(SeatCall::Rise, &player), &[]).await));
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
        f.debug_struct("Seat").field("id", &self.actor.id).field("player", &self.player).finish_non_exhaustive()
    }
}

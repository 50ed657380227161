//! Actor driver: the future inside an actor's context that runs its jobs, reports player changes and takes snapshots.
//!
//! `actix` polls it like any other spawned future, so it is suspended while the actor waits with `ctx.wait`.

use std::cell::Cell as Flag;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use actix::{ActorContext as _, ActorFuture, AsyncContext as _};
use futures::{FutureExt as _, StreamExt as _};
use headcount_presence::{Presence as _, Watch, Watching as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, Sleep, sleep_until};

use super::cell::{Turn, Wish};
use super::wire::{News, SeatCall};
use super::{Here, Hosted};
use crate::game::lease::at_once;

/// The minimum interval between snapshots, which are replicated to every node. Seat changes bypass it.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// How many jobs run before the driver yields to timers and other actors.
const JOBS_IN_A_ROW: usize = 64;

pub(super) struct Driver<A: Hosted> {
    here: Here<A>,
    steering: Rc<Steering>,
    timer: Option<Pin<Box<Sleep>>>,
    /// Watches the players' ephemeral entries.
    watch: Option<Box<Watch>>,
}

/// State shared between the actor's task and its driver.
pub(super) struct Steering {
    pub(super) wish: Flag<Wish>,
    pub(super) epoch: Flag<u64>,
    pub(super) has_moved: Flag<bool>,
    /// Whether a job has run. If so, a panic may have been caused by a message, which is not redelivered.
    pub(super) has_had_job: Flag<bool>,
}

impl<A: Hosted> ActorFuture<A> for Driver<A> {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        actor: &mut A,
        ctx: &mut actix::Context<A>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let here = &self.here.clone();
        for _ in 0..JOBS_IN_A_ROW {
            let mut turn = Turn { actor, ctx, here };
            if !turn.ctx.waiting() {
                self.attend_seats(&mut turn, context);
            }
            turn.save_if_due();
            if turn.ctx.waiting() {
                return Poll::Pending;
            }
            let Some(job) = here.0.cell.pop() else {
                self.rest(&mut turn, context);
                return Poll::Pending;
            };
            self.steering.has_had_job.set(true);
            job(Ok(turn));
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<A: Hosted> Driver<A> {
    pub(super) fn new(here: Here<A>, steering: Rc<Steering>) -> Self {
        Self { here, steering, timer: None, watch: None }
    }

    fn attend_seats(&mut self, turn: &mut Turn<'_, A>, context: &mut Context<'_>) {
        let (cell, mut seating) = (&self.here.0.cell, self.here.0.seating.borrow_mut());
        if seating.is_empty() {
            (self.watch, seating.due_at) = (None, None);
            if std::mem::take(&mut seating.needs_review) && seating.pool.is_some() {
                turn.ctx.stop();
            }
            return;
        }
        while self.watch.as_mut().is_some_and(|watch| matches!(watch.poll_next_unpin(context), Poll::Ready(Some(_)))) {
            seating.needs_review = true;
        }
        if !seating.needs_review && seating.due_at.is_none_or(|at| at > Instant::now()) || !cell.may_act() {
            return;
        }
        let (presence, key, now) = (&cell.kind.site.presence, cell.kind.key("seated", &cell.id), Instant::now());
        if self.watch.is_none() {
            self.watch = at_once(presence.watch(&key)).ok().map(Box::new);
            context.waker().wake_by_ref();
        }
        let gone = seating.review(|player| at_once(presence.sismember(&key, player)) != Ok(false), now, A::COMEBACK);
        if self.watch.is_none() {
            // The node has reached `max_watches`, so poll instead.
            seating.due_at = Some(now + SAVE_INTERVAL);
        }
        if seating.is_empty() {
            // End the match on the next poll, after any wait that `left` starts has finished.
            seating.needs_review = true;
            context.waker().wake_by_ref();
        }
        drop(seating);
        for (player, _) in gone.iter().filter(|(_, is_told)| *is_told) {
            turn.actor.left(player, turn.ctx);
        }
    }

    /// Called when no job is ready. Completes a pending move, or sets the timer for the next seat timeout or snapshot.
    fn rest(&mut self, turn: &mut Turn<'_, A>, context: &mut Context<'_>) {
        let (place, wish) = (&self.here.0, self.steering.wish.get());
        if wish == Wish::Move || wish == Wish::Finish && place.owed.get() == 0 {
            turn.save();
            self.steering.has_moved.set(true);
            // Suspend the actor, so that no timer runs after the final snapshot.
            return turn.ctx.wait(actix::fut::wrap_future(std::future::pending()));
        }
        let save_at = place.saved_at.get().filter(|_| place.wants_save.get()).map(|at| at + SAVE_INTERVAL);
        let due_at = save_at.into_iter().chain(place.seating.borrow().due_at).min();
        if self.timer.as_ref().map(|timer| timer.deadline()) != due_at {
            self.timer = due_at.map(|at| Box::pin(sleep_until(at)));
        }
        if self.timer.as_mut().is_some_and(|timer| timer.poll_unpin(context).is_ready()) {
            context.waker().wake_by_ref();
        }
    }
}

impl<A: Hosted> Turn<'_, A> {
    /// Handles a seat call and returns whether the player has a seat. The snapshot is written before the reply.
    pub(super) fn seat(&mut self, call: SeatCall, player: &str) -> bool {
        let has_seat = self.here.0.seating.borrow_mut().handle(call, player, Instant::now());
        if has_seat && call == SeatCall::Sit {
            drop(self.here.0.cell.kind.publish(self.here.id(), &News::Seated, player.as_bytes()));
            self.actor.joined(player, self.ctx);
        }
        self.save_if_due();
        has_seat
    }

    pub(super) fn save_if_due(&mut self) {
        let place = &self.here.0;
        let is_due = place.wants_save.get() && place.saved_at.get().is_none_or(|at| at.elapsed() >= SAVE_INTERVAL);
        if is_due || place.seating.borrow().has_changed {
            self.save();
        }
    }

    fn save(&mut self) {
        let (place, cell) = (&self.here.0, &self.here.0.cell);
        if !cell.may_act() {
            return;
        }
        let mut save = place.seating.borrow().line();
        save.push(b'\n');
        let encoded = append_readable(&mut save, &self.actor.save());
        let saved = encoded.and_then(|()| cell.kind.save(&cell.claim(), &save).map_err(|error| error.to_string()));
        // Retry a failed snapshot.
        place.wants_save.set(saved.is_err());
        self.here.warn_once(&place.has_warned_of_save, "a snapshot could not be saved", saved);
        cell.kind.site.saved_bytes.fetch_add(save.len() as u64, Ordering::Relaxed);
        place.saved_at.set(Some(Instant::now()));
        let mut seating = place.seating.borrow_mut();
        if let (true, Some(pool)) = (std::mem::take(&mut seating.has_changed), &seating.pool) {
            cell.kind.list(pool, &cell.id, Some(seating.free()));
        }
    }
}

/// Appends a snapshot and checks that it can be decoded, so that an unreadable one never replaces a valid one. An
/// infinite float, for example, is serialized as `null`.
fn append_readable<T: Serialize + DeserializeOwned>(save: &mut Vec<u8>, saved: &T) -> Result<(), String> {
    let start = save.len();
    serde_json::to_writer(&mut *save, saved).map_err(|error| error.to_string())?;
    serde_json::from_slice::<T>(&save[start..]).map(drop).map_err(|error| format!("it cannot be deserialized: {error}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_snapshot_that_cannot_be_decoded_is_rejected() {
        assert_eq!(
            [1.5, f64::INFINITY].map(|saved| super::append_readable(&mut vec![b'x'], &saved).is_ok()),
            [true, false]
        );
    }
}

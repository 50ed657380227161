//! The future inside an actor's context that gives it its jobs, tells it of its players, and saves it.
//!
//! `actix` polls it like any other, so nothing of this happens while the actor waits with `ctx.wait`.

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
use crate::site::at_once;

/// Saves go to every node, so an actor gets one in this time, besides those for its seats.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Jobs after which timers and other actors get their turn.
const JOBS_IN_A_ROW: usize = 64;

pub(super) struct Driver<A: Hosted> {
    here: Here<A>,
    steering: Rc<Steering>,
    timer: Option<Pin<Box<Sleep>>>,
    /// Of the rows of the players.
    watch: Option<Box<Watch>>,
}

/// What the task and the driver tell each other.
pub(super) struct Steering {
    pub(super) wish: Flag<Wish>,
    pub(super) epoch: Flag<u64>,
    pub(super) has_moved: Flag<bool>,
    /// Whether a panic may be that of a message, which does not come again.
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
            // The node is at `max_watches`, so the match looks for itself.
            seating.due_at = Some(now + SAVE_INTERVAL);
        }
        if seating.is_empty() {
            // The match ends at the next look, when the actor has finished what `left` makes it wait for.
            seating.needs_review = true;
            context.waker().wake_by_ref();
        }
        drop(seating);
        for (player, _) in gone.iter().filter(|(_, is_told)| *is_told) {
            turn.actor.left(player, turn.ctx);
        }
    }

    /// There is no job: the actor moves, or waits for its next seat or save.
    fn rest(&mut self, turn: &mut Turn<'_, A>, context: &mut Context<'_>) {
        let (place, wish) = (&self.here.0, self.steering.wish.get());
        if wish == Wish::Move || wish == Wish::Finish && place.owed.get() == 0 {
            turn.save();
            self.steering.has_moved.set(true);
            // No timer may run behind the last save.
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
    /// Returns whether the player has a seat. The seat is saved before the player hears of it.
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
        // A failed save is tried again.
        place.wants_save.set(saved.is_err());
        self.here.warn_once(&place.has_warned_of_save, "a save has failed", saved);
        cell.kind.site.saved_bytes.fetch_add(save.len() as u64, Ordering::Relaxed);
        place.saved_at.set(Some(Instant::now()));
        let mut seating = place.seating.borrow_mut();
        if let (true, Some(pool)) = (std::mem::take(&mut seating.has_changed), &seating.pool) {
            cell.kind.list(pool, &cell.id, Some(seating.free()));
        }
    }
}

/// A save that no host can read must not replace a good one. An infinite float, for example, is written as `null`.
fn append_readable<T: Serialize + DeserializeOwned>(save: &mut Vec<u8>, saved: &T) -> Result<(), String> {
    let start = save.len();
    serde_json::to_writer(&mut *save, saved).map_err(|error| error.to_string())?;
    serde_json::from_slice::<T>(&save[start..]).map(drop).map_err(|error| format!("it cannot be read back: {error}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_save_that_cannot_be_read_back_fails() {
        assert_eq!(
            [1.5, f64::INFINITY].map(|saved| super::append_readable(&mut vec![b'x'], &saved).is_ok()),
            [true, false]
        );
    }
}

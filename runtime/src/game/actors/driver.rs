//! Actor driver: the future inside an actor's `actix` context that runs the calls queued in its
//! mailbox, tells the actor when players join or leave, and takes snapshots.
//!
//! `actix` polls it like any other spawned future, so it is suspended while the actor waits with
//! `ctx.wait`.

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

use super::cell::{ActorTurn, DesiredState};
use super::wire::{EventHeader, SeatCall};
use super::{Here, Hosted};
use crate::game::lease::expect_ready;

/// The minimum interval between snapshots, which are replicated to every node. Seat changes bypass
/// it.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);

/// How many jobs run before the driver yields to timers and other actors.
const MAX_JOBS_PER_POLL: usize = 64;

pub(super) struct Driver<A: Hosted> {
    here: Here<A>,
    state: Rc<DriverState>,
    timer: Option<Pin<Box<Sleep>>>,
    /// Watches the players' ephemeral entries.
    watch: Option<Box<Watch>>,
}

/// State shared between the actor's task and its driver.
pub(super) struct DriverState {
    pub(super) desired: Flag<DesiredState>,
    pub(super) epoch: Flag<u64>,
    pub(super) has_moved: Flag<bool>,
    /// Whether a job has run. If so, a panic may have been caused by a message, which is not
    /// redelivered.
    pub(super) has_run_job: Flag<bool>,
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
        for _ in 0..MAX_JOBS_PER_POLL {
            let mut turn = ActorTurn { actor, ctx, here };
            if !turn.ctx.waiting() {
                self.poll_seats(&mut turn, context);
            }
            turn.snapshot_if_due();
            if turn.ctx.waiting() {
                return Poll::Pending;
            }
            let Some(job) = here.0.cell.pop() else {
                self.poll_idle(&mut turn, context);
                return Poll::Pending;
            };
            self.state.has_run_job.set(true);
            job(Ok(turn));
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<A: Hosted> Driver<A> {
    pub(super) fn new(here: Here<A>, state: Rc<DriverState>) -> Self {
        Self {
            here,
            state,
            timer: None,
            watch: None,
        }
    }

    fn poll_seats(&mut self, turn: &mut ActorTurn<'_, A>, context: &mut Context<'_>) {
        let (cell, mut seating) = (&self.here.0.cell, self.here.0.seating.borrow_mut());
        if seating.is_empty() {
            (self.watch, seating.next_expiry) = (None, None);
            if std::mem::take(&mut seating.needs_expiry_check) && seating.pool.is_some() {
                turn.ctx.stop();
            }
            return;
        }
        while self
            .watch
            .as_mut()
            .is_some_and(|watch| matches!(watch.poll_next_unpin(context), Poll::Ready(Some(_))))
        {
            seating.needs_expiry_check = true;
        }
        if !seating.needs_expiry_check && seating.next_expiry.is_none_or(|at| at > Instant::now())
            || !cell.can_act()
        {
            return;
        }
        let (presence, key, now) = (
            &cell.kind.services.presence,
            cell.kind.key("seated", &cell.id),
            Instant::now(),
        );
        if self.watch.is_none() {
            self.watch = expect_ready(presence.watch(&key)).ok().map(Box::new);
            context.waker().wake_by_ref();
        }
        let gone = seating.expire_reservations(
            |player| expect_ready(presence.sismember(&key, player)) != Ok(false),
            now,
            A::COMEBACK,
        );
        if self.watch.is_none() {
            // The node has reached `max_watches`, so poll instead.
            seating.next_expiry = Some(now + SNAPSHOT_INTERVAL);
        }
        if seating.is_empty() {
            // End the match on the next poll, after any wait that `left` starts has finished.
            seating.needs_expiry_check = true;
            context.waker().wake_by_ref();
        }
        drop(seating);
        for (player, _) in gone.iter().filter(|(_, should_notify)| *should_notify) {
            turn.actor.left(player, turn.ctx);
        }
    }

    /// Called when no job is ready. Completes a pending move, or sets the timer for the next seat
    /// timeout or snapshot.
    fn poll_idle(&mut self, turn: &mut ActorTurn<'_, A>, context: &mut Context<'_>) {
        let (inner, desired) = (&self.here.0, self.state.desired.get());
        if desired == DesiredState::Move
            || desired == DesiredState::Drain && inner.pending_replies.get() == 0
        {
            turn.write_snapshot();
            self.state.has_moved.set(true);
            // Suspend the actor, so that no timer runs after the final snapshot.
            return turn
                .ctx
                .wait(actix::fut::wrap_future(std::future::pending()));
        }
        let snapshot_at = inner
            .last_snapshot_at
            .get()
            .filter(|_| inner.wants_snapshot.get())
            .map(|at| at + SNAPSHOT_INTERVAL);
        let due_at = snapshot_at
            .into_iter()
            .chain(inner.seating.borrow().next_expiry)
            .min();
        if self.timer.as_ref().map(|timer| timer.deadline()) != due_at {
            self.timer = due_at.map(|at| Box::pin(sleep_until(at)));
        }
        if self
            .timer
            .as_mut()
            .is_some_and(|timer| timer.poll_unpin(context).is_ready())
        {
            context.waker().wake_by_ref();
        }
    }
}

impl<A: Hosted> ActorTurn<'_, A> {
    /// Handles a seat call and returns whether the player has a seat. The snapshot is written
    /// before the reply.
    pub(super) fn handle_seat_call(&mut self, call: SeatCall, player: &str) -> bool {
        let has_seat = self
            .here
            .0
            .seating
            .borrow_mut()
            .handle(call, player, Instant::now());
        if has_seat && call == SeatCall::Join {
            drop(self.here.0.cell.kind.publish(
                self.here.id(),
                &EventHeader::Seated,
                player.as_bytes(),
            ));
            self.actor.joined(player, self.ctx);
        }
        self.snapshot_if_due();
        has_seat
    }

    pub(super) fn snapshot_if_due(&mut self) {
        let inner = &self.here.0;
        let is_due = inner.wants_snapshot.get()
            && inner
                .last_snapshot_at
                .get()
                .is_none_or(|at| at.elapsed() >= SNAPSHOT_INTERVAL);
        if is_due || inner.seating.borrow().has_changed {
            self.write_snapshot();
        }
    }

    fn write_snapshot(&mut self) {
        let (inner, cell) = (&self.here.0, &self.here.0.cell);
        if !cell.can_act() {
            return;
        }
        let mut snapshot = inner.seating.borrow().encode();
        snapshot.push(b'\n');
        let encoded = append_checked(&mut snapshot, &self.actor.save());
        let saved = encoded.and_then(|()| {
            cell.kind
                .write_snapshot(&cell.claim(), &snapshot)
                .map_err(|error| error.to_string())
        });
        // Retry a failed snapshot.
        inner.wants_snapshot.set(saved.is_err());
        self.here.warn_once(
            &inner.has_warned_of_snapshot,
            "a snapshot could not be saved",
            saved,
        );
        cell.kind
            .services
            .snapshot_bytes
            .fetch_add(snapshot.len() as u64, Ordering::Relaxed);
        inner.last_snapshot_at.set(Some(Instant::now()));
        let mut seating = inner.seating.borrow_mut();
        if let (true, Some(pool)) = (std::mem::take(&mut seating.has_changed), &seating.pool) {
            cell.kind
                .update_listing(pool, &cell.id, Some(seating.free_seats()));
        }
    }
}

/// Appends a snapshot and checks that it can be decoded, so that an unreadable one never replaces a
/// valid one. An infinite float, for example, is serialized as `null`.
fn append_checked<T: Serialize + DeserializeOwned>(
    snapshot: &mut Vec<u8>,
    saved: &T,
) -> Result<(), String> {
    let start = snapshot.len();
    serde_json::to_writer(&mut *snapshot, saved).map_err(|error| error.to_string())?;
    serde_json::from_slice::<T>(&snapshot[start..])
        .map(drop)
        .map_err(|error| format!("it cannot be deserialized: {error}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_snapshot_that_cannot_be_decoded_is_rejected() {
        assert_eq!(
            [1.5, f64::INFINITY]
                .map(|saved| super::append_checked(&mut vec![b'x'], &saved).is_ok()),
            [true, false]
        );
    }
}

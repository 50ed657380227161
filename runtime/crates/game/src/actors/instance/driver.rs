//! Actor driver: the future inside an actor's `actix` context that runs the calls queued in its
//! mailbox, and tells the actor when players join or leave.
//!
//! `actix` polls it like any other spawned future, so it is suspended while the actor waits with
//! `ctx.wait`.

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use actix::{ActorContext as _, ActorFuture, AsyncContext as _};
use futures::{FutureExt as _, StreamExt as _};
use headcount_cluster::platform::executor::sleep_until;
use headcount_presence::Watch;
use headcount_presence::types::reserved_keys::SEATED_PREFIX;
use tokio::time::{Instant, Sleep};

use super::actor_future::address;
use super::cell::DesiredState;
use crate::actors::calls::job::ActorTurn;
use crate::actors::calls::wire::{EventHeader, SeatCall};
use crate::actors::snapshots::snapshot::SNAPSHOT_INTERVAL;
use crate::actors::{Here, Hosted};

/// How many jobs run before the driver yields to timers and other actors.
const MAX_JOBS_PER_POLL: usize = 64;

pub(crate) struct Driver<A: Hosted> {
    here: Here<A>,
    timer: Option<Pin<Box<Sleep>>>,
    /// Watches the players' ephemeral entries.
    watch: Option<Box<Watch>>,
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
        here.0.actor_address.set(Some(address(actor)));
        here.0.is_in_handler.set(false);
        here.finish_start(actor);
        for _ in 0..MAX_JOBS_PER_POLL {
            let mut turn = ActorTurn { actor, ctx, here };
            if !turn.ctx.waiting() {
                self.poll_seats(&mut turn, context);
            }
            if !turn.ctx.waiting() {
                turn.poll_alarm();
            }
            turn.snapshot_if_due();
            here.0.was_driven.set(!turn.ctx.waiting());
            if turn.ctx.waiting() {
                return Poll::Pending;
            }
            let Some(job) = here.0.cell.pop() else {
                self.poll_idle(&mut turn, context);
                return Poll::Pending;
            };
            here.0.is_in_handler.set(true);
            job.run(turn);
            here.0.is_in_handler.set(ctx.waiting());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<A: Hosted> Driver<A> {
    pub(crate) fn new(here: Here<A>) -> Self {
        Self {
            here,
            timer: None,
            watch: None,
        }
    }

    fn poll_seats(&mut self, turn: &mut ActorTurn<'_, A>, context: &mut Context<'_>) {
        let removed = std::mem::take(&mut self.here.0.seating.borrow_mut().removed);
        if !removed.is_empty() {
            self.report_freed_seats(turn, &removed);
            // Continue on the next poll, after any wait that `left` starts has finished.
            return context.waker().wake_by_ref();
        }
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
        let (store, key, now) = (
            &cell.kind.services.store,
            cell.kind.key(SEATED_PREFIX, &cell.id),
            Instant::now(),
        );
        if self.watch.is_none() {
            self.watch = store.watch(&key).ok().map(Box::new);
            context.waker().wake_by_ref();
        }
        let gone = seating.expire_reservations(
            |player| store.sismember(&key, player) != Ok(false),
            now,
            A::JOIN_TIMEOUT,
            A::COMEBACK,
        );
        (cell.is_deserted).store(seating.is_deserted(), Ordering::Relaxed);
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
        self.report_freed_seats(turn, &gone);
    }

    /// Each player comes with whether to notify the actor.
    fn report_freed_seats(&self, turn: &mut ActorTurn<'_, A>, players: &[(String, bool)]) {
        let cell = &self.here.0.cell;
        for (player, _) in players {
            cell.kind.index_seat(&cell.id, player, false);
        }
        for (player, _) in players.iter().filter(|(_, should_notify)| *should_notify) {
            turn.actor.left(player, turn.ctx);
        }
    }

    /// Called when no job is ready. Completes a pending move, or sets the timer for the next seat
    /// timeout or the alarm.
    fn poll_idle(&mut self, turn: &mut ActorTurn<'_, A>, context: &mut Context<'_>) {
        let inner = &self.here.0;
        let desired = inner.desired.get();
        let is_idle = || inner.pending_replies.get() == 0 && !self.here.has_pending_writes();
        // Only this host knows when to retry an alarm.
        let may_sleep = || {
            is_idle() && inner.seating.borrow().is_empty() && inner.alarm.get().retry().is_none()
        };
        if desired == DesiredState::SleepWhenIdle && !may_sleep() {
            inner.cell.stay_awake();
        } else if desired.waits_until_idle() && is_idle() {
            // An actor that cannot be saved stays where its state is.
            if self.here.write_snapshot(turn.actor) {
                inner.cell.commit_move();
            } else {
                inner.cell.cancel_move();
                inner.cell.stay_awake();
            }
        }
        let can_move =
            || desired == DesiredState::Move || desired == DesiredState::Drain && is_idle();
        if can_move() && !inner.has_called_moving.replace(true) {
            turn.actor.moving(turn.ctx);
        }
        if can_move() && !turn.ctx.waiting() {
            inner.has_moved.set(true);
            (inner.seating.borrow_mut()).suspend_reservations(Instant::now());
            let is_saved = self.here.write_snapshot(turn.actor);
            inner.wants_snapshot.set(!is_saved);
            // Suspend the actor, so that no timer runs after the final snapshot.
            return turn
                .ctx
                .wait(actix::fut::wrap_future(std::future::pending()));
        }
        let alarm_at = (inner.alarm.get().due_at()).filter(|_| desired < DesiredState::Drain);
        let expiry_at = inner.seating.borrow().next_expiry;
        let due_at = expiry_at.into_iter().chain(alarm_at).min();
        poll_timer(&mut self.timer, due_at, context);
    }
}

impl<A: Hosted> ActorTurn<'_, A> {
    /// Handles a seat call and returns whether the player has a seat, or why the actor refuses
    /// the player. The snapshot is written before the reply.
    pub(in crate::actors) fn handle_seat_call(
        &mut self,
        call: SeatCall,
        player: &str,
    ) -> Result<bool, String> {
        if matches!(call, SeatCall::Reserve | SeatCall::Join)
            && let Err(reason) = self.actor.check_join(player)
        {
            self.here.0.seating.borrow_mut().cancel_reservation(player);
            return Err(reason);
        }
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
        if has_seat && matches!(call, SeatCall::Reserve | SeatCall::Join) {
            let kind = &self.here.0.cell.kind;
            kind.index_seat(self.here.id(), player, true);
        }
        self.prepare_reply();
        Ok(has_seat)
    }

    /// Makes the effects of a handler visible before its reply is.
    pub(crate) fn prepare_reply(&mut self) {
        self.snapshot_if_due();
        if self.ctx.state().stopping() {
            self.here.0.cell.is_stopping.store(true, Ordering::Release);
        }
    }

    fn snapshot_if_due(&mut self) {
        if self.here.is_snapshot_due() {
            self.here.write_snapshot(self.actor);
        }
    }
}

/// Makes the task wake at `due_at`.
pub(super) fn poll_timer(
    timer: &mut Option<Pin<Box<Sleep>>>,
    due_at: Option<Instant>,
    context: &mut Context<'_>,
) {
    if timer.as_ref().map(|timer| timer.deadline()) != due_at {
        *timer = due_at.map(|at| Box::pin(sleep_until(at)));
    }
    if timer
        .as_mut()
        .is_some_and(|timer| timer.poll_unpin(context).is_ready())
    {
        context.waker().wake_by_ref();
    }
}

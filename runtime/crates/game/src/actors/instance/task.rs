//! Actor task: starts an actor from its snapshot, polls it and reports how it exited.
//!
//! An actor may run only while its node holds a lease. The mailbox checks the lease before every
//! queued call. Timers bypass the mailbox, so this task also checks the lease before every poll of
//! the actor's future. Calls run in the [`Driver`], a future inside the actor's `actix` context.
//! The task takes the snapshots that are due after each poll, because the driver does not run while
//! the actor waits or once it has stopped.

use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use actix::AsyncContext as _;
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};

use super::actor_future::ActorFuture;
use super::alarm::AlarmState;
use super::cell::{ActorCell, DesiredState, ExitReason, TypedCells};
use super::driver::{Driver, poll_timer};
use super::supervision::{Failure, PanicCounts, PanicSite};
use crate::actors::backups::outgoing::Reach;
use crate::actors::calls::wire::EventHeader;
use crate::actors::context::HostData;
use crate::actors::placement::stored_snapshots::ENDED_TOMBSTONE;
use crate::actors::seats::seat_assignment::Seating;
use crate::actors::snapshots::snapshot::{Header, History, has_history};
use crate::actors::snapshots::versions;
use crate::actors::{Here, Hosted};

/// A poll that takes longer than this counts as a slow handler.
const SLOW_HANDLER_TIME: Duration = Duration::from_millis(100);

/// Everything needed to start an actor. Dropping it notifies the host that the actor has exited.
pub(crate) struct ActorTask {
    pub(crate) cell: Arc<ActorCell>,
    /// Boxed and freed at the start, so that an idle actor's task stays small.
    pub(in crate::actors) startup: Option<Box<Startup>>,
    /// The panics before this start.
    pub(in crate::actors) failures: PanicCounts,
    exits: mpsc::UnboundedSender<Arc<str>>,
}

pub(crate) struct Startup {
    pub(crate) snapshot: Bytes,
    pub(crate) data: HostData,
}

struct RunningActor<A: Hosted> {
    future: ActorFuture<A>,
    here: Here<A>,
    epoch: u64,
    snapshot_timer: Option<Pin<Box<Sleep>>>,
}

impl ActorTask {
    pub(crate) fn new(
        cell: Arc<ActorCell>,
        startup: Startup,
        failures: PanicCounts,
        exits: mpsc::UnboundedSender<Arc<str>>,
    ) -> Self {
        let kind = &cell.kind;
        kind.services.actor_count.fetch_add(1, Ordering::Relaxed);
        kind.counters().actors.fetch_add(1, Ordering::Relaxed);
        Self {
            cell,
            startup: Some(Box::new(startup)),
            failures,
            exits,
        }
    }

    /// Runs the actor in `actix`.
    pub(crate) fn start<A: Hosted>(self, cells: Arc<TypedCells<A>>) {
        let cell = Arc::clone(&self.cell);
        cell.thread.spawner.spawn(move || self.into_task(cells));
    }

    fn into_task<A: Hosted>(mut self, cells: Arc<TypedCells<A>>) -> impl Future<Output = ()> {
        let started = Instant::now();
        let mut running: Option<RunningActor<A>> = None;
        std::future::poll_fn(move |context| {
            let cell = Arc::clone(&self.cell);
            let polled_at = Instant::now();
            let polled = cell.thread.run(Arc::clone(&cell) as _, || {
                let poll = || self.poll(&cells, &mut running, context);
                let polled = catch_unwind(AssertUnwindSafe(poll)).unwrap_or_else(|panic| {
                    if let Some(running) = &running {
                        self.failures.alarm = running.here.0.alarm.get().retry();
                    }
                    let site = running
                        .as_ref()
                        .map_or(PanicSite::Other, RunningActor::site);
                    let failure =
                        Failure::new::<A>(&*panic, site, self.failures, started.elapsed());
                    Poll::Ready(ExitReason::Failed(Box::new(failure)))
                });
                if polled.is_ready() {
                    // A panic in a destructor has been printed, and changes nothing.
                    drop(catch_unwind(AssertUnwindSafe(|| drop(running.take()))));
                }
                polled
            });
            if polled_at.elapsed() > SLOW_HANDLER_TIME {
                let slow_handlers = &cell.kind.counters().slow_handlers;
                slow_handlers.fetch_add(1, Ordering::Relaxed);
            }
            polled.map(|exit| cell.record_exit(exit))
        })
    }

    fn poll<A: Hosted>(
        &mut self,
        cells: &TypedCells<A>,
        running: &mut Option<RunningActor<A>>,
        context: &mut Context<'_>,
    ) -> Poll<ExitReason> {
        let (desired, epoch) = match self.cell.poll_desired(context.waker()) {
            Some((DesiredState::Abort, _)) => return Poll::Ready(ExitReason::Aborted),
            Some(wanted) => wanted,
            None => {
                self.cell.reject_queued();
                return Poll::Pending;
            }
        };
        let running = match running {
            Some(running) => running,
            None if let Some(reason) = self.cell.kind.restore_obstacle(&self.cell.claim()) => {
                return Poll::Ready(ExitReason::Failed(Box::new(Failure::permanent(reason))));
            }
            None => match self.restore(cells, epoch) {
                Ok(restored) => running.insert(restored),
                Err(error) => return Poll::Ready(ExitReason::Unreadable(error.to_string().into())),
            },
        };
        let here = &running.here;
        here.0.desired.set(desired);
        // A new epoch means that the other side of a partition has overwritten the snapshot and the
        // pool's entry.
        here.0.seating.borrow_mut().has_changed |=
            std::mem::replace(&mut running.epoch, epoch) != epoch;
        if !here.0.has_stopped.get() && running.future.poll(context).is_ready() {
            here.0.has_stopped.set(true);
            // Its awards must not take effect unless the next host would know that it has stopped.
            here.request_snapshot_now();
        }
        let is_waiting = !here.0.was_driven.take();
        self.cell.is_waiting.store(is_waiting, Ordering::Relaxed);
        let has_stopped = here.0.has_stopped.get();
        self.cell.is_stopping.store(has_stopped, Ordering::Release);
        if here.0.has_moved.get() {
            return Poll::Ready(if here.0.wants_snapshot.get() {
                ExitReason::Aborted
            } else {
                ExitReason::Moved
            });
        }
        if !has_stopped || here.has_pending_writes() {
            if here.is_snapshot_due() {
                here.write_snapshot(running.future.actor(here.0.actor_address.get()));
            }
            poll_timer(
                &mut running.snapshot_timer,
                here.next_snapshot_at(),
                context,
            );
            return Poll::Pending;
        }
        let ActorCell { kind, id, .. } = &*self.cell;
        if !self.cell.can_act() {
            return Poll::Ready(ExitReason::Aborted);
        }
        // These may fail: the removal of the claim also signals the end.
        drop(self.cell.save(ENDED_TOMBSTONE.to_vec(), Reach::Final));
        kind.set_listed(id, &here.0.seating.borrow(), false);
        drop(kind.publish(id, &EventHeader::Ended { failure: None }, &[]));
        Poll::Ready(ExitReason::Ended)
    }

    fn restore<A: Hosted>(
        &mut self,
        cells: &TypedCells<A>,
        epoch: u64,
    ) -> Result<RunningActor<A>, Box<dyn Error>> {
        let Startup { snapshot, data } =
            *self.startup.take().expect("a task restores its actor once");
        let (seating, saved) = Seating::parse(&snapshot)?;
        let header = Header::parse(&snapshot)?;
        versions::check(&header, A::SNAPSHOT_VERSION)?;
        let decode = |json| versions::decode::<A>(&header, json);
        let (saved, unknown_fields) = saved.map(decode).transpose()?.unzip();
        let here = Here::new(Arc::clone(&self.cell), seating, data);
        (here.0.unknown_fields).replace(unknown_fields.unwrap_or_default());
        here.0.next_event_number.set(header.next_event.unwrap_or(0));
        here.0.has_stopped.set(header.has_stopped);
        let kind = &self.cell.kind;
        if !has_history(&snapshot) && !kind.is_matchmaker() {
            here.0.history.set(History::Starting);
        }
        let now = kind.services.store.now();
        let alarm = AlarmState::restore(&header, self.failures.alarm, now);
        here.0.alarm.set(alarm);
        let actor = A::begin(here.clone(), saved);
        for award in header.awards {
            drop(here.begin_award(award));
        }
        let mut ctx = actix::Context::new();
        ctx.spawn(Driver::new(here.clone()));
        Ok(RunningActor {
            future: ActorFuture::new(ctx, actor, &cells.actor_type.layout),
            here,
            epoch,
            snapshot_timer: None,
        })
    }
}

impl Drop for ActorTask {
    fn drop(&mut self) {
        self.cell.record_exit(ExitReason::Aborted);
        let kind = &self.cell.kind;
        kind.counters().actors.fetch_sub(1, Ordering::Relaxed);
        kind.services.actor_count.fetch_sub(1, Ordering::Release);
        drop(self.exits.send(Arc::clone(&self.cell.id)));
    }
}

impl<A: Hosted> RunningActor<A> {
    fn site(&self) -> PanicSite {
        if self.here.0.is_in_handler.get() {
            PanicSite::Handler
        } else if self.here.0.alarm.get().is_in_handler() {
            PanicSite::Alarm
        } else if self.here.0.pending_replies.get() > 0 {
            PanicSite::PendingReply
        } else {
            PanicSite::Other
        }
    }
}

impl<A: Hosted> Drop for RunningActor<A> {
    fn drop(&mut self) {
        self.here.abandon_writes();
    }
}

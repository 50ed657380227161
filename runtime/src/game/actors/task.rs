//! Actor task: starts an actor from its snapshot, polls it and reports how it exited.
//!
//! An actor may run only while its node holds a lease. The mailbox checks the lease before every
//! queued call. Timers bypass the mailbox, so this task also checks the lease before every poll of
//! the actor's future. The task cannot access the actor itself: only a future inside the actor's
//! `actix` context can, and the [`Driver`] is that future.

use std::cell::Cell as Flag;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use actix::dev::ContextFut;
use actix::{ActorContext as _, AsyncContext as _};
use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::cell::{ActorCell, DesiredState, ExitReason};
use super::context::HostData;
use super::driver::{Driver, DriverState};
use super::kind::ENDED_TOMBSTONE;
use super::seat_assignment::Seating;
use super::wire::EventHeader;
use super::{Here, Hosted};

/// A panic within this time after the start, and before any job has run, counts as a failure to
/// restore the actor.
const STARTUP_WINDOW: Duration = Duration::from_secs(5);

/// Everything needed to start an actor. Dropping it notifies the host that the actor has exited.
pub(super) struct ActorTask<A: Hosted> {
    pub(super) cell: Arc<ActorCell<A>>,
    pub(super) snapshot: Bytes,
    pub(super) data: HostData,
    /// The number of consecutive failed starts before this one.
    pub(super) failures: u8,
    pub(super) exits: mpsc::UnboundedSender<Arc<str>>,
}

struct RunningActor<A: Hosted> {
    future: ContextFut<A, actix::Context<A>>,
    here: Here<A>,
    state: Rc<DriverState>,
}

impl<A: Hosted> ActorTask<A> {
    pub(super) fn start(self) {
        let cell = Arc::clone(&self.cell);
        cell.kind
            .services
            .actor_count
            .fetch_add(1, Ordering::Relaxed);
        cell.kind
            .services
            .threads
            .for_actor(&cell.id)
            .spawn(move || self.into_task());
    }

    fn into_task(mut self) -> impl Future<Output = ()> {
        let (started, mut running) = (Instant::now(), None);
        std::future::poll_fn(move |context| {
            let polled = catch_unwind(AssertUnwindSafe(|| self.poll(&mut running, context)))
                .unwrap_or_else(|panic| {
                    let message = panic
                        .downcast_ref::<&str>()
                        .copied()
                        .or(panic.downcast_ref::<String>().map(String::as_str));
                    Poll::Ready(Err(format!(
                        "it panicked: {}",
                        message.unwrap_or("no message")
                    )))
                });
            let exit = std::task::ready!(polled).unwrap_or_else(|message| {
                let has_run_message = running
                    .as_ref()
                    .is_some_and(|running| running.state.has_run_job.get());
                let failures = if has_run_message || started.elapsed() > STARTUP_WINDOW {
                    0
                } else {
                    self.failures + 1
                };
                ExitReason::Failed(message.into(), failures)
            });
            running = None;
            self.cell.record_exit(exit);
            Poll::Ready(())
        })
    }

    fn poll(
        &mut self,
        running: &mut Option<RunningActor<A>>,
        context: &mut Context<'_>,
    ) -> Poll<Result<ExitReason, String>> {
        let (desired, epoch) = match self.cell.poll_desired(context.waker()) {
            Some((DesiredState::Abort, _)) => return Poll::Ready(Ok(ExitReason::Aborted)),
            Some(wanted) => wanted,
            None => {
                self.cell.reject_queued();
                return Poll::Pending;
            }
        };
        let RunningActor {
            future,
            here,
            state,
        } = match running {
            Some(running) => running,
            None => running.insert(
                self.restore(epoch)
                    .map_err(|error| format!("its snapshot cannot be deserialized: {error}"))?,
            ),
        };
        state.desired.set(desired);
        // A new epoch means that the other side of a partition has overwritten the snapshot and the
        // pool's entry.
        here.0.seating.borrow_mut().has_changed |= state.epoch.replace(epoch) != epoch;
        if future.poll_unpin(context).is_pending() {
            let exit = if here.0.wants_snapshot.get() {
                ExitReason::Aborted
            } else {
                ExitReason::Moved
            };
            return if state.has_moved.get() {
                Poll::Ready(Ok(exit))
            } else {
                Poll::Pending
            };
        }
        let ActorCell { kind, id, .. } = &*self.cell;
        if !self.cell.can_act() {
            return Poll::Ready(Ok(ExitReason::Aborted));
        }
        // These may fail: the removal of the claim also signals the end.
        drop(kind.write_snapshot(&self.cell.claim(), ENDED_TOMBSTONE));
        here.pool()
            .inspect(|pool| kind.update_listing(pool, id, None));
        drop(kind.publish(id, &EventHeader::Ended { failure: None }, &[]));
        Poll::Ready(Ok(ExitReason::Ended))
    }

    fn restore(&mut self, epoch: u64) -> serde_json::Result<RunningActor<A>> {
        let snapshot = std::mem::take(&mut self.snapshot);
        let (seating, saved) = Seating::parse(&snapshot)?;
        let here = Here::new(Arc::clone(&self.cell), seating, Arc::clone(&self.data));
        let actor = A::begin(here.clone(), saved.map(serde_json::from_slice).transpose()?);
        let (has_moved, has_run_job) = Default::default();
        let state = Rc::new(DriverState {
            desired: Flag::new(DesiredState::Run),
            epoch: Flag::new(epoch),
            has_moved,
            has_run_job,
        });
        let mut ctx = actix::Context::new();
        ctx.spawn(Driver::new(here.clone(), Rc::clone(&state)));
        Ok(RunningActor {
            future: ctx.into_future(actor),
            here,
            state,
        })
    }
}

impl<A: Hosted> Drop for ActorTask<A> {
    fn drop(&mut self) {
        self.cell.record_exit(ExitReason::Aborted);
        self.cell
            .kind
            .services
            .actor_count
            .fetch_sub(1, Ordering::Release);
        drop(self.exits.send(Arc::clone(&self.cell.id)));
    }
}

impl<A: Hosted> Drop for RunningActor<A> {
    fn drop(&mut self) {
        // Otherwise `actix` would poll once more and call `stopped` on an actor that is only
        // moving.
        self.future.ctx().terminate();
    }
}

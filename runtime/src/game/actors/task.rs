//! Actor task: starts an actor from its snapshot, polls it and reports how it exited.
//!
//! Timers bypass the mailbox. The task therefore checks the lease before every poll of the actor's future, and the
//! mailbox checks it before every job. Only a future inside the actor's context can access the actor, which is the
//! purpose of the [`Driver`].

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

use super::cell::{Cell, Exit, Wish};
use super::context::Data;
use super::driver::{Driver, Steering};
use super::kind::ENDED;
use super::seat_assignment::Seating;
use super::wire::News;
use super::{Here, Hosted};

/// A panic within this time after the start, and before any job has run, counts as a failure to restore the actor.
const PROBATION: Duration = Duration::from_secs(5);

/// Everything needed to start an actor. Dropping it notifies the host that the actor has exited.
pub(super) struct Run<A: Hosted> {
    pub(super) cell: Arc<Cell<A>>,
    pub(super) save: Bytes,
    pub(super) data: Data,
    /// The number of consecutive failed starts before this one.
    pub(super) failures: u8,
    pub(super) exits: mpsc::UnboundedSender<Arc<str>>,
}

struct Running<A: Hosted> {
    future: ContextFut<A, actix::Context<A>>,
    here: Here<A>,
    steering: Rc<Steering>,
}

impl<A: Hosted> Run<A> {
    pub(super) fn start(self) {
        let cell = Arc::clone(&self.cell);
        cell.kind.site.actors.fetch_add(1, Ordering::Relaxed);
        cell.kind.site.threads.of_actor(&cell.id).spawn(move || self.into_task());
    }

    fn into_task(mut self) -> impl Future<Output = ()> {
        let (began, mut running) = (Instant::now(), None);
        std::future::poll_fn(move |context| {
            let polled = catch_unwind(AssertUnwindSafe(|| self.poll(&mut running, context))).unwrap_or_else(|panic| {
                let words =
                    panic.downcast_ref::<&str>().copied().or(panic.downcast_ref::<String>().map(String::as_str));
                Poll::Ready(Err(format!("it panicked: {}", words.unwrap_or("no message"))))
            });
            let exit = std::task::ready!(polled).unwrap_or_else(|words| {
                let is_of_message = running.as_ref().is_some_and(|running| running.steering.has_had_job.get());
                let failures = if is_of_message || began.elapsed() > PROBATION { 0 } else { self.failures + 1 };
                Exit::Failed(words.into(), failures)
            });
            running = None;
            self.cell.note_exit(exit);
            Poll::Ready(())
        })
    }

    fn poll(&mut self, running: &mut Option<Running<A>>, context: &mut Context<'_>) -> Poll<Result<Exit, String>> {
        let (wish, epoch) = match self.cell.poll_wish(context.waker()) {
            Some((Wish::Vanish, _)) => return Poll::Ready(Ok(Exit::Vanished)),
            Some(wanted) => wanted,
            None => {
                self.cell.turn_away();
                return Poll::Pending;
            }
        };
        let Running { future, here, steering } = match running {
            Some(running) => running,
            None => running
                .insert(self.begin(epoch).map_err(|error| format!("its snapshot cannot be deserialized: {error}"))?),
        };
        steering.wish.set(wish);
        // A new epoch means that the other side of a partition has overwritten the snapshot and the pool's entry.
        here.0.seating.borrow_mut().has_changed |= steering.epoch.replace(epoch) != epoch;
        if future.poll_unpin(context).is_pending() {
            let exit = if here.0.wants_save.get() { Exit::Vanished } else { Exit::Moved };
            return if steering.has_moved.get() { Poll::Ready(Ok(exit)) } else { Poll::Pending };
        }
        let Cell { kind, id, .. } = &*self.cell;
        if !self.cell.may_act() {
            return Poll::Ready(Ok(Exit::Vanished));
        }
        // These may fail: the removal of the claim also signals the end.
        drop(kind.save(&self.cell.claim(), ENDED));
        here.pool().inspect(|pool| kind.list(pool, id, None));
        drop(kind.publish(id, &News::Ended { failure: None }, &[]));
        Poll::Ready(Ok(Exit::Ended))
    }

    fn begin(&mut self, epoch: u64) -> serde_json::Result<Running<A>> {
        let save = std::mem::take(&mut self.save);
        let (seating, saved) = Seating::parse(&save)?;
        let here = Here::new(Arc::clone(&self.cell), seating, Arc::clone(&self.data));
        let actor = A::begin(here.clone(), saved.map(serde_json::from_slice).transpose()?);
        let (has_moved, has_had_job) = Default::default();
        let steering =
            Rc::new(Steering { wish: Flag::new(Wish::Run), epoch: Flag::new(epoch), has_moved, has_had_job });
        let mut ctx = actix::Context::new();
        ctx.spawn(Driver::new(here.clone(), Rc::clone(&steering)));
        Ok(Running { future: ctx.into_future(actor), here, steering })
    }
}

impl<A: Hosted> Drop for Run<A> {
    fn drop(&mut self) {
        self.cell.note_exit(Exit::Vanished);
        self.cell.kind.site.actors.fetch_sub(1, Ordering::Release);
        drop(self.exits.send(Arc::clone(&self.cell.id)));
    }
}

impl<A: Hosted> Drop for Running<A> {
    fn drop(&mut self) {
        // Otherwise `actix` would poll once more and call `stopped` on an actor that is only moving.
        self.future.ctx().terminate();
    }
}

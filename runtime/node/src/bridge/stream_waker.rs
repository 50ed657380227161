//! The waker of a stream's work. From a wake-up to the end of the next poll, the stream has a
//! [turn](super::held_events), which later messages wait for.

use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker, ready};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use headcount::Error;
use parking_lot::Mutex;
use tokio::runtime::Handle as Runtime;
use tokio::task::unconstrained;

use super::event_queue::EventQueue;
use super::held_events::Turn;

/// A stream's work, which either thread may poll or drop. It is `None` once the stream has ended.
pub(crate) type SharedWork = Mutex<Option<BoxFuture<'static, Result<(), Error>>>>;

/// Owned by the task, as the work is. Its wakers may outlive it, but then hold up no message.
pub(crate) struct StreamWaker {
    stream: Arc<WokenStream>,
    work: Arc<SharedWork>,
}

pub(super) struct WokenStream {
    queue: Arc<EventQueue>,
    runtime: Runtime,
    work: Weak<SharedWork>,
    state: Mutex<State>,
    task: AtomicWaker,
}

enum State {
    Idle,
    Woken(Turn),
    Ended,
}

impl StreamWaker {
    /// The stream counts as woken until its first poll.
    pub(crate) fn new(queue: Arc<EventQueue>, runtime: Runtime, work: Arc<SharedWork>) -> Self {
        let stream = Arc::new(WokenStream {
            queue,
            runtime,
            work: Arc::downgrade(&work),
            state: Mutex::new(State::Idle),
            task: AtomicWaker::new(),
        });
        stream.wake_by_ref();
        Self { stream, work }
    }

    pub(crate) fn poll(&self, task: &Context<'_>) -> Poll<Result<(), Error>> {
        self.stream.task.register(task.waker());
        // A turn begins and ends under this lock, so none is left open after another thread's `poll_now`.
        let mut work = self.work.lock();
        let _turn = self.stream.enter(State::Idle);
        let Some(running) = &mut *work else {
            return Poll::Pending;
        };
        let result = ready!(running.poll_unpin(&mut Context::from_waker(&self.stream.waker())));
        // Another thread may be about to poll it.
        *work = None;
        Poll::Ready(result)
    }
}

impl Drop for StreamWaker {
    fn drop(&mut self) {
        self.stream.enter(State::Ended);
    }
}

impl WokenStream {
    /// Takes the stream's turn on this thread, which must not hold the node's lock.
    pub(super) fn poll_now(self: &Arc<Self>) {
        let Some(work) = self.work.upgrade() else {
            return;
        };
        let mut work = work.lock();
        let (_runtime, _turn) = (self.runtime.enter(), self.enter(State::Idle));
        // The caller's task may have used up its cooperative budget.
        if let Some(work) = &mut *work
            && let Poll::Ready(result) =
                unconstrained(&mut *work).poll_unpin(&mut Context::from_waker(&self.waker()))
        {
            *work = std::future::ready(result).boxed();
            self.task.wake();
        }
    }

    fn waker(self: &Arc<Self>) -> Waker {
        Waker::from(Arc::clone(self))
    }

    /// Changes the state, unless the stream has ended, and returns the turn that it had.
    fn enter(&self, next: State) -> Option<TurnGuard<'_>> {
        let mut state = self.state.lock();
        let turn = match *state {
            State::Woken(turn) => Some(turn),
            State::Idle => None,
            State::Ended => return None,
        };
        *state = next;
        turn.map(|turn| TurnGuard(&self.queue, turn))
    }
}

impl Wake for WokenStream {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if let State::Idle = *state {
            *state = State::Woken(self.queue.begin_turn(Arc::downgrade(self)));
        }
        drop(state);
        self.task.wake();
    }
}

/// Ends a turn, also if the stream panics.
struct TurnGuard<'a>(&'a EventQueue, Turn);

impl Drop for TurnGuard<'_> {
    fn drop(&mut self) {
        self.0.end_turn(self.1);
    }
}

//! The waker of a stream's task. From a wake-up to the end of the next poll, the stream has a
//! [turn](super::held_events), which later messages wait for.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use futures::task::AtomicWaker;
use parking_lot::Mutex;

use super::event_queue::EventQueue;
use super::held_events::Turn;

/// Owned by the task. Its wakers may outlive it, but then hold up no message.
pub(crate) struct StreamWaker(Arc<Shared>);

struct Shared {
    queue: Arc<EventQueue>,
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
    pub(crate) fn new(queue: Arc<EventQueue>) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::new(State::Woken(queue.begin_turn())),
            queue,
            task: AtomicWaker::new(),
        }))
    }

    pub(crate) fn poll<R>(
        &self,
        task: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> R,
    ) -> R {
        self.0.task.register(task.waker());
        let _turn = self.enter(State::Idle);
        poll(&mut Context::from_waker(&Waker::from(Arc::clone(&self.0))))
    }

    /// Changes the state, and returns the turn that the stream had.
    fn enter(&self, state: State) -> Option<TurnGuard<'_>> {
        match std::mem::replace(&mut *self.0.state.lock(), state) {
            State::Woken(turn) => Some(TurnGuard(&self.0.queue, turn)),
            State::Idle | State::Ended => None,
        }
    }
}

impl Drop for StreamWaker {
    fn drop(&mut self) {
        self.enter(State::Ended);
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        let mut state = self.state.lock();
        if let State::Idle = *state {
            *state = State::Woken(self.queue.begin_turn());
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

//! The waker of a stream's task. It counts the streams that may have events to queue, so that a
//! message, which needs no task, does not overtake them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures::task::AtomicWaker;

use super::event_queue::EventQueue;

pub(crate) struct StreamWaker {
    queue: Arc<EventQueue>,
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl StreamWaker {
    /// The stream counts as woken until its first poll.
    pub(crate) fn new(queue: Arc<EventQueue>) -> Arc<Self> {
        let waker = Arc::new(Self {
            queue,
            is_woken: AtomicBool::new(false),
            task: AtomicWaker::new(),
        });
        waker.wake_by_ref();
        waker
    }

    pub(crate) fn poll<R>(
        self: &Arc<Self>,
        task: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> R,
    ) -> R {
        self.task.register(task.waker());
        let was_woken = self.is_woken.swap(false, Ordering::AcqRel);
        let result = poll(&mut Context::from_waker(&Waker::from(Arc::clone(self))));
        if was_woken {
            self.queue.woken_streams.fetch_sub(1, Ordering::AcqRel);
        }
        result
    }
}

impl Wake for StreamWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            self.queue.woken_streams.fetch_add(1, Ordering::AcqRel);
        }
        self.task.wake();
    }
}

impl Drop for StreamWaker {
    fn drop(&mut self) {
        if *self.is_woken.get_mut() {
            self.queue.woken_streams.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

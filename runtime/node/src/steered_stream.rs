//! Streams that JavaScript changes while their task waits for the next item.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use parking_lot::{Mutex, MutexGuard};

use crate::bridge::event_queue::EventQueue;

pub(crate) struct Steered<T> {
    stream: Mutex<T>,
    task: AtomicWaker,
}

impl<T> Steered<T> {
    pub(crate) fn new(stream: T) -> Arc<Self> {
        Arc::new(Self {
            stream: Mutex::new(stream),
            task: AtomicWaker::new(),
        })
    }

    /// Changes the stream, and makes its task poll it again.
    pub(crate) fn steer<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.stream.lock());
        self.task.wake();
        result
    }

    /// Locks the stream for a change that its task need not notice.
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.stream.lock()
    }

    /// Polls `forward`, which queues one item, until it returns `None`.
    pub(crate) async fn run(
        &self,
        queue: &EventQueue,
        forward: impl Fn(&mut T, &mut Context<'_>) -> Poll<Option<()>>,
    ) {
        let poll = |context: &mut Context<'_>| {
            self.task.register(context.waker());
            forward(&mut self.stream.lock(), context)
        };
        while poll_fn(poll).await.is_some() {
            queue.wait_for_capacity().await;
        }
    }
}

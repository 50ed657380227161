//! Bounded queue of a namespace's incoming commands.
//!
//! Commands arrive on the node's thread but run in the background, so that a room with thousands of
//! sockets does not stall the links. When the queue is full, new commands are dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::mpsc;

/// The capacity of the queue, in commands. It absorbs the same burst as a subscriber's queue.
const MAX_QUEUED_COMMANDS: usize = 64 * 1024;

/// The receiving end of the queue.
pub(crate) struct CommandQueue<T> {
    namespace: String,
    queued: mpsc::Receiver<T>,
    dropped: Arc<AtomicU64>,
}

impl<T> CommandQueue<T> {
    /// Returns a queue and a function that enqueues a command.
    pub(crate) fn open(namespace: String) -> (Self, impl Fn(T) + Clone) {
        let (queue, queued) = mpsc::channel(MAX_QUEUED_COMMANDS);
        let dropped = Arc::new(AtomicU64::new(0));
        (
            Self {
                namespace,
                queued,
                dropped: Arc::clone(&dropped),
            },
            move |command| {
                if queue.try_send(command).is_err() {
                    dropped.fetch_add(1, Ordering::Relaxed);
                }
            },
        )
    }

    /// Returns the next command and the number dropped since the previous one, or `None` once the
    /// queue is closed.
    pub(crate) async fn next(&mut self) -> Option<(T, u64)> {
        let command = self.queued.recv().await?;
        let missed = self.dropped.swap(0, Ordering::Relaxed);
        if missed > 0 {
            tracing::warn!(namespace = %self.namespace, missed, "this node cannot keep up with the packets that other \
                nodes send to its sockets; packets were dropped");
        }
        Some((command, missed))
    }
}

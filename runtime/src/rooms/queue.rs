//! Orders of other nodes that wait for a namespace.
//!
//! They arrive on the node's thread and are carried out on the runtime that opened the namespace, so that a room of
//! many thousand sockets holds up no link. A full queue drops them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::mpsc;

/// Orders that may wait.
const MAX_QUEUED_ORDERS: usize = 16 * 1024;

/// The orders that wait.
pub(crate) struct Queue<T> {
    namespace: String,
    queued: mpsc::Receiver<T>,
    dropped: Arc<AtomicU64>,
}

impl<T> Queue<T> {
    /// A queue, and what puts an order into it.
    pub(crate) fn open(namespace: String) -> (Self, impl Fn(T) + Clone) {
        let (queue, queued) = mpsc::channel(MAX_QUEUED_ORDERS);
        let dropped = Arc::new(AtomicU64::new(0));
        (Self { namespace, queued, dropped: Arc::clone(&dropped) }, move |order| {
            if queue.try_send(order).is_err() {
                dropped.fetch_add(1, Ordering::Relaxed);
            }
        })
    }

    /// The next order, and how many were dropped since the last. `None` when no more can come.
    pub(crate) async fn next(&mut self) -> Option<(T, u64)> {
        let order = self.queued.recv().await?;
        let missed = self.dropped.swap(0, Ordering::Relaxed);
        if missed > 0 {
            tracing::warn!(namespace = %self.namespace, missed, "this node does not keep up with what others send to its sockets; packets were dropped");
        }
        Some((order, missed))
    }
}

//! Counters of the hosted actors on this node.

use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The counters and gauges of one kind of actor. They last as long as the node.
#[derive(Debug, Default)]
pub(crate) struct KindCounters {
    pub(crate) actors: AtomicU64,
    /// Sleeping actors in the whole cluster, while this node hosts the kind.
    pub(crate) asleep: AtomicU64,
    /// Actors whose snapshot this node could not read.
    pub(crate) unreadable: AtomicU64,
    /// Calls in all mailboxes.
    pub(crate) queued: AtomicU64,
    pub(crate) restarts: AtomicU64,
    /// One-way messages that were dropped.
    pub(crate) dropped: AtomicU64,
    pub(crate) drop_logged_at: Mutex<Option<Instant>>,
    pub(crate) slow_handlers: AtomicU64,
}

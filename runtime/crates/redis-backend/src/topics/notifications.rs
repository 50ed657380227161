//! The notifications that keep a copy of a presence topic up to date.
//!
//! A script publishes the name of each field that it changes. It usually follows that with a *description*
//! of the field's new state, so that no copy has to read it.
//!
//! Notifications arrive in the order of the writes, but a read can be ahead of them. Invariant: after a
//! read, descriptions are applied only once a flush has returned, so no field goes back to an older state.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::task::AtomicWaker;
use headcount_cluster::platform::executor::timeout;
use headcount_presence::internal::{SessionOptions, parse_field};
use headcount_presence::{Event, Subscription};
use tokio::task::unconstrained;

use crate::backend::Backend;
use crate::error::RedisFault;

/// What a description begins with, as in `ownership.lua`: a zero byte and the format's version.
const DESCRIPTION_PREFIX: &[u8] = b"\x001";

/// A field as it is stored.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stored {
    Missing,
    Value(Bytes),
    AwaySession(Bytes),
}

/// Whether a query must wait for a copy's task.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    /// Whether this node has changed the topic since the last flush.
    has_own_write: AtomicBool,
    task: AtomicU8,
    waker: AtomicWaker,
    /// The number of the subscriber connection on which the last query that waited has succeeded.
    confirmed_on: AtomicU64,
}

#[repr(u8)]
enum TaskState {
    Busy,
    Polling,
    /// It has handled all notifications.
    Idle,
}

/// The field that a notification is about, and its state if that is described.
pub(super) fn parse(payload: Bytes) -> (Bytes, Option<Stored>) {
    parse_description(&payload).map_or((payload, None), |(field, it)| (field, Some(it)))
}

fn parse_description(payload: &Bytes) -> Option<(Bytes, Stored)> {
    let (state, rest) = payload.strip_prefix(DESCRIPTION_PREFIX)?.split_first()?;
    let colon = rest.iter().position(|byte| *byte == b':')?;
    let length = str::from_utf8(&rest[..colon]).ok()?.parse().ok()?;
    let (field, value) = rest[colon + 1..].split_at_checked(length)?;
    let value = payload.slice_ref(value);
    let stored = match state {
        b'-' => Stored::Missing,
        b's' if can_be_away(field) => Stored::AwaySession(value),
        b's' | b'o' => Stored::Value(value),
        _ => return None,
    };
    Some((payload.slice_ref(field), stored))
}

/// Whether a field is that of a session which is away when it has no owner.
pub(super) fn can_be_away(field: &[u8]) -> bool {
    parse_field(field).is_some_and(|(it, _)| SessionOptions::of(it).lingers)
}

impl Backend {
    /// Whether notifications come from the server that executes the writes. A caller's own clients may
    /// subscribe on a replica, whose descriptions could be older than a read even after a flush.
    pub(crate) fn subscribes_on_primary(&self) -> bool {
        self.publish_link.is_none()
    }

    /// Waits for the notifications of all writes so far.
    pub(super) async fn flush_notifications(&self) -> Result<(), RedisFault> {
        match timeout(self.timeouts.command, self.topics.flush()).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(self.pubsub_fault()),
        }
    }
}

impl Freshness {
    /// Whether the copy has this node's completed writes, and all changes that have been notified.
    pub(super) fn is_current(&self, backend: &Backend) -> bool {
        // In this order, because the task is busy from before it takes the first flag.
        !self.has_own_write.load(Ordering::SeqCst)
            && self.task.load(Ordering::SeqCst) == TaskState::Idle as u8
            && self.confirmed_on.load(Ordering::SeqCst) == backend.topics.connection_number()
    }

    /// Awaits a query's wait for the task, which also shows that the subscription is in place.
    pub(super) async fn confirm<E>(
        &self,
        backend: &Backend,
        waiting: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let number = backend.topics.connection_number();
        waiting.await?;
        self.confirmed_on.fetch_max(number, Ordering::SeqCst);
        Ok(())
    }

    pub(super) fn note_own_write(&self) {
        self.has_own_write.store(true, Ordering::SeqCst);
    }

    /// The task must then flush, or read the whole topic again.
    pub(super) fn take_own_write(&self) -> bool {
        self.has_own_write.swap(false, Ordering::SeqCst)
    }

    /// Waits for a notification. The task counts as idle until one is queued, or until this is dropped.
    pub(super) async fn idle_until(
        self: &Arc<Self>,
        notifications: &mut Subscription,
    ) -> Option<Event> {
        let (_busy, waker) = (BusyOnDrop(self), Waker::from(Arc::clone(self)));
        let next = poll_fn(|context| {
            let [polling, idle] = [TaskState::Polling as u8, TaskState::Idle as u8];
            self.waker.register(context.waker());
            self.task.store(polling, Ordering::SeqCst);
            let poll = notifications.poll_next_unpin(&mut Context::from_waker(&waker));
            if poll.is_pending() {
                // This fails if a notification has arrived meanwhile.
                let _ =
                    (self.task).compare_exchange(polling, idle, Ordering::SeqCst, Ordering::SeqCst);
            }
            poll
        });
        unconstrained(next).await
    }

    fn mark_busy(&self) {
        self.task.store(TaskState::Busy as u8, Ordering::SeqCst);
    }
}

impl Wake for Freshness {
    fn wake(self: Arc<Self>) {
        self.mark_busy();
        self.waker.wake();
    }
}

struct BusyOnDrop<'a>(&'a Freshness);

impl Drop for BusyOnDrop<'_> {
    fn drop(&mut self) {
        self.0.mark_busy();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anything_but_a_whole_description_is_the_name_of_a_field() {
        let parsed = |payload: &'static str| parse(payload.into());
        let value = Stored::Value("c:d".into());
        assert_eq!(parsed("\x001o3:a:bc:d"), ("a:b".into(), Some(value)));
        assert_eq!(parsed("\x001-1:a"), ("a".into(), Some(Stored::Missing)));
        for name in [
            "a",
            "\x001",
            "\x001o",
            "\x001o9:a",
            "\x001o:a",
            "\x001x1:a",
            "\x002o1:a",
        ] {
            assert_eq!(parsed(name), (name.into(), None));
        }
    }
}

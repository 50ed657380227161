//! The calls that wait until peers have applied this node's writes, in the order of those writes.
//!
//! Beside a paused peer, thousands of logins wait at once. Progress wakes only those that it ends.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

#[derive(Debug, Default)]
pub(super) struct ReplicationWaiters {
    /// By sequence number, and then by id.
    waiting: Mutex<BTreeMap<(u64, u64), oneshot::Sender<()>>>,
    next_id: AtomicU64,
}

/// A call's place among the waiters, until it is dropped.
pub(super) struct Waiter<'a> {
    waiters: &'a ReplicationWaiters,
    key: (u64, u64),
    woken: oneshot::Receiver<()>,
}

impl ReplicationWaiters {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    pub(super) fn register(&self, seq: u64) -> Waiter<'_> {
        let key = (seq, self.next_id.fetch_add(1, Ordering::Relaxed));
        let (sender, woken) = oneshot::channel();
        self.waiting.lock().insert(key, sender);
        Waiter {
            waiters: self,
            key,
            woken,
        }
    }

    /// Wakes the calls that wait for operations up to `seq`.
    pub(super) fn wake_through(&self, seq: u64) {
        let mut waiting = self.waiting.lock();
        let due: Vec<_> = waiting
            .extract_if(..=(seq, u64::MAX), |_, _| true)
            .collect();
        drop(waiting);
        for (_, sender) in due {
            // The call may have ended since.
            let _ = sender.send(());
        }
    }
}

impl Waiter<'_> {
    pub(super) async fn woken(&mut self) {
        // The sender is dropped only after it has sent.
        let _ = (&mut self.woken).await;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.waiters.waiting.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn progress_wakes_only_the_calls_that_it_ends() {
        let waiters = ReplicationWaiters::default();
        let mut calls = [7, 5, 6, 6].map(|seq| waiters.register(seq));
        waiters.wake_through(6);
        let woken = calls
            .each_mut()
            .map(|it| it.woken().now_or_never().is_some());
        assert_eq!(woken, [false, true, true, true]);
        drop(calls);
        assert!(waiters.is_empty());
    }
}

//! The calls that wait for peers to acknowledge writes or subscriptions, in the order of those.
//!
//! Beside a paused peer, thousands of logins wait at once. Progress wakes only those that it ends.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::protocol::Awaited;

/// What a call waits for, up to which position, and the call's id.
type Key = (Awaited, u64, u64);

#[derive(Debug, Default)]
pub(super) struct AckWaiters {
    /// Lock order: after the state.
    waiting: Mutex<BTreeMap<Key, oneshot::Sender<()>>>,
    next_id: AtomicU64,
}

/// A call's place among the waiters, until it is dropped.
pub(super) struct Waiter<'a> {
    waiters: &'a AckWaiters,
    key: Key,
    woken: oneshot::Receiver<()>,
}

impl AckWaiters {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    pub(super) fn register(&self, awaited: Awaited, position: u64) -> Waiter<'_> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let key = (awaited, position, id);
        let (sender, woken) = oneshot::channel();
        self.waiting.lock().insert(key, sender);
        Waiter {
            waiters: self,
            key,
            woken,
        }
    }

    /// Removes the calls whose positions are acknowledged. Dropping the result wakes them.
    pub(super) fn take_acked(
        &self,
        acked_through: impl Fn(Awaited) -> u64,
    ) -> Vec<oneshot::Sender<()>> {
        let mut waiting = self.waiting.lock();
        let mut acked = Vec::new();
        let mut next = waiting.keys().next().copied();
        while let Some((awaited, ..)) = next {
            let range = (awaited, 0, 0)..=(awaited, acked_through(awaited), u64::MAX);
            acked.extend(waiting.extract_if(range, |_, _| true).map(|(_, it)| it));
            let mut others = waiting.range((awaited, u64::MAX, u64::MAX)..);
            next = others.next().map(|(key, _)| *key);
        }
        acked
    }
}

impl Waiter<'_> {
    pub(super) async fn woken(&mut self) {
        // The drop of the sender is the signal.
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
    use crate::protocol::Audience;

    #[test]
    fn progress_wakes_only_the_calls_that_it_ends() {
        let [all, prompt] = [Audience::All, Audience::Prompt].map(Awaited::Writes);
        let waiters = AckWaiters::default();
        let mut calls = [(prompt, 7), (prompt, 6), (prompt, 6), (all, 5), (all, 4)]
            .map(|(awaited, seq)| waiters.register(awaited, seq));
        waiters.take_acked(|awaited| if awaited == all { 4 } else { 6 });
        let woken = calls
            .each_mut()
            .map(|it| it.woken().now_or_never().is_some());
        assert_eq!(woken, [false, true, true, false, true]);
        drop(calls);
        assert!(waiters.is_empty());
    }
}

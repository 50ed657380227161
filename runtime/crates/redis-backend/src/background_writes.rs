//! Program order for writes whose callers cannot wait: `set_meta`, and the end of a session.
//!
//! Such a write has a [`PendingWrite`] from its call until Redis has answered it. Invariant: a later
//! call is sent only when all earlier pending writes are finished. Sending it behind them would save
//! a round trip, but they are batched and retried, and messages may use another connection.
//!
//! Background writes do not wait for each other, so a burst of them shares its round trips.
//! Tasks on the node's runtime execute them, so no caller can
//! block another.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The unfinished background writes of a node.
#[derive(Debug, Default, Clone)]
pub(super) struct BackgroundWrites(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    next: Position,
    pending: BTreeSet<Position>,
    /// In the order of their positions, which is also the order in which they are woken.
    waiters: VecDeque<(Position, oneshot::Sender<()>)>,
}

/// A point in the order of a node's calls. The default precedes all background writes.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(u64);

/// Delays later calls until it is dropped.
#[derive(Debug)]
pub(super) struct PendingWrite {
    writes: BackgroundWrites,
    position: Position,
}

impl BackgroundWrites {
    pub(super) fn begin(&self) -> PendingWrite {
        let mut state = self.0.lock();
        let position = state.next;
        state.next.0 += 1;
        state.pending.insert(position);
        PendingWrite {
            writes: self.clone(),
            position,
        }
    }

    /// The position of a call that is made now.
    pub(super) fn position(&self) -> Position {
        self.0.lock().next
    }

    /// Like [`finished`](Self::finished), for all writes so far.
    pub(super) fn all_finished(&self) -> Option<oneshot::Receiver<()>> {
        self.finished(self.position())
    }

    /// Notifies when the writes before `position` are finished. `None` if they already are.
    pub(super) fn finished(&self, position: Position) -> Option<oneshot::Receiver<()>> {
        let mut state = self.0.lock();
        state.pending.first().filter(|oldest| **oldest < position)?;
        // Callers time out during an outage.
        if state.waiters.len() == state.waiters.capacity() {
            state.waiters.retain(|(_, waiter)| !waiter.is_closed());
        }
        let (waiter, finished) = oneshot::channel();
        let index = state.waiters.partition_point(|(it, _)| *it <= position);
        state.waiters.insert(index, (position, waiter));
        Some(finished)
    }
}

impl PendingWrite {
    pub(super) fn position(&self) -> Position {
        self.position
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        let mut state = self.writes.0.lock();
        state.pending.remove(&self.position);
        let oldest = state.pending.first().copied().unwrap_or(state.next);
        while let Some((_, waiter)) = state.waiters.pop_front_if(|(it, _)| *it <= oldest) {
            // The caller may have stopped waiting.
            let _ = waiter.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_waits_for_all_earlier_writes_and_for_no_later_one() {
        let writes = BackgroundWrites::default();
        let (first, second) = (writes.begin(), writes.begin());
        let position = writes.position();
        let _later = writes.begin();
        let mut last = writes.finished(writes.position()).unwrap();
        let mut call = writes.finished(position).unwrap();
        drop(second);
        assert!(call.try_recv().is_err());
        drop(first);
        assert!(call.try_recv().is_ok() && last.try_recv().is_err());
        assert!(writes.finished(position).is_none());
    }

    #[test]
    fn calls_that_have_timed_out_do_not_accumulate() {
        let writes = BackgroundWrites::default();
        let _unanswered = writes.begin();
        for _ in 0..1_000 {
            drop(writes.finished(writes.position()));
        }
        assert!(writes.0.lock().waiters.len() < 10);
    }
}

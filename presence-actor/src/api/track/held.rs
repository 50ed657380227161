//! Leaves that a stream holds back until a deadline, in case the player returns.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use headcount_cluster::platform::executor;
use tokio::time::{Instant, Sleep};

/// Longer delays are shortened to this, so that deadlines cannot overflow.
const MAX_DELAY: Duration = Duration::from_hours(365 * 24);

#[derive(Debug)]
pub(super) struct HeldLeaves<K, V> {
    delay: Duration,
    held: BTreeMap<K, (Instant, V)>,
    deadlines: BTreeSet<(Instant, K)>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl<K, V> Default for HeldLeaves<K, V> {
    fn default() -> Self {
        Self {
            delay: Duration::ZERO,
            held: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            timer: None,
        }
    }
}

impl<K: Ord + Clone, V> HeldLeaves<K, V> {
    pub(super) fn set_delay(&mut self, delay: Duration) {
        self.delay = delay.min(MAX_DELAY);
    }

    pub(super) fn has_delay(&self) -> bool {
        !self.delay.is_zero()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Holds a leave for the delay.
    pub(super) fn hold(&mut self, key: K, value: V, now: Instant) {
        self.hold_until(key, value, now + self.delay);
    }

    /// The key must not be held already.
    pub(super) fn hold_until(&mut self, key: K, value: V, deadline: Instant) {
        self.deadlines.insert((deadline, key.clone()));
        self.held.insert(key, (deadline, value));
    }

    pub(super) fn cancel(&mut self, key: &K) -> Option<V> {
        let (key, (deadline, value)) = self.held.remove_entry(key)?;
        self.deadlines.remove(&(deadline, key));
        Some(value)
    }

    /// Takes a leave that is due, or with `None` any.
    pub(super) fn pop_due(&mut self, now: Option<Instant>) -> Option<(K, V)> {
        let is_due = |deadline: &Instant| now.is_none_or(|now| *deadline <= now);
        let (_, key) = self.deadlines.first().filter(|(at, _)| is_due(at))?.clone();
        let value = self.cancel(&key)?;
        Some((key, value))
    }

    /// Is ready when a leave is due.
    pub(super) fn poll_due(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let deadline = self.deadlines.first().map(|(deadline, _)| *deadline);
        self.timer.take_if(|it| Some(it.deadline()) != deadline);
        let Some(deadline) = deadline else {
            return Poll::Pending;
        };
        let timer = (self.timer).get_or_insert_with(|| Box::pin(executor::sleep_until(deadline)));
        ready!(timer.as_mut().poll(context));
        self.timer = None;
        Poll::Ready(())
    }
}

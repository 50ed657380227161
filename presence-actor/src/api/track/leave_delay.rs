//! Delayed leaves: a stream reports that a player has gone only if they do not return in time.
//!
//! Invariant: applying a delayed stream's items yields the present state plus the held leaves.

use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use tokio::time::Instant;

use super::held::HeldLeaves;

/// A stream's item, from which leaves can be taken out and added to a later item.
pub(super) trait Delayable: Sized {
    type Key: Ord + Clone;
    /// What is kept of a leave.
    type Leave;
    /// What else the stream must remember.
    type State: Default;

    /// An item without changes.
    fn unchanged() -> Self;

    /// Whether a stream yields this item: it has a change, or it is the first.
    fn is_reported(&self) -> bool;

    /// Moves this item's leaves to `held`, and cancels the leaves of those who have returned.
    fn hold(&mut self, held: &mut Held<Self>, state: &mut Self::State, now: Instant);

    /// Adds the leaves that are due.
    fn release(
        &mut self,
        due: impl Iterator<Item = (Self::Key, Self::Leave)>,
        state: &mut Self::State,
    );
}

pub(super) type Held<T> = HeldLeaves<<T as Delayable>::Key, <T as Delayable>::Leave>;

pub(super) struct LeaveDelay<T: Delayable> {
    pub(super) held: Held<T>,
    pub(super) state: T::State,
}

impl<T: Delayable> Default for LeaveDelay<T> {
    fn default() -> Self {
        Self {
            held: HeldLeaves::default(),
            state: T::State::default(),
        }
    }
}

impl<T: Delayable> LeaveDelay<T> {
    pub(super) fn set_delay(&mut self, delay: Duration) {
        self.held.set_delay(delay);
    }

    /// Polls an undelayed stream. When that ends, all held leaves are reported.
    pub(super) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
        mut poll_undelayed: impl FnMut(&Waker) -> Poll<Option<T>>,
    ) -> Poll<Option<T>> {
        loop {
            let (mut item, has_ended) = match poll_undelayed(context.waker()) {
                Poll::Ready(Some(item)) => (item, false),
                Poll::Ready(None) => (T::unchanged(), true),
                Poll::Pending if self.held.is_empty() => return Poll::Pending,
                Poll::Pending => (T::unchanged(), false),
            };
            let (was_ready, now) = (item.is_reported(), Instant::now());
            // Returns come first, so that a reader that was paused reports no needless leave.
            item.hold(&mut self.held, &mut self.state, now);
            let due = std::iter::from_fn(|| self.held.pop_due((!has_ended).then_some(now)));
            item.release(due, &mut self.state);
            if item.is_reported() {
                return Poll::Ready(Some(item));
            } else if has_ended {
                return Poll::Ready(None);
            } else if !was_ready {
                ready!(self.held.poll_due(context));
            }
        }
    }
}

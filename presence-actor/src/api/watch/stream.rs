//! The receiving end of a watch.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::mpsc::TryRecvError;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{Stream, StreamExt};
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor;
use tokio::time::Sleep;

use crate::api::handle::Shared;
use crate::protocol::State;
use crate::pubsub::Mailbox;
use crate::replica::store::watching::change::{Change, WatchEvent};
use crate::replica::store::watching::watches::{Selector, WatchId};
use crate::types::error::{Error, Result};

/// The changes of a key, or of all keys with a prefix: a stream of [`WatchEvent`]s, in the order in
/// which readers on this node see the changes. The stream ends with the node.
///
/// At most [`watcher_queue`](crate::Limits::watcher_queue) changes are queued for a watcher. Beyond
/// that the oldest are dropped, and [`WatchEvent::Gap`] reports their number. A program that
/// maintains a copy should then resynchronize with [`current`](Self::current). A command that
/// changes more than 100,000 entries of a key at once, and the expiry of such a key, are also
/// reported as a gap.
pub struct Watch {
    selector: Selector,
    id: WatchId,
    mailbox: Arc<Mailbox<WatchEvent>>,
    shared: Weak<Shared>,
    /// The timer for the next expiry, when there is no actor to process it.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Watch {
    pub(crate) fn new(
        selector: Selector,
        id: WatchId,
        mailbox: Arc<Mailbox<WatchEvent>>,
        shared: Weak<Shared>,
    ) -> Self {
        Self {
            selector,
            id,
            mailbox,
            shared,
            timer: None,
        }
    }

    /// Receives the next event, or `None` once the node has stopped. Cancel safe: dropping the
    /// future loses no event.
    pub async fn recv(&mut self) -> Option<WatchEvent> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<WatchEvent, TryRecvError> {
        executor::try_recv(self)
    }

    /// Returns the current contents of the watched keys, as changes from an empty state. Also
    /// clears the queue, so that subsequent events follow without a gap. List elements are returned
    /// in order.
    ///
    /// For a prefix this reads every key of the node.
    ///
    /// # Errors
    /// [`Error::Closed`], and [`NotReady`](crate::TryAgain::NotReady) if this watch comes from the
    /// synchronous API of a node that is not ready.
    pub fn current(&mut self) -> Result<Vec<Change>> {
        self.shared.upgrade().ok_or(Error::Closed)?.check_ready()?;
        self.current_before_ready()
    }

    /// Like [`current`](Self::current), for a caller that expects an incomplete replica.
    #[doc(hidden)]
    pub fn current_before_ready(&mut self) -> Result<Vec<Change>> {
        let shared = self.shared.upgrade().ok_or(Error::Closed)?;
        shared.write(|state, now| {
            state
                .replica
                .reset_watch(&self.selector, &self.mailbox, now)
        })
    }

    /// Like [`current`](Self::current), but `read` copies what it needs directly from the state.
    #[doc(hidden)]
    pub fn current_with<T>(&mut self, read: impl FnOnce(&State, WallMs) -> T) -> Result<T> {
        let shared = self.shared.upgrade().ok_or(Error::Closed)?;
        shared.write(|state, now| {
            state
                .replica
                .restart_watch(&self.mailbox, now)
                .map(|()| read(state, now))
        })
    }

    /// Frees the queue capacity that a burst of changes has left behind.
    #[doc(hidden)]
    pub fn shrink_queue(&mut self) {
        self.mailbox.shrink();
    }

    /// Waits for the next expiry that this watch must process itself. Ready once its deadline has
    /// passed.
    fn poll_deadlines(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(shared) = self.shared.upgrade().filter(|shared| !shared.has_actor()) else {
            return Poll::Pending;
        };
        let timer = if let Some(timer) = &mut self.timer {
            timer
        } else {
            let next = shared.read(|state, now| state.next_deadline().map(|at| at.since_ms(now)));
            let Some(ms) = next else { return Poll::Pending };
            self.timer
                .insert(Box::pin(executor::sleep(Duration::from_millis(ms))))
        };
        ready!(timer.as_mut().poll(context));
        self.timer = None;
        shared.write(State::handle_time);
        Poll::Ready(())
    }
}

impl Stream for Watch {
    type Item = WatchEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<WatchEvent>> {
        loop {
            if let Poll::Ready(event) = self.mailbox.poll_next(context) {
                // The next wait may be for another deadline.
                self.timer = None;
                return Poll::Ready(event);
            }
            ready!(self.poll_deadlines(context));
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.write(|state, _| state.replica.unwatch(&self.selector, self.id));
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("selector", &self.selector)
            .finish_non_exhaustive()
    }
}

//! Lock grants: passing an acquired lock from the node's thread to its caller.
//!
//! Invariant: a caller's future never owns a lock. It *claims* the lock in the poll in which it
//! returns it, and until then the node can take it back. So a future that is neither polled nor
//! dropped cannot block the other callers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::timeout;
use headcount_presence::Error;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Lock;

/// How long a call's first grant waits to be claimed.
const CLAIM_TIMEOUT: Duration = Duration::from_millis(500);

/// `None` if the lock is taken.
type Reply = Result<Option<Grant>, Error>;

/// A lock that waits for its caller's next poll.
pub(super) struct Grant {
    lock: Arc<Mutex<Option<Lock>>>,
    /// Dropping it ends the sender's wait.
    _pending: oneshot::Sender<Infallible>,
}

/// The receiving side of one call's grants.
pub(super) struct Caller {
    /// Doubles with each missed grant, so that even a call that is rarely polled completes.
    claim_timeout: Duration,
}

impl Caller {
    pub(super) const fn new() -> Self {
        Self {
            claim_timeout: CLAIM_TIMEOUT,
        }
    }

    pub(super) fn channel(&self) -> (GrantSender, oneshot::Receiver<Reply>) {
        let (reply, receiver) = oneshot::channel();
        let sender = GrantSender {
            reply,
            claim_timeout: self.claim_timeout,
        };
        (sender, receiver)
    }

    /// Returns the lock, unless the node has taken it back.
    pub(super) fn claim(&mut self, grant: &Grant) -> Option<Lock> {
        let lock = grant.lock.lock().take();
        if lock.is_none() {
            self.claim_timeout *= 2;
        }
        lock
    }
}

pub(super) struct GrantSender {
    reply: oneshot::Sender<Reply>,
    claim_timeout: Duration,
}

impl GrantSender {
    /// Waits until the caller has dropped its future.
    pub(super) async fn cancelled(&mut self) {
        self.reply.closed().await;
    }

    /// Sends the outcome of an attempt. Returns the lock if it was not claimed in time, and releases
    /// it if the caller is gone.
    pub(super) async fn send(self, outcome: Result<Option<Lock>, Error>) -> Option<Lock> {
        let Ok(Some(lock)) = outcome else {
            drop(self.reply.send(outcome.map(|_| None)));
            return None;
        };
        let lock = Arc::new(Mutex::new(Some(lock)));
        let (pending, ended) = oneshot::channel();
        drop(self.reply.send(Ok(Some(Grant {
            lock: Arc::clone(&lock),
            _pending: pending,
        }))));
        timeout(self.claim_timeout, ended).await.err()?;
        lock.lock().take()
    }
}

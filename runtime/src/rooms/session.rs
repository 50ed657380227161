//! Who owns a socket's rows, and how they are written.
//!
//! The rooms that a socket is in change here under a lock. In a cluster the rows change under the same lock. A Redis
//! answers over the network, so there a task for each socket writes them in the order in which they changed, and who
//! changed them waits without the lock. The rows go when the session is dropped, which that task does after its last
//! write.

#[cfg(feature = "redis")]
use std::sync::Arc;

use futures::FutureExt as _;
use headcount_presence::{ClusterPresence, Error};
#[cfg(feature = "redis")]
use tokio::sync::mpsc;
use tokio::sync::oneshot;

use super::keys::{Change, Keys};
#[cfg(feature = "redis")]
use crate::RedisPresence;

/// The owner of a socket's rows.
#[derive(Debug, Clone)]
pub(super) enum Session {
    Cluster(ClusterPresence),
    #[cfg(feature = "redis")]
    Redis(mpsc::UnboundedSender<(Change, Outcome)>),
}

/// Where the end of a write is told.
#[cfg(feature = "redis")]
type Outcome = oneshot::Sender<Result<(), Error>>;

/// A change that is written, or on its way to a Redis. It gets there whether or not this is waited for.
#[derive(Debug)]
#[must_use = "it may fail yet"]
pub(super) struct Written(Option<oneshot::Receiver<Result<(), Error>>>);

impl Written {
    pub(super) async fn done(self) -> Result<(), Error> {
        match self.0 {
            None => Ok(()),
            // Without its task the runtime of the socket has ended.
            Some(outcome) => outcome.await.unwrap_or(Err(Error::Closed)),
        }
    }
}

impl Session {
    /// A session of a socket on a Redis.
    #[cfg(feature = "redis")]
    pub(super) fn on_redis(session: RedisPresence, keys: Arc<Keys>, id: Arc<str>) -> Self {
        let (changes, mut queued) = mpsc::unbounded_channel::<(Change, Outcome)>();
        tokio::spawn(async move {
            while let Some((change, outcome)) = queued.recv().await {
                if let Err(Err(error)) = outcome.send(keys.write(&session, &id, &change).await) {
                    tracing::warn!(socket = %id, "what another node changed of a socket could not be written: {error}");
                }
            }
        });
        Self::Redis(changes)
    }

    /// Writes a change.
    ///
    /// # Errors
    /// Those of a cluster; those of a Redis are [`Written`]'s.
    #[cfg_attr(not(feature = "redis"), allow(clippy::needless_pass_by_value))] // a Redis gets it later
    pub(super) fn write(&self, keys: &Keys, id: &str, change: Change) -> Result<Written, Error> {
        match self {
            Self::Cluster(session) => {
                keys.write(session, id, &change).at_once()?;
                Ok(Written(None))
            }
            #[cfg(feature = "redis")]
            Self::Redis(changes) => {
                let (outcome, written) = oneshot::channel();
                // Without the task the receiver says so.
                let _ = changes.send((change, outcome));
                Ok(Written(Some(written)))
            }
        }
    }
}

/// Calls of a node's presence, which answer without waiting as long as no acknowledgement is asked for.
pub(super) trait AtOnce: Future + Sized {
    fn at_once(self) -> Self::Output {
        self.now_or_never().expect("a node answers from its own replica")
    }
}

impl<T: Future> AtOnce for T {}

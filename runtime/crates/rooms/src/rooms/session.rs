//! Socket sessions, which own and write a socket's entries.
//!
//! A socket's local room membership changes under a lock. In a cluster, its entries are written
//! under the same lock. Redis writes need a network round trip, so one task for each socket
//! performs them in order, and the caller waits without holding the lock. The entries are removed
//! when the session is dropped, and with Redis the socket's task drops it after the last write.

#[cfg(feature = "redis")]
use std::sync::Arc;

use futures::FutureExt as _;
use headcount_presence::{ClusterPresence, Error};
#[cfg(feature = "redis")]
use tokio::sync::mpsc;
use tokio::sync::oneshot;

use super::keys::{NamespaceKeys, SocketChange};
#[cfg(feature = "redis")]
use headcount_redis::RedisPresence;

/// The owner of a socket's entries.
#[derive(Debug, Clone)]
pub(super) enum SocketSession {
    Cluster(ClusterPresence),
    #[cfg(feature = "redis")]
    Redis(Arc<RedisWriter>),
}

/// The queue of a socket's task.
#[cfg(feature = "redis")]
#[derive(Debug)]
pub(super) struct RedisWriter {
    session: RedisPresence,
    changes: mpsc::UnboundedSender<(SocketChange, ResultSender)>,
}

#[cfg(feature = "redis")]
impl Drop for RedisWriter {
    fn drop(&mut self) {
        // The node's later calls must not overtake the task.
        self.session.begin_ending();
    }
}

/// Reports the result of a write.
#[cfg(feature = "redis")]
type ResultSender = oneshot::Sender<Result<(), Error>>;

/// A write that has completed or is queued for Redis. It proceeds whether or not it is awaited.
#[derive(Debug)]
#[must_use = "the write may still fail"]
pub(super) struct SocketWrite(Option<oneshot::Receiver<Result<(), Error>>>);

impl SocketWrite {
    pub(super) async fn wait(self) -> Result<(), Error> {
        match self.0 {
            None => Ok(()),
            // The task is gone only if the socket's runtime has shut down.
            Some(outcome) => outcome.await.unwrap_or(Err(Error::Closed)),
        }
    }
}

impl SocketSession {
    /// Creates a session on the Redis backend and spawns its writer task.
    #[cfg(feature = "redis")]
    pub(super) fn for_redis(
        session: RedisPresence,
        keys: Arc<NamespaceKeys>,
        id: Arc<str>,
    ) -> Self {
        let (changes, mut queued) = mpsc::unbounded_channel::<(SocketChange, ResultSender)>();
        let writer = Arc::new(RedisWriter {
            session: session.clone(),
            changes,
        });
        writer.session.runtime().spawn(async move {
            while let Some((change, outcome)) = queued.recv().await {
                if let Err(Err(error)) = outcome.send(keys.write(&session, &id, &change).await) {
                    tracing::warn!(socket = %id, "a change that another node made to a socket could not be written: \
                        {error}");
                }
            }
        });
        Self::Redis(writer)
    }

    /// Writes a change.
    ///
    /// # Errors
    /// Errors from a cluster. Errors from Redis are reported through [`SocketWrite`].
    #[cfg_attr(not(feature = "redis"), allow(clippy::needless_pass_by_value))] // with Redis, the change is queued
    pub(super) fn write(
        &self,
        keys: &NamespaceKeys,
        id: &str,
        change: SocketChange,
    ) -> Result<SocketWrite, Error> {
        match self {
            Self::Cluster(session) => {
                keys.write(session, id, &change).expect_ready()?;
                Ok(SocketWrite(None))
            }
            #[cfg(feature = "redis")]
            Self::Redis(writer) => {
                let (outcome, written) = oneshot::channel();
                // If the task is gone, the receiver reports the error.
                let _ = writer.changes.send((change, outcome));
                Ok(SocketWrite(Some(written)))
            }
        }
    }
}

/// Completes a command on the local replica synchronously. This is valid unless the command
/// requests an acknowledgement.
pub(super) trait ExpectReady: Future + Sized {
    fn expect_ready(self) -> Self::Output {
        self.now_or_never()
            .expect("a command on the local replica completes immediately")
    }
}

impl<T: Future> ExpectReady for T {}

//! Cluster-wide locks.
//!
//! A lock is a string key whose value names the lease of the holder's node. It counts as released
//! once that lease has expired, so a crashed node cannot hold a lock forever.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headcount_presence::{Error, Presence as _, TryAgain};
use tokio::time::{sleep, timeout};

use crate::game::lease::renewal::LeaseTerm;
use crate::game::lease::{NodeServices, RETRY_BACKOFF, expect_ready};

/// How long an attempt with an unknown outcome may still turn out to have acquired the lock.
const LATE_OUTCOME_TIMEOUT: Duration = Duration::from_mins(1);

/// A cluster-wide lock, held until this value is dropped or the node is gone.
///
/// A node that is paused or partitioned loses its locks after `detection_time` plus three seconds,
/// so check [`is_held`](Self::is_held) before each step that needs the lock.
///
/// # Examples
/// Only one caller in the cluster holds a lock at a time:
///
/// ```
/// use headcount::{Node, Presence};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// node.ready().await?;
///
/// let lock = node.lock("season-rollover").await?;
/// assert!(node.try_lock("season-rollover").await?.is_none());
/// if lock.is_held() {
///     node.presence().set("season", 2).await?;
/// }
/// drop(lock);
///
/// let _next = node.lock("season-rollover").await?;
/// assert_eq!(node.presence().get("season").await?.unwrap(), "2");
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[must_use = "the lock is released when this is dropped"]
pub struct Lock {
    services: Arc<NodeServices>,
    term: Arc<LeaseTerm>,
    key: String,
    value: String,
    /// Whether the home node has reported the outcome of the attempt.
    is_outcome_known: bool,
}

impl Lock {
    pub(crate) async fn acquire(services: &Arc<NodeServices>, name: &str) -> Result<Self, Error> {
        let mut backoff = RETRY_BACKOFF;
        loop {
            match Self::try_acquire(services, name).await {
                Ok(Some(lock)) => return Ok(lock),
                Ok(None)
                | Err(Error::TryAgain(_) | Error::OutcomeUnknown | Error::NotConfirmed { .. }) => {
                    sleep(backoff.next_span()).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub(crate) async fn try_acquire(
        services: &Arc<NodeServices>,
        name: &str,
    ) -> Result<Option<Self>, Error> {
        let term = timeout(
            services.dispatcher.limits().home_wait,
            wait_for_term(services),
        )
        .await;
        let term = term.unwrap_or(Err(Error::TryAgain(TryAgain::NoAnswer)))?;
        let key = format!("headcount:lock:1:{name}");
        let old = expect_ready(services.presence.get(&key))?;
        if let Some(old) = old.as_deref().map(String::from_utf8_lossy)
            && !services
                .has_term_ended(old.split(' ').next().unwrap_or_default())
                .await?
        {
            return Ok(None);
        }
        let value = format!(
            "{} {} {}",
            term.name,
            services.unique_token(),
            services.me.as_str()
        );
        // Create the guard first, so that it releases the lock if the caller cancels this future.
        let mut lock = Self {
            services: Arc::clone(services),
            term,
            key,
            value,
            is_outcome_known: false,
        };
        let is_acquired = services
            .presence
            .compare_and_set(&lock.key, old.as_deref(), Some(lock.value.as_bytes()))
            .await?;
        lock.is_outcome_known = true;
        Ok((is_acquired && lock.is_held()).then_some(lock))
    }

    /// Whether this node still holds the lock.
    pub fn is_held(&self) -> bool {
        has_value(&self.services, &self.key, &self.value) && self.term.is_valid()
    }

    /// Waits until this node has lost the lock. The loss is detected within 100 ms.
    pub async fn lost(&self) {
        let mut backoff = RETRY_BACKOFF;
        while self.is_held() {
            sleep(backoff.next_span()).await;
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let (services, key, value) = (
            Arc::clone(&self.services),
            std::mem::take(&mut self.key),
            std::mem::take(&mut self.value),
        );
        let is_outcome_known = self.is_outcome_known;
        self.services.threads.node.spawn(async move || {
            let mut backoff = RETRY_BACKOFF;
            if !is_outcome_known {
                let visible = async {
                    while !has_value(&services, &key, &value) {
                        sleep(backoff.next_span()).await;
                    }
                };
                let _ = timeout(LATE_OUTCOME_TIMEOUT, visible).await;
            }
            // Home nodes older than 0.1.3 do not make the next holder wait for this holder's
            // writes.
            services.presence.shared().wait_for_replication().await;
            while has_value(&services, &key, &value)
                && services
                    .presence
                    .compare_and_set(&key, Some(value.as_bytes()), None)
                    .await
                    .is_err()
            {
                sleep(backoff.next_span()).await;
            }
        });
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

async fn wait_for_term(services: &Arc<NodeServices>) -> Result<Arc<LeaseTerm>, Error> {
    let mut backoff = RETRY_BACKOFF;
    while !services.leaving.is_cancelled() {
        if let Some(term) = services.term() {
            return Ok(term);
        }
        sleep(backoff.next_span()).await;
    }
    Err(Error::Closed)
}

fn has_value(services: &NodeServices, key: &str, value: &str) -> bool {
    expect_ready(services.presence.get(key))
        .is_ok_and(|stored| stored.is_some_and(|stored| stored == value))
}

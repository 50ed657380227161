//! Cluster-wide locks.
//!
//! A lock is a string key whose value names the lease of the holder's node. It counts as released once that lease has
//! expired, so a crashed node cannot hold a lock forever.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headcount_presence::{Error, Presence as _, TryAgain};
use tokio::time::{sleep, timeout};

use crate::game::lease::renewal::Term;
use crate::game::lease::{RETRY_BACKOFF, Site, at_once};

/// How long an attempt with an unknown outcome may still turn out to have acquired the lock.
const LATE_OUTCOME: Duration = Duration::from_mins(1);

/// A cluster-wide lock, held until this value is dropped or the node is gone.
///
/// A node that is paused or partitioned loses its locks after `detection_time` plus three seconds, so check
/// [`is_held`](Self::is_held) before each step that needs the lock.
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
    site: Arc<Site>,
    term: Arc<Term>,
    key: String,
    value: String,
    /// Whether the home node has reported the outcome of the attempt.
    is_answered: bool,
}

impl Lock {
    pub(crate) async fn wait_for(site: &Arc<Site>, name: &str) -> Result<Self, Error> {
        let mut backoff = RETRY_BACKOFF;
        loop {
            match Self::try_for(site, name).await {
                Ok(Some(lock)) => return Ok(lock),
                Ok(None) | Err(Error::TryAgain(_) | Error::OutcomeUnknown | Error::NotConfirmed { .. }) => {
                    sleep(backoff.next_span()).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub(crate) async fn try_for(site: &Arc<Site>, name: &str) -> Result<Option<Self>, Error> {
        let term = timeout(site.exchange.limits().home_wait, term_of(site)).await;
        let term = term.unwrap_or(Err(Error::TryAgain(TryAgain::NoAnswer)))?;
        let key = format!("headcount:lock:1:{name}");
        let old = at_once(site.presence.get(&key))?;
        if let Some(old) = old.as_deref().map(String::from_utf8_lossy)
            && !site.has_ended(old.split(' ').next().unwrap_or_default()).await?
        {
            return Ok(None);
        }
        let value = format!("{} {} {}", term.name, site.token(), site.me.as_str());
        // Create the guard first, so that it releases the lock if the caller cancels this future.
        let mut lock = Self { site: Arc::clone(site), term, key, value, is_answered: false };
        let is_taken = site.presence.compare_and_set(&lock.key, old.as_deref(), Some(lock.value.as_bytes())).await?;
        lock.is_answered = true;
        Ok((is_taken && lock.is_held()).then_some(lock))
    }

    /// Whether this node still holds the lock.
    pub fn is_held(&self) -> bool {
        shows(&self.site, &self.key, &self.value) && self.term.holds()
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
        let (site, key, value) =
            (Arc::clone(&self.site), std::mem::take(&mut self.key), std::mem::take(&mut self.value));
        let is_answered = self.is_answered;
        self.site.threads.of_node.spawn(async move || {
            let mut backoff = RETRY_BACKOFF;
            if !is_answered {
                let shown = async {
                    while !shows(&site, &key, &value) {
                        sleep(backoff.next_span()).await;
                    }
                };
                let _ = timeout(LATE_OUTCOME, shown).await;
            }
            // Home nodes older than 0.1.3 do not make the next holder wait for this holder's writes.
            site.presence.shared().spread().await;
            while shows(&site, &key, &value)
                && site.presence.compare_and_set(&key, Some(value.as_bytes()), None).await.is_err()
            {
                sleep(backoff.next_span()).await;
            }
        });
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").field("key", &self.key).finish_non_exhaustive()
    }
}

async fn term_of(site: &Arc<Site>) -> Result<Arc<Term>, Error> {
    let mut backoff = RETRY_BACKOFF;
    while !site.leaving.is_cancelled() {
        if let Some(term) = site.term() {
            return Ok(term);
        }
        sleep(backoff.next_span()).await;
    }
    Err(Error::Closed)
}

fn shows(site: &Site, key: &str, value: &str) -> bool {
    at_once(site.presence.get(key)).is_ok_and(|shown| shown.is_some_and(|shown| shown == value))
}

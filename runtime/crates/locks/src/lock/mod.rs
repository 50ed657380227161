//! Cluster-wide locks.
//!
//! A lock is a string key whose value names the lease of the holder's node. It counts as released
//! once that lease has expired, so a crashed node cannot hold a lock forever.
//!
//! Callers that find the lock taken wait in a [queue](super::wait_queue), in which an entry counts
//! only while its node's lease exists. An uncontended lock writes nothing to the queue.
//!
//! Every attempt and release runs on the node's thread, which [grants](grant) the lock to its caller.

mod grant;
mod holder;
mod waiters;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_presence::types::reserved_keys::{LOCK_PREFIX, LOCK_QUEUE_PREFIX};
use headcount_presence::{Error, TryAgain};

use self::grant::Caller;
use self::holder::term_of;
use self::waiters::Waiters;
use crate::lease::{LeaseTerm, Leases};
use crate::wait_queue::WaitQueue;

/// How long an attempt with an unknown outcome may still turn out to have acquired the lock.
const LATE_OUTCOME_TIMEOUT: Duration = Duration::from_mins(1);

/// How long a caller waits for its node's lease before it joins the queue without one.
const LEASE_WAIT: Duration = Duration::from_millis(250);

/// A cluster-wide lock, held until this value is dropped or the node is gone.
///
/// A node that exits loses its locks at once. One that cannot renew its lease, for example because it
/// is paused, loses them within `detection_time` plus one second. Check [`is_held`](Self::is_held)
/// before each step that needs the lock.
///
/// In a partition, only the side with the leader holds locks. If another side proceeds too, as after
/// `FORGET` or with `home_requires = "any"`, a lock can have a holder on each. When the partition
/// heals, the holder on the side that has proceeded loses it.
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
    leases: Arc<Leases>,
    term: Arc<LeaseTerm>,
    key: String,
    value: String,
    /// Whether the leader has reported the outcome of the attempt.
    is_outcome_known: bool,
}

impl Lock {
    #[doc(hidden)]
    pub async fn acquire(leases: &Arc<Leases>, name: &str) -> Result<Self, Error> {
        let mut caller = Caller::new();
        if let Ok(Ok(_)) = timeout(LEASE_WAIT, leases.wait_for_term()).await
            && let Some(outcome) = final_outcome(Self::try_for(&mut caller, leases, name).await)
        {
            return outcome;
        }
        let waiters = leases.shared_instance(name, || Waiters::new(leases, name));
        waiters.wait(caller).await
    }

    #[doc(hidden)]
    pub async fn try_acquire(leases: &Arc<Leases>, name: &str) -> Result<Option<Self>, Error> {
        leases.store.wait_for_ready().await?;
        Self::try_for(&mut Caller::new(), leases, name).await
    }

    /// Acquires the lock if it has neither a holder nor a waiter. Repeats that if the caller misses
    /// the grant.
    async fn try_for(
        caller: &mut Caller,
        leases: &Arc<Leases>,
        name: &str,
    ) -> Result<Option<Self>, Error> {
        loop {
            let term = term_or_refusal(leases).await?;
            if !seems_free(leases, name) {
                return Ok(None);
            }
            if WaitQueue::waiting(leases, &queue_key(name))
                .any(|entry| leases.is_lease_visible(&entry.term))
            {
                // The waiter may be paused, which shows only once it owes a confirmation.
                leases.store.request_acks();
                return Ok(None);
            }
            let (mut sender, receiver) = caller.channel();
            let owner = Arc::clone(leases);
            let name = name.to_owned();
            leases.node_thread.spawn(async move || {
                let outcome = tokio::select! {
                    biased;
                    () = sender.cancelled() => return,
                    outcome = Self::take_if_free(&owner, term, &name) => outcome,
                };
                drop(sender.send(outcome).await);
            });
            // The sender is dropped when the node stops.
            let Some(grant) = receiver.await.unwrap_or(Err(Error::Closed))? else {
                return Ok(None);
            };
            if let Some(lock) = caller.claim(&grant) {
                return Ok(Some(lock));
            }
        }
    }

    /// Acquires the lock if it has no holder, regardless of waiters.
    async fn take_if_free(
        leases: &Arc<Leases>,
        term: Arc<LeaseTerm>,
        name: &str,
    ) -> Result<Option<Self>, Error> {
        let key = lock_key(name);
        let (old, held_by) =
            (leases.store).read(|view| (view.get(key.as_bytes()), holder::current(view, &key)));
        let old = old?;
        if let Some(held_by) = &held_by
            && !leases.has_term_ended(term_of(held_by)).await?
        {
            return Ok(None);
        }
        let value = holder::new_value(leases, &term);
        leases.locks.lock().insert(value.clone(), key.clone());
        holder::start_reassertions(leases);
        // Create the guard first, so that it releases the lock if the caller cancels this future.
        let mut lock = Self {
            leases: Arc::clone(leases),
            term,
            key,
            value,
            is_outcome_known: false,
        };
        let is_acquired = leases
            .store
            .compare_and_set(&lock.key, old.as_deref(), Some(lock.value.as_bytes()))
            .await?;
        lock.is_outcome_known = true;
        Ok((is_acquired && lock.is_held()).then_some(lock))
    }

    /// Whether this node still holds the lock.
    pub fn is_held(&self) -> bool {
        has_value(&self.leases, &self.key, &self.value) && self.term.is_valid()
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
        let (leases, key, value) = (
            Arc::clone(&self.leases),
            std::mem::take(&mut self.key),
            std::mem::take(&mut self.value),
        );
        leases.locks.lock().remove(&value);
        let is_outcome_known = self.is_outcome_known;
        self.leases.node_thread.spawn(async move || {
            let mut backoff = RETRY_BACKOFF;
            if !is_outcome_known {
                let visible = async {
                    while !has_value(&leases, &key, &value) {
                        sleep(backoff.next_span()).await;
                    }
                };
                let _ = timeout(LATE_OUTCOME_TIMEOUT, visible).await;
            }
            holder::replace(&leases, &key, &value, None).await;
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

/// Waits for this node's lease for at most `home_wait`, and not at all while there can be no leader.
async fn term_or_refusal(leases: &Arc<Leases>) -> Result<Arc<LeaseTerm>, Error> {
    let waiting = async {
        loop {
            leases.store.check_majority()?;
            if let Ok(term) = timeout(LEASE_WAIT, leases.wait_for_term()).await {
                return term;
            }
        }
    };
    let term = timeout(leases.home_wait, waiting).await;
    term.unwrap_or(Err(Error::TryAgain(TryAgain::NoAnswer)))
}

/// Returns the outcome of an attempt, or `None` if the caller should keep waiting.
fn final_outcome(attempt: Result<Option<Lock>, Error>) -> Option<Result<Lock, Error>> {
    match attempt {
        Err(Error::TryAgain(_) | Error::OutcomeUnknown | Error::NotConfirmed { .. }) => None,
        attempt => attempt.transpose(),
    }
}

fn lock_key(name: &str) -> String {
    format!("{LOCK_PREFIX}{name}")
}

fn queue_key(name: &str) -> String {
    format!("{LOCK_QUEUE_PREFIX}{name}")
}

/// Whether the local replica shows no holder with a lease.
fn seems_free(leases: &Leases, name: &str) -> bool {
    let key = lock_key(name);
    let value = leases.store.read(|view| holder::current(view, &key));
    value.is_none_or(|value| !leases.is_lease_visible(term_of(&value)))
}

fn has_value(leases: &Leases, key: &str, value: &str) -> bool {
    let held_by = leases.store.read(|view| holder::current(view, key));
    held_by.is_some_and(|it| it == value)
}

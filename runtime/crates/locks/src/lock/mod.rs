//! Cluster-wide locks.
//!
//! A lock is a string key whose value names the lease of the holder's node. It counts as released
//! once that lease has expired, so a crashed node cannot hold a lock forever.
//!
//! Callers that find the lock taken wait in a [queue](super::wait_queue), in which an entry counts
//! only while its node's lease exists. An uncontended lock writes nothing to the queue.
//!
//! Every attempt and release runs on the node's thread, which [grants](grant) the lock to its caller.
//!
//! With `any`, an acquisition whose reply is lost in a partition can run on both sides. The holder
//! releases its own side's copy, and the heal brings back the other. So a node that has used locks
//! watches them, and releases each of its values that no [`Lock`] holds.

mod grant;
mod waiters;

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_presence::types::reserved_keys::{LOCK_PREFIX, LOCK_QUEUE_PREFIX};
use headcount_presence::{Error, TryAgain, Watch, WatchEvent};

use self::grant::Caller;
use self::waiters::Waiters;
use crate::lease::{LeaseTerm, Leases};
use crate::wait_queue::WaitQueue;

/// How long an attempt with an unknown outcome may still turn out to have acquired the lock.
const LATE_OUTCOME_TIMEOUT: Duration = Duration::from_mins(1);

/// With `any`, how long a release waits for the home node before it becomes an ordinary write.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a caller waits for its node's lease before it joins the queue without one.
const LEASE_WAIT: Duration = Duration::from_millis(250);

/// How many changes to locks are queued. Beyond it, the node scans all its keys for locks.
const MAX_QUEUED_CHANGES: usize = 65_536;

/// A cluster-wide lock, held until this value is dropped or the node is gone.
///
/// A node that cannot renew its lease, for example because it is paused, loses its locks. That
/// takes at most `detection_time` plus one second with `home_requires = "majority"`, and plus three
/// with `"any"`. Check [`is_held`](Self::is_held) before each step that needs the lock.
///
/// In a partition with `"majority"`, only the side with most voters holds locks. With `"any"`, each
/// side renews its own leases, so a lock can have a holder on each side until the partition heals.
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
    /// Whether the home node has reported the outcome of the attempt.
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
            let term = timeout(leases.home_wait, leases.wait_for_term()).await;
            let term = term.unwrap_or(Err(Error::TryAgain(TryAgain::NoAnswer)))?;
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
        let old = leases.store.get(&key)?;
        if let Some(old) = &old
            && !leases.has_term_ended(term_of(old)).await?
        {
            return Ok(None);
        }
        let value = format!(
            "{} {} {}",
            term.name,
            leases.unique_token(),
            leases.me.as_str()
        );
        watch_for_orphans(leases);
        leases.locks.lock().values.insert(value.clone());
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

    /// Like a drop, but with `any` by an ordinary write, which shares its packets with the holder's
    /// last ones. A node may then see the release before the home node does, and fail one attempt.
    #[doc(hidden)]
    pub fn release_locally(self) {
        let store = &self.leases.store;
        if !self.leases.requires_majority() {
            // After a failure, the drop tries again.
            drop(store.write(|it| it.del_if_equal(self.key.as_bytes(), self.value.as_bytes())));
        }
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
        leases.locks.lock().values.remove(&value);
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
            release(&leases, &key, &value).await;
        });
    }
}

async fn release(leases: &Leases, key: &str, value: &str) {
    let store = &leases.store;
    let mut backoff = RETRY_BACKOFF;
    while has_value(leases, key, value) {
        let on_home = store.compare_and_set(key, Some(value.as_bytes()), None);
        let outcome = if leases.requires_majority() {
            on_home.await.map(drop)
        } else {
            // This node may keep its lease although it cannot reach the lock's home node. Peers relay
            // an ordinary deletion, which removes no value that this node has not seen.
            drop(timeout(RELEASE_TIMEOUT, on_home).await);
            store.write(|writer| writer.del_if_equal(key.as_bytes(), value.as_bytes()))
        };
        if outcome.is_ok() {
            return;
        }
        sleep(backoff.next_span()).await;
    }
}

/// Starts [`release_orphans`] once. Beyond `max_watches`, the next acquisition tries again.
fn watch_for_orphans(leases: &Arc<Leases>) {
    let (mut locks, prefix) = (leases.locks.lock(), LOCK_PREFIX.as_bytes());
    if !locks.is_watched
        && !leases.requires_majority()
        && let Ok(watch) = (leases.store).watch_prefix_with_queue(prefix, MAX_QUEUED_CHANGES)
    {
        locks.is_watched = true;
        let weak = Arc::downgrade(leases);
        (leases.node_thread).spawn(async move || release_orphans(weak, watch).await);
    }
}

/// Releases each value of this node that appears although no [`Lock`] holds it.
async fn release_orphans(leases: Weak<Leases>, mut watch: Watch) {
    while let Some(event) = watch.recv().await
        && let Some(leases) = leases.upgrade()
    {
        let changes = match event {
            WatchEvent::Change(change) => vec![change],
            _ => watch.current().unwrap_or_default(),
        };
        for change in changes {
            let [key, value] = [change.key, change.new.unwrap_or_default()]
                .map(|it| String::from_utf8_lossy(&it).into_owned());
            if value
                .split(' ')
                .nth(1)
                .is_some_and(|it| leases.is_own_token(it))
                && !leases.locks.lock().values.contains(&value)
            {
                let owner = Arc::clone(&leases);
                (leases.node_thread).spawn(async move || release(&owner, &key, &value).await);
            }
        }
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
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
    let value = leases.store.get(lock_key(name)).ok().flatten();
    value.is_none_or(|value| !leases.is_lease_visible(term_of(&value)))
}

/// The holder's term in a lock's value.
fn term_of(value: &[u8]) -> &str {
    let value = str::from_utf8(value).unwrap_or_default();
    value.split(' ').next().unwrap_or_default()
}

fn has_value(leases: &Leases, key: &str, value: &str) -> bool {
    leases
        .store
        .get(key)
        .is_ok_and(|stored| stored.is_some_and(|stored| stored == value))
}

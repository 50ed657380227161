//! Blocking commands other than list pops, such as `BLMOVE` and `XREAD`.
//!
//! Such a command first runs without blocking. If it finds nothing, the client's own node waits
//! until a key changes in its replica, and executes the command again. The primary therefore keeps
//! no state for blocked clients, and a failover does not disturb them.
//!
//! A change wakes only the first waiter of a key on each node, which wakes the next when it leaves.
//! So an element costs a constant number of attempts per node, however many clients wait.
//!
//! Lock order: take the lock on the table of waiters before the state lock.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::context::Args;
use crate::ServerState;
use crate::protocol::error::RespResult;
use crate::store::Watch;

/// How often a reader of streams checks whether its node has finished loading a snapshot.
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What a command that found nothing waits for.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Blocked {
    keys: Vec<Bytes>,
    /// Zero means no timeout.
    timeout: Duration,
    wakes_all: bool,
    is_on_streams: bool,
    /// The arguments to replace in further attempts, by their index after the command name.
    pub(crate) replaced_args: Vec<(usize, Bytes)>,
}

impl Blocked {
    pub(crate) fn new(keys: Args<'_>, timeout: Duration) -> Self {
        Self {
            keys: keys.iter().map(|key| Bytes::copy_from_slice(key)).collect(),
            timeout,
            wakes_all: false,
            is_on_streams: false,
            replaced_args: Vec::new(),
        }
    }

    /// Marks a command that removes nothing, so that every such waiter can get the same change.
    pub(crate) fn wake_all(self) -> Self {
        Self {
            wakes_all: true,
            ..self
        }
    }

    /// Marks a command that waits for streams. Keys of other types do not wake it, and it does not
    /// run again while the node is loading a snapshot.
    pub(crate) fn on_streams(self) -> Self {
        Self {
            is_on_streams: true,
            ..self
        }
    }

    /// Replaces an argument in further attempts. The first one after the command name has index 0.
    pub(crate) fn replace_arg(mut self, index: usize, value: impl Into<Bytes>) -> Self {
        self.replaced_args.push((index, value.into()));
        self
    }
}

/// The blocked clients of this node, by key.
#[derive(Default)]
pub(crate) struct Waiters {
    queues: Mutex<BTreeMap<Bytes, KeyQueue>>,
    last_id: AtomicU64,
}

struct KeyQueue {
    /// The waiters that remove what they get, in order of arrival.
    consumers: BTreeMap<u64, Arc<Notify>>,
    readers: BTreeMap<u64, Arc<Notify>>,
    _watcher: AbortOnDropHandle<()>,
}

impl KeyQueue {
    fn wake_first_consumer(&self) {
        if let Some(first) = self.consumers.values().next() {
            first.notify_one();
        }
    }
}

/// A client's position in the queues of its keys, which it keeps from one attempt to the next.
pub(crate) struct Waiter {
    server: Arc<ServerState>,
    id: u64,
    keys: Vec<Bytes>,
    is_on_streams: bool,
    deadline: Option<Instant>,
    changed: Arc<Notify>,
}

impl Waiter {
    /// Joins the queues.
    ///
    /// # Errors
    /// If the node has reached `max_watches`.
    pub(crate) fn new(server: &Arc<ServerState>, blocked: Blocked) -> RespResult<Self> {
        let waiter = Self {
            server: Arc::clone(server),
            id: server.waiters.last_id.fetch_add(1, Ordering::Relaxed),
            keys: blocked.keys,
            is_on_streams: blocked.is_on_streams,
            deadline: Instant::now()
                .checked_add(blocked.timeout)
                .filter(|_| !blocked.timeout.is_zero()),
            changed: Arc::default(),
        };
        waiter.enqueue(blocked.wakes_all)?;
        // A key may have changed since the attempt.
        waiter.changed.notify_one();
        Ok(waiter)
    }

    fn enqueue(&self, is_reader: bool) -> RespResult {
        let mut queues = self.server.waiters.queues.lock();
        for key in &self.keys {
            let queue = match queues.entry(key.clone()) {
                Entry::Occupied(queue) => queue.into_mut(),
                Entry::Vacant(slot) => {
                    let watch = self.server.presence.watch_with_queue(key, 1)?;
                    let watcher = wake_on_change(Arc::downgrade(&self.server), key.clone(), watch);
                    slot.insert(KeyQueue {
                        consumers: BTreeMap::new(),
                        readers: BTreeMap::new(),
                        _watcher: AbortOnDropHandle::new(tokio::spawn(watcher)),
                    })
                }
            };
            let waiters = if is_reader {
                &mut queue.readers
            } else {
                &mut queue.consumers
            };
            waiters.insert(self.id, Arc::clone(&self.changed));
        }
        Ok(())
    }

    /// Waits until another attempt may succeed. Returns `false` at the timeout.
    pub(crate) async fn wait(&self) -> bool {
        let has_data = async {
            if self.awaits_snapshot() {
                self.changed.notify_one();
            }
            loop {
                self.changed.notified().await;
                while self.awaits_snapshot() {
                    tokio::time::sleep(LOADING_POLL_INTERVAL).await;
                }
                if self.server.store.read(|store| {
                    self.keys
                        .iter()
                        .filter_map(|key| store.type_name(key))
                        .any(|key_type| !self.is_on_streams || key_type == "stream")
                }) {
                    return;
                }
            }
        };
        let Some(deadline) = self.deadline else {
            has_data.await;
            return true;
        };
        Instant::now() < deadline && timeout_at(deadline, has_data).await.is_ok()
    }

    fn awaits_snapshot(&self) -> bool {
        let shared = &self.server.store;
        self.is_on_streams && shared.read(|store| store.is_incomplete())
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut queues = self.server.waiters.queues.lock();
        for key in &self.keys {
            let Some(queue) = queues.get_mut(key) else {
                continue;
            };
            queue.readers.remove(&self.id);
            if queue.consumers.remove(&self.id).is_some() {
                queue.wake_first_consumer();
            }
            if queue.consumers.is_empty() && queue.readers.is_empty() {
                queues.remove(key);
            }
        }
    }
}

async fn wake_on_change(server: Weak<ServerState>, key: Bytes, mut watch: Watch) {
    while watch.next().await.is_some()
        && let Some(server) = server.upgrade()
    {
        if let Some(queue) = server.waiters.queues.lock().get(&key) {
            queue.wake_first_consumer();
            queue
                .readers
                .values()
                .for_each(|reader| reader.notify_one());
        }
    }
}

//! Cluster-wide locks. Each is owned by a stream's task, and released when that stream ends.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

use headcount::Lock;
use napi_derive::napi;

use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::js_values::{CodedError, ReturnValue};
use crate::bridge::thread_tables::{Table, clear};
use crate::commands::error_event;
use crate::nodes::lookup;
use crate::streams::{end_stream, spawn_stream_on};

/// Set once the stream's task has its lock.
type Slot = Arc<OnceLock<Weak<Lock>>>;

thread_local! {
    static LOCKS: Table<HashMap<CallId, Slot>> = Table::default();
}

/// Acquires a lock. The stream's result is 1 if it did, and the stream ends when the lock is lost.
#[napi]
pub fn lock(node_index: u32, name: String, waits: bool, stream: CallId) -> Result<(), CodedError> {
    let (node, queue) = lookup(node_index)?;
    let slot = LOCKS.with_borrow_mut(|locks| Arc::clone(locks.entry(stream).or_default()));
    let runtime = node.runtime().clone();
    spawn_stream_on(stream, &Arc::clone(&queue), &runtime, async move {
        let acquired = if waits {
            node.lock(name).await.map(Some)
        } else {
            node.try_lock(name).await
        };
        drop(node);
        let Ok(Some(lock)) = acquired else {
            let refused = QueuedEvent::Reply(ReturnValue::Number(0.0));
            queue.push(stream, acquired.err().as_ref().map_or(refused, error_event));
            return Ok(());
        };
        let lock = Arc::new(lock);
        slot.get_or_init(|| Arc::downgrade(&lock));
        queue.push(stream, QueuedEvent::Reply(ReturnValue::Number(1.0)));
        lock.lost().await;
        Ok(())
    });
    Ok(())
}

/// Whether a lock is still held.
#[napi]
pub fn is_lock_held(stream: CallId) -> bool {
    let lock = LOCKS.with_borrow(|locks| locks.get(&stream)?.get()?.upgrade());
    lock.is_some_and(|it| it.is_held())
}

/// Releases a lock, or stops waiting for it.
#[napi]
pub fn release_lock(stream: CallId) {
    LOCKS.with_borrow_mut(|locks| locks.remove(&stream));
    end_stream(stream);
}

/// Empties the table when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&LOCKS);
}

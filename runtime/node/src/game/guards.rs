//! Locks and player sessions. Each is owned by a stream's task, and released when that stream ends.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use headcount::players::PlayerSession;
use headcount::{DisconnectReason, Lock};
use napi_derive::napi;

use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::js_values::{CodedError, Data, ReturnValue, command_error};
use crate::bridge::thread_tables::{Table, clear};
use crate::nodes::lookup;
use crate::streams::{end_stream, spawn_stream_on};

enum Guard {
    Lock(Weak<Lock>),
    Session(Weak<PlayerSession>),
}

/// Set once the stream's task has its guard.
type Slot = Arc<OnceLock<Guard>>;

thread_local! {
    static GUARDS: Table<HashMap<CallId, Slot>> = Table::default();
}

fn add_slot(stream: CallId) -> Slot {
    GUARDS.with_borrow_mut(|guards| Arc::clone(guards.entry(stream).or_default()))
}

fn slot_of(stream: CallId) -> Slot {
    GUARDS.with_borrow(|guards| guards.get(&stream).cloned().unwrap_or_default())
}

/// Acquires a lock. The stream's result is 1 if it did, and the stream ends when the lock is lost.
#[napi]
pub fn lock(node_index: u32, name: String, waits: bool, stream: CallId) -> Result<(), CodedError> {
    let (node, queue) = lookup(node_index)?;
    let slot = add_slot(stream);
    let runtime = node.runtime().clone();
    spawn_stream_on(stream, &Arc::clone(&queue), &runtime, async move {
        let acquired = if waits {
            node.lock(name).await.map(Some)
        } else {
            node.try_lock(name).await
        };
        drop(node);
        let Some(lock) = acquired.map_err(|error| command_error(&error))? else {
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Number(0.0)));
            return Ok(());
        };
        let lock = Arc::new(lock);
        slot.get_or_init(|| Guard::Lock(Arc::downgrade(&lock)));
        queue.push(stream, QueuedEvent::Reply(ReturnValue::Number(1.0)));
        lock.lost().await;
        Ok(())
    });
    Ok(())
}

/// Logs in. The stream has an item if a later login replaces the session, and then ends.
#[napi]
pub fn login(
    node_index: u32,
    account: String,
    status: Data,
    stream: CallId,
) -> Result<(), CodedError> {
    let (node, queue) = lookup(node_index)?;
    let slot = add_slot(stream);
    let players = node.players();
    let status = Bytes::from(status);
    spawn_stream_on(stream, &Arc::clone(&queue), node.runtime(), async move {
        let session = Box::pin(players.login(account, status)).await;
        let session = Arc::new(session.map_err(|error| command_error(&error))?);
        slot.get_or_init(|| Guard::Session(Arc::downgrade(&session)));
        queue.push(stream, QueuedEvent::Reply(ReturnValue::Number(1.0)));
        if session.ended().await == DisconnectReason::Replaced {
            queue.push(stream, QueuedEvent::Item(ReturnValue::Null));
        }
        Ok(())
    });
    Ok(())
}

/// Replaces a session's status. Does nothing once the session has ended.
#[napi]
pub fn set_status(stream: CallId, status: Data) -> Result<(), CodedError> {
    if let Some(Guard::Session(session)) = slot_of(stream).get()
        && let Some(session) = session.upgrade()
    {
        let written = session.set_status(Bytes::from(status));
        written.map_err(|error| command_error(&error))?;
    }
    Ok(())
}

/// Whether a lock is still held, or a session is still current.
#[napi]
pub fn is_guard_valid(stream: CallId) -> bool {
    match slot_of(stream).get() {
        Some(Guard::Lock(lock)) => lock.upgrade().is_some_and(|it| it.is_held()),
        Some(Guard::Session(session)) => session.upgrade().is_some_and(|it| it.is_current()),
        None => false,
    }
}

/// Releases a lock or ends a session.
#[napi]
pub fn release_guard(stream: CallId) {
    GUARDS.with_borrow_mut(|guards| guards.remove(&stream));
    end_stream(stream);
}

/// Empties the table when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&GUARDS);
}

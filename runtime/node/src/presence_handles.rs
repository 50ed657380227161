//! Presence handles, which JavaScript refers to by number. Each JavaScript thread has its own table
//! of handles.

use std::sync::Arc;

use futures::future::Either;
use headcount::{
    Ack, AnyPresence, ClusterPresence, Error, Presence as _, RedisCallKind, RedisPresence,
};
use napi_derive::napi;
use slab::Slab;
use tokio::runtime::Handle as Runtime;

use crate::bridge::event_queue::EventQueue;
use crate::bridge::js_values::{CodedError, closed_error, unsupported_error};
use crate::bridge::thread_tables::{Table, clear};
use crate::nodes::LEFT_MESSAGE;

#[derive(Clone)]
pub(crate) struct Handle {
    pub(crate) presence: AnyPresence,
    pub(crate) queue: Arc<EventQueue>,
    /// The node's runtime, on whose thread replies and messages arrive.
    pub(crate) runtime: Runtime,
    /// Whether values are returned as bytes instead of strings.
    pub(crate) is_raw: bool,
    pub(crate) owner: Owner,
}

/// The owner of the entries that a handle writes.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Owner {
    Shared,
    Node,
    /// Each clone of the handle's presence keeps it open.
    Session,
}

impl Handle {
    /// The presence for work that writes no ephemeral entry, and may outlast the handle's session.
    pub(crate) fn without_session(&self) -> AnyPresence {
        if self.owner == Owner::Session {
            self.presence.owned()
        } else {
            self.presence.clone()
        }
    }

    pub(crate) fn cluster(&self) -> Result<&ClusterPresence, CodedError> {
        self.presence.cluster().ok_or_else(unsupported_error)
    }

    /// For a write whose result is returned synchronously, also while the peers fall behind.
    pub(crate) fn never_waiting(&self) -> Result<ClusterPresence, CodedError> {
        Ok(self.cluster()?.before_ready())
    }

    /// Makes a call on Redis follow the node's earlier ones. In a cluster, JavaScript keeps that order.
    pub(crate) fn in_order<T, F: Future<Output = Result<T, Error>>>(
        &self,
        kind: RedisCallKind,
        call: F,
    ) -> impl Future<Output = Result<T, Error>> + use<T, F> {
        in_order(self.presence.redis(), kind, call)
    }
}

pub(crate) fn in_order<T, F: Future<Output = Result<T, Error>>>(
    redis: Option<&RedisPresence>,
    kind: RedisCallKind,
    call: F,
) -> impl Future<Output = Result<T, Error>> + use<T, F> {
    match redis {
        None => Either::Left(call),
        // Boxed, so that a cluster's future stays small.
        Some(redis) => Either::Right(Box::pin(redis.in_order(kind, call))),
    }
}

thread_local! {
    /// A handle is `None` once its node has released it, so that its number is not reused.
    static HANDLES: Table<Slab<Option<Handle>>> = Table::default();
}

pub(crate) fn add(handle: Handle) -> u32 {
    HANDLES.with_borrow_mut(|handles| handles.insert(Some(handle)) as u32)
}

/// Calls `action` with the handle. Fails if the handle has been ended.
pub(crate) fn with_handle<R>(
    handle_id: u32,
    action: impl FnOnce(&Handle) -> Result<R, CodedError>,
) -> Result<R, CodedError> {
    HANDLES.with_borrow(|handles| match handles.get(handle_id as usize) {
        Some(Some(handle)) => action(handle),
        Some(None) => Err(closed_error(LEFT_MESSAGE)),
        None => Err(closed_error("this handle has been closed")),
    })
}

/// Ends something, and leaves its frames for the next call or for [`send_deferred`]. A player who changes
/// rooms then costs each peer one packet instead of three.
pub(crate) fn end_deferred<R>(handle_id: u32, end: impl FnOnce() -> R) -> R {
    match with_handle(handle_id, |it| Ok(it.presence.cluster().cloned())) {
        Ok(Some(presence)) => presence.shared().without_wake(end),
        Ok(None) | Err(_) => end(),
    }
}

/// Sends what [`end_deferred`] has left.
#[napi]
pub fn send_deferred(handle_id: u32) {
    // A node that has stopped has nothing to send.
    drop(with_handle(handle_id, |handle| {
        handle.cluster().map(|it| it.shared().wake())
    }));
}

/// Whether calls on data wait, because the node is not ready.
#[napi]
pub fn holds_calls(handle_id: u32) -> bool {
    let is_early = |it: &Handle| Ok(it.presence.cluster().is_some_and(ClusterPresence::is_early));
    with_handle(handle_id, is_early).unwrap_or(false)
}

/// Derives an `owned`, `session`, `atomic` or `raw` handle.
#[napi]
pub fn derive(handle_id: u32, kind: String) -> Result<u32, CodedError> {
    let derived = with_handle(handle_id, |handle| {
        let (presence, owner) = match kind.as_str() {
            "owned" => (handle.presence.owned(), Owner::Node),
            "session" => (handle.presence.session(), Owner::Session),
            "atomic" => (handle.presence.atomic(), handle.owner),
            _ => (handle.presence.clone(), handle.owner),
        };
        Ok(Handle {
            presence,
            is_raw: handle.is_raw || kind == "raw",
            owner,
            ..handle.clone()
        })
    })?;
    Ok(add(derived))
}

/// Derives a handle whose writes wait for acknowledgements from `nodes` peers: `0` means all, `-1`
/// a majority, and `-2` none.
#[napi]
pub fn acknowledged(handle_id: u32, nodes: i32, milliseconds: f64) -> Result<u32, CodedError> {
    let ack = match nodes {
        0 => Ack::All,
        -1 => Ack::Majority,
        ..-1 => Ack::Local,
        count => Ack::Peers(count as usize),
    };
    let timeout = crate::bridge::js_values::timeout_from_millis(milliseconds);
    let derived = with_handle(handle_id, |handle| {
        Ok(Handle {
            presence: handle.presence.acknowledged(ack, timeout),
            ..handle.clone()
        })
    })?;
    Ok(add(derived))
}

/// Drops a handle. A session's ephemeral entries are removed with its last handle.
#[napi]
pub fn end_handle(handle_id: u32) {
    let handle = HANDLES.with_borrow_mut(|handles| handles.try_remove(handle_id as usize));
    let session = handle.flatten().filter(|it| it.owner == Owner::Session);
    if let Some(redis) = session.as_ref().and_then(|it| it.presence.redis()) {
        redis.begin_ending();
    }
}

/// On Redis, makes later calls wait for the removal of the entries of the sessions that have ended.
#[napi]
pub fn follow_ended_sessions(handle_id: u32) {
    // A node that has stopped has no later calls.
    drop(with_handle(handle_id, |handle| {
        Ok((handle.presence.redis()).map(RedisPresence::order_after_removals))
    }));
}

/// Drops the handles of a node on Redis that has stopped, which would keep its connections open.
pub(crate) fn drop_handles_of(node: &Arc<EventQueue>) {
    HANDLES.with_borrow_mut(|handles| {
        for (_, handle) in handles.iter_mut() {
            handle.take_if(|it| Arc::ptr_eq(&it.queue, node));
        }
    });
}

/// Drops all handles when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&HANDLES);
}

//! Presence handles, which JavaScript refers to by number. Each JavaScript thread has its own table
//! of handles.

use std::sync::Arc;

use headcount::{Ack, ClusterPresence, Presence as _};
use napi_derive::napi;
use slab::Slab;
use tokio::runtime::Handle as Runtime;

use crate::bridge::event_queue::EventQueue;
use crate::bridge::js_values::{CodedError, closed_error};
use crate::bridge::thread_tables::{Table, clear};

#[derive(Clone)]
pub(crate) struct Handle {
    pub(crate) presence: ClusterPresence,
    pub(crate) queue: Arc<EventQueue>,
    /// The node's runtime, on whose thread replies and messages arrive.
    pub(crate) runtime: Runtime,
    /// Whether values are returned as bytes instead of strings.
    pub(crate) is_raw: bool,
    /// Whether each clone of `presence` keeps a session open.
    pub(crate) is_session: bool,
}

impl Handle {
    /// The presence for work that writes no ephemeral entry, and may outlast the handle's session.
    pub(crate) fn without_session(&self) -> ClusterPresence {
        if self.is_session {
            self.presence.owned()
        } else {
            self.presence.clone()
        }
    }
}

thread_local! {
    static HANDLES: Table<Slab<Handle>> = Table::default();
}

pub(crate) fn add(handle: Handle) -> u32 {
    HANDLES.with_borrow_mut(|handles| handles.insert(handle) as u32)
}

/// Calls `action` with the handle. Fails if the handle has been ended.
pub(crate) fn with_handle<R>(
    handle_id: u32,
    action: impl FnOnce(&Handle) -> Result<R, CodedError>,
) -> Result<R, CodedError> {
    HANDLES.with_borrow(|handles| match handles.get(handle_id as usize) {
        Some(handle) => action(handle),
        None => Err(closed_error("this handle has been closed")),
    })
}

/// Derives an `owned`, `session`, `atomic` or `raw` handle.
#[napi]
pub fn derive(handle_id: u32, kind: String) -> Result<u32, CodedError> {
    let derived = with_handle(handle_id, |handle| {
        let presence = match kind.as_str() {
            "owned" => handle.presence.owned(),
            "session" => handle.presence.session(),
            "atomic" => handle.presence.atomic(),
            _ => handle.presence.clone(),
        };
        Ok(Handle {
            presence,
            is_raw: handle.is_raw || kind == "raw",
            is_session: kind == "session" || handle.is_session && kind != "owned",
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
    drop(handle);
}

/// Drops all handles when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&HANDLES);
}

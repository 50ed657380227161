//! Presence handles, which JavaScript refers to by number. Each JavaScript thread has its own table.

use std::sync::Arc;

use headcount::{Ack, ClusterPresence, Presence as _};
use napi_derive::napi;
use tokio::runtime::Handle as Runtime;

use crate::data::{Failure, closed};
use crate::mail::Mail;
use crate::table::{Table, empty};

#[derive(Clone)]
pub(crate) struct Handle {
    pub(crate) presence: ClusterPresence,
    pub(crate) mail: Arc<Mail>,
    /// The node's runtime, on whose thread replies and messages arrive.
    pub(crate) thread: Runtime,
    /// Whether values are returned as bytes instead of strings.
    pub(crate) is_raw: bool,
}

thread_local! {
    static HANDLES: Table<Vec<Option<Handle>>> = Table::default();
}

pub(crate) fn add(handle: Handle) -> u32 {
    HANDLES.with_borrow_mut(|handles| {
        let free = handles.iter().position(Option::is_none);
        let place = free.unwrap_or(handles.len());
        match free {
            Some(free) => handles[free] = Some(handle),
            None => handles.push(Some(handle)),
        }
        place as u32
    })
}

/// Calls `ask` with the handle. Fails if the handle has been ended.
pub(crate) fn with<R>(number: u32, ask: impl FnOnce(&Handle) -> Result<R, Failure>) -> Result<R, Failure> {
    HANDLES.with_borrow(|handles| match handles.get(number as usize) {
        Some(Some(handle)) => ask(handle),
        _ => Err(closed("this handle has been closed")),
    })
}

/// Derives an `owned`, `session`, `atomic` or `raw` handle.
#[napi]
pub fn derive(number: u32, kind: String) -> Result<u32, Failure> {
    let made = with(number, |handle| {
        let presence = match kind.as_str() {
            "owned" => handle.presence.owned(),
            "session" => handle.presence.session(),
            "atomic" => handle.presence.atomic(),
            _ => handle.presence.clone(),
        };
        Ok(Handle { presence, is_raw: handle.is_raw || kind == "raw", ..handle.clone() })
    })?;
    Ok(add(made))
}

/// Derives a handle whose writes wait for acknowledgements from `nodes` peers: `0` means all, `-1` a majority.
#[napi]
pub fn acknowledged(number: u32, nodes: i32, milliseconds: f64) -> Result<u32, Failure> {
    let ack = match nodes {
        0 => Ack::All,
        ..0 => Ack::Majority,
        count => Ack::Peers(count as usize),
    };
    let within = crate::data::within(milliseconds);
    let made =
        with(number, |handle| Ok(Handle { presence: handle.presence.acknowledged(ack, within), ..handle.clone() }))?;
    Ok(add(made))
}

/// Drops a handle. A session's ephemeral entries are removed with its last handle.
#[napi]
pub fn end_handle(number: u32) {
    let handle = HANDLES.with_borrow_mut(|handles| handles.get_mut(number as usize).and_then(Option::take));
    drop(handle);
}

/// Drops all handles when this JavaScript thread exits.
pub(crate) fn end_all() {
    empty(&HANDLES);
}

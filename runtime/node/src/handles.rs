//! Presences by the numbers that JavaScript has for them. Each thread of JavaScript has its own.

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
    /// The node's own thread, where answers and messages arrive.
    pub(crate) thread: Runtime,
    /// Whether values come back as bytes instead of text.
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

/// Lets `ask` look at a handle.
pub(crate) fn with<R>(number: u32, ask: impl FnOnce(&Handle) -> Result<R, Failure>) -> Result<R, Failure> {
    HANDLES.with_borrow(|handles| match handles.get(number as usize) {
        Some(Some(handle)) => ask(handle),
        _ => Err(closed("this handle has been ended")),
    })
}

/// Makes another handle of one: `owned`, `session`, `homed` or `raw`.
#[napi]
pub fn derive(number: u32, kind: String) -> Result<u32, Failure> {
    let made = with(number, |handle| {
        let presence = match kind.as_str() {
            "owned" => handle.presence.owned(),
            "session" => handle.presence.session(),
            "homed" => handle.presence.homed(),
            _ => handle.presence.clone(),
        };
        Ok(Handle { presence, is_raw: handle.is_raw || kind == "raw", ..handle.clone() })
    })?;
    Ok(add(made))
}

/// Makes a handle whose writes return when `nodes` other nodes have them; `0` stands for all, `-1` for a majority.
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

/// Ends a handle. The rows of a session leave with it.
#[napi]
pub fn end_handle(number: u32) {
    let handle = HANDLES.with_borrow_mut(|handles| handles.get_mut(number as usize).and_then(Option::take));
    drop(handle);
}

/// This thread of JavaScript ends.
pub(crate) fn end_all() {
    empty(&HANDLES);
}

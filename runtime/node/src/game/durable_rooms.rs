//! Hosts of durable Colyseus rooms. JavaScript refers to a host by the number of its event stream,
//! and to a room by the number that the host gave it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use headcount::actors::durable_rooms::{
    DurableRoom, DurableRooms, RoomEvent, RoomExit, RoomOptions, RoomStatus,
};
use napi_derive::napi;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::RUNTIME;
use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::js_values::{CodedError, Data, ReturnValue, closed_error, timeout_from_millis};
use crate::bridge::thread_tables::{Table, clear};
use crate::game::actors::actor_error;
use crate::nodes::{LEFT_MESSAGE, lookup};
use crate::streams::spawn_stream_on;

/// How long an exiting process waits for its last writes to reach its peers and its disk.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

struct Host {
    node: u32,
    handle: DurableRooms,
    rooms: Mutex<HashMap<i64, DurableRoom>>,
}

thread_local! {
    static HOSTS: Table<HashMap<CallId, Arc<Host>>> = Table::default();
}

fn host_of(host: CallId) -> Result<Arc<Host>, CodedError> {
    let found = HOSTS.with_borrow(|hosts| hosts.get(&host).cloned());
    found.ok_or_else(|| closed_error(LEFT_MESSAGE))
}

/// Returns `None` if the room has exited.
fn with_room<R>(host: CallId, room: i64, action: impl FnOnce(&DurableRoom) -> R) -> Option<R> {
    HOSTS.with_borrow(|hosts| hosts.get(&host)?.rooms.lock().get(&room).map(action))
}

/// Opens the handle to the rooms with one name.
#[napi]
pub fn open_room_host(node: u32, name: String, host: CallId) -> Result<(), CodedError> {
    let opened = Host {
        node,
        handle: lookup(node)?.0.durable_rooms(&name),
        rooms: Mutex::default(),
    };
    HOSTS.with_borrow_mut(|hosts| hosts.insert(host, Arc::new(opened)));
    Ok(())
}

/// Starts hosting. An item of the stream is an event's name and its room's number, and for `start`
/// also the room's id and snapshot. The stream ends when the host has handed its rooms over.
#[napi]
pub fn start_room_host(
    stream: CallId,
    capacity: Option<u32>,
    handover_milliseconds: f64,
    backup_nodes: u32,
    version: u32,
) -> Result<(), CodedError> {
    let host = host_of(stream)?;
    let (node, queue) = lookup(host.node)?;
    spawn_stream_on(stream, &Arc::clone(&queue), node.runtime(), async move {
        let options = RoomOptions {
            capacity: capacity.map(|rooms| rooms as usize),
            handover_timeout: timeout_from_millis(handover_milliseconds),
            backup_nodes: Some(backup_nodes as usize),
            version,
        };
        let mut events = host.handle.host(options).await.map_err(actor_error)?;
        queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
        while let Some(event) = events.recv().await {
            queue.push(stream, QueuedEvent::Item(host.to_item(event)));
        }
        Ok(())
    });
    Ok(())
}

impl Host {
    fn to_item(&self, event: RoomEvent) -> ReturnValue {
        let (name, number, details) = match event {
            RoomEvent::Start(room, snapshot) => {
                let number = room.number();
                let id = ReturnValue::Text(room.id().to_owned());
                self.rooms.lock().insert(number.cast_signed(), room);
                let snapshot = ReturnValue::from_bytes(&snapshot, false);
                ("start", number, vec![id, snapshot])
            }
            RoomEvent::Rebalance(number) => ("rebalance", number, Vec::new()),
            RoomEvent::Move(number) => ("move", number, Vec::new()),
            RoomEvent::Save(number) => ("save", number, Vec::new()),
            RoomEvent::Abort(number) => ("abort", number, Vec::new()),
        };
        let name = ReturnValue::Text(name.to_owned());
        let head = [name, ReturnValue::Number(number as f64)];
        ReturnValue::List(head.into_iter().chain(details).collect())
    }
}

/// Adds `ping` items to a host's stream. [`pong_room_host`] must answer each.
#[napi]
pub fn watch_room_host(stream: CallId, move_milliseconds: Option<f64>) -> Result<(), CodedError> {
    let host = host_of(stream)?;
    let (node, queue) = lookup(host.node)?;
    let move_after = move_milliseconds.map(timeout_from_millis);
    let ping = move || {
        let item = ReturnValue::List(vec![ReturnValue::Text("ping".to_owned())]);
        queue.push(stream, QueuedEvent::Item(item));
    };
    node.runtime()
        .spawn(async move { host.handle.watch_event_loop(move_after, ping).await });
    Ok(())
}

#[napi]
pub fn pong_room_host(host: CallId) {
    drop(host_of(host).inspect(|host| host.handle.pong()));
}

/// Completes `call` once a draining host has no rooms.
#[napi]
pub fn drain_room_host(host: CallId, call: CallId) -> Result<(), CodedError> {
    let host = host_of(host)?;
    let (node, queue) = lookup(host.node)?;
    node.runtime().spawn(async move {
        host.handle.drain().await;
        queue.complete(call, Ok(ReturnValue::Null));
    });
    Ok(())
}

/// Makes a host hand its rooms over.
#[napi]
pub fn stop_room_host(host: CallId) {
    drop(host_of(host).inspect(|host| host.handle.stop()));
}

/// Frees a host whose node has stopped.
#[napi]
pub fn close_room_host(host: CallId) {
    drop(HOSTS.with_borrow_mut(|hosts| hosts.remove(&host)));
}

#[napi]
pub fn create_room(
    host: CallId,
    id: String,
    snapshot: Data,
    call: CallId,
) -> Result<(), CodedError> {
    let host = host_of(host)?;
    let (node, queue) = lookup(host.node)?;
    node.runtime().spawn(async move {
        let created = host.handle.create(&id, &snapshot).await;
        let result = created.map(|()| ReturnValue::Null).map_err(actor_error);
        queue.complete(call, result);
    });
    Ok(())
}

/// Returns a room's status as a word, or the milliseconds for which it is still suspended.
#[napi]
pub fn room_status(host: CallId, id: String) -> Result<ReturnValue, CodedError> {
    let word = |word: &str| ReturnValue::Text(word.to_owned());
    Ok(match host_of(host)?.handle.status(&id) {
        RoomStatus::Absent => word("absent"),
        RoomStatus::Claimed => word("claimed"),
        RoomStatus::Stalled => word("stalled"),
        RoomStatus::Unclaimed => word("unclaimed"),
        RoomStatus::Suspended(time_left) => ReturnValue::Number(time_left.as_millis() as f64),
    })
}

#[napi]
pub fn has_subscriber(host: CallId, topic: String) -> Result<bool, CodedError> {
    Ok(host_of(host)?.handle.has_subscriber(&topic))
}

#[napi]
pub fn is_room_active(host: CallId, room: i64) -> bool {
    with_room(host, room, DurableRoom::is_active).unwrap_or(false)
}

#[napi]
pub fn save_room(host: CallId, room: i64, snapshot: Data) -> Result<(), CodedError> {
    let saved = with_room(host, room, |room| room.save(&snapshot));
    saved.unwrap_or(Ok(())).map_err(actor_error)
}

/// Completes `call` with whether the other nodes have confirmed a room's snapshot in time.
#[napi]
pub fn confirm_room(
    host: CallId,
    room: i64,
    needs_all_nodes: bool,
    milliseconds: f64,
    call: CallId,
) -> Result<(), CodedError> {
    let (node, queue) = lookup(host_of(host)?.node)?;
    let confirming = with_room(host, room, |room| room.confirm(needs_all_nodes));
    node.runtime().spawn(async move {
        let is_confirmed = match confirming {
            Some(it) => timeout(timeout_from_millis(milliseconds), it).await == Ok(true),
            None => false,
        };
        queue.complete(call, Ok(ReturnValue::Bool(is_confirmed)));
    });
    Ok(())
}

#[napi]
pub fn report_unsaved_room(host: CallId, room: i64, reason: String) {
    with_room(host, room, |room| room.report_unsaved(&reason));
}

/// Records that a room's exception ends the process. If that `is_exiting` without a graceful leave,
/// this blocks until the record would survive it.
#[napi]
pub fn report_room_crash(
    host: CallId,
    id: String,
    error: String,
    is_exiting: bool,
) -> Result<(), CodedError> {
    let host = host_of(host)?;
    let (node, _) = lookup(host.node)?;
    let replicating = host.handle.report_crash(&id, &error);
    if is_exiting {
        let flushing = futures::future::join(replicating, node.save(1, FLUSH_TIMEOUT));
        // Without a data file, or in a partition, the record may not survive.
        drop(RUNTIME.block_on(async { timeout(FLUSH_TIMEOUT, flushing).await }));
    }
    Ok(())
}

#[napi]
pub fn accept_room_move(host: CallId, room: i64) {
    with_room(host, room, DurableRoom::accept_move);
}

/// Reports that a room has stopped. `text` is its final snapshot, or the reason.
#[napi]
pub fn exit_room(host: CallId, room: i64, exit: String, text: String) -> Result<(), CodedError> {
    let exit = match exit.as_str() {
        "moved" => RoomExit::Moved(text.into_bytes()),
        "unsaved" => RoomExit::Unsaved(text),
        "aborted" => RoomExit::Aborted,
        "ended" => RoomExit::Ended,
        "threw" => RoomExit::Threw(text),
        "unreadable" => RoomExit::Unreadable(text),
        _ => {
            return Err(CodedError::new(
                "ERR".to_owned(),
                format!("unknown exit {exit}"),
            ));
        }
    };
    let room = host_of(host)
        .ok()
        .and_then(|host| host.rooms.lock().remove(&room));
    if let Some(room) = room {
        room.exit(exit);
    }
    Ok(())
}

/// Drops all hosts when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&HOSTS);
}

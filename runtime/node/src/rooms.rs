//! Registration of this process's sockets in the cluster's rooms.
//!
//! Node.js servers keep their own rooms. Each of their sockets is also registered in [`Rooms`], so
//! that every node knows where a room has members, and Rust and Node.js servers can reach each
//! other's sockets.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use headcount::membership::NodeId;
use headcount::rooms::{Move, Selection, Socket, SocketInfo};
use headcount::{Rooms, RoomsError, SocketEvent};
use napi_derive::napi;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::runtime::Handle as Runtime;

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{
    BytesJson, CodedError, Data, ReturnValue, closed_error, command_error,
};
use crate::bridge::thread_tables::{Table, clear};
use crate::nodes;

type SharedSocket = Arc<Mutex<Socket>>;

struct OpenRooms {
    rooms: Arc<OnceLock<Rooms>>,
    queue: Arc<EventQueue>,
    /// The node's runtime, on whose thread packets arrive.
    runtime: Runtime,
}

thread_local! {
    static ROOMS: Table<Vec<Option<OpenRooms>>> = Table::default();
    /// The sockets of this thread, by their streams.
    static SOCKETS: Table<HashMap<CallId, SharedSocket>> = Table::default();
}

fn rooms_error(error: &RoomsError) -> CodedError {
    match error {
        RoomsError::Presence(error) => command_error(error),
        other => CodedError::new("ERR".to_owned(), other.to_string()),
    }
}

fn with_rooms<R>(
    rooms_id: u32,
    action: impl FnOnce(&Rooms, &OpenRooms) -> Result<R, CodedError>,
) -> Result<R, CodedError> {
    ROOMS.with_borrow(|all| {
        let open = all
            .get(rooms_id as usize)
            .and_then(Option::as_ref)
            .and_then(|open| Some((open.rooms.get()?, open)));
        open.map_or_else(
            || Err(closed_error("these rooms are not open")),
            |(rooms, open)| action(rooms, open),
        )
    })
}

/// Opens a namespace and returns its number. `call` completes once it is open.
#[napi]
pub fn open_rooms(
    node: u32,
    namespace: String,
    call: CallId,
    application: Option<String>,
) -> Result<u32, CodedError> {
    let (node, queue) = nodes::lookup(node)?;
    let rooms = Arc::new(OnceLock::new());
    let runtime = node.runtime().clone();
    let open = OpenRooms {
        rooms: Arc::clone(&rooms),
        queue: Arc::clone(&queue),
        runtime: runtime.clone(),
    };
    runtime.spawn(async move {
        let opened = node
            .application_rooms(application.unwrap_or_default(), namespace)
            .await;
        drop(node);
        let result = opened.map(|opened| {
            // This is the only place that sets it.
            let _ = rooms.set(opened);
            ReturnValue::Null
        });
        queue.complete(call, result.map_err(|error| rooms_error(&error)));
    });
    Ok(ROOMS.with_borrow_mut(|all| {
        all.push(Some(open));
        all.len() as u32 - 1
    }))
}

/// Closes a namespace that has no local sockets left.
#[napi]
pub fn close_rooms(rooms: u32) {
    let open = ROOMS.with_borrow_mut(|all| all.get_mut(rooms as usize).and_then(Option::take));
    drop(open);
}

/// Registers a local socket and its `data` with all nodes.
///
/// Operations from Rust servers and emitters arrive as items of `stream`: a packet, or the rooms
/// that the socket was added to (1) or removed from (0). A number reports lost packets, where
/// zero means an unknown count. The stream ends when they disconnect the socket.
/// Operations that were sent well before `connected_at`, a cluster time, do not apply to it.
#[napi]
pub fn connect_socket(
    rooms: u32,
    id: String,
    data: Data,
    stream: CallId,
    connected_at: Option<f64>,
) -> Result<(), CodedError> {
    with_rooms(rooms, |rooms, open| {
        let socket =
            (rooms.connect_with_moves(&id, data, connected_at.map(to_time))).now_or_never();
        let socket = socket.unwrap_or_else(|| Err(RoomsError::Disconnected { id: id.clone() }));
        let socket: SharedSocket =
            Arc::new(Mutex::new(socket.map_err(|error| rooms_error(&error))?));
        SOCKETS.with_borrow_mut(|all| all.insert(stream, Arc::clone(&socket)));
        let socket = Arc::downgrade(&socket);
        let queue = Arc::clone(&open.queue);
        open.runtime.spawn(async move {
            let next = || {
                poll_fn(|context| match socket.upgrade() {
                    Some(socket) => socket.lock().poll_next_unpin(context),
                    None => std::task::Poll::Ready(None),
                })
            };
            while let Some(event) = next().await {
                let item = match event {
                    SocketEvent::Packet(packet) => packet_value(&packet.payload),
                    SocketEvent::Moved { joined, rooms } => {
                        let rooms = rooms.into_iter().map(ReturnValue::Text).collect();
                        ReturnValue::List(vec![
                            ReturnValue::Number(f64::from(u8::from(joined))),
                            ReturnValue::List(rooms),
                        ])
                    }
                    SocketEvent::Gap { missed } => ReturnValue::Number(missed as f64),
                    _ => continue,
                };
                queue.wait_for_capacity().await;
                queue.push(stream, QueuedEvent::Item(item));
            }
            // If the node has left, the server continues alone and keeps its sockets.
            let reason = socket
                .upgrade()
                .and_then(|it| it.lock().disconnect_reason());
            if reason != Some(headcount::DisconnectReason::NodeStopped) {
                queue.push(stream, QueuedEvent::End);
            }
        });
        Ok(())
    })
}

/// Converts a packet to a string if it is text, and otherwise to a buffer. An emitter's event with
/// binary data starts with a zero byte, which JSON never does.
fn packet_value(payload: &[u8]) -> ReturnValue {
    match str::from_utf8(payload) {
        Ok(text) if !text.starts_with('\0') => ReturnValue::Text(text.to_owned()),
        Ok(_) | Err(_) => ReturnValue::from_bytes(payload, true),
    }
}

/// Converts a cluster time. What is not a time becomes the earliest or the latest.
#[allow(clippy::cast_sign_loss)]
fn to_time(milliseconds: f64) -> u64 {
    milliseconds as u64
}

/// Records a `join`, `leave` or `disconnect` of local sockets that was sent at the cluster time
/// `stamp`. Returns the sockets for which no newer operation supersedes it.
#[napi]
pub fn admit_operation(
    rooms: u32,
    operation: String,
    stamp: f64,
    sockets: Vec<String>,
    room: Option<String>,
    empties_room: bool,
) -> Result<Vec<String>, CodedError> {
    let kind = match operation.as_str() {
        "join" => Some(Move::Join),
        "leave" if empties_room => Some(Move::Clear),
        "leave" => Some(Move::Leave),
        _ => None,
    };
    with_rooms(rooms, |rooms, _| {
        let sockets = sockets.into_iter().map(Into::into).collect();
        let admitted = rooms.admit(sockets, kind.zip(room.as_deref()), to_time(stamp));
        Ok(admitted.iter().map(ToString::to_string).collect())
    })
}

fn lookup_socket(stream: CallId) -> Result<SharedSocket, CodedError> {
    let socket = SOCKETS.with_borrow(|all| all.get(&stream).cloned());
    socket.ok_or_else(|| closed_error("this socket has been disconnected"))
}

#[napi]
pub fn join_rooms(stream: CallId, rooms: Vec<String>) -> Result<(), CodedError> {
    let socket = lookup_socket(stream)?;
    let joined = socket.lock().join(rooms).now_or_never();
    joined
        .unwrap_or(Ok(()))
        .map_err(|error| rooms_error(&error))
}

#[napi]
pub fn leave_rooms(stream: CallId, rooms: Vec<String>) -> Result<(), CodedError> {
    let socket = lookup_socket(stream)?;
    let left = socket.lock().leave(rooms).now_or_never();
    left.unwrap_or(Ok(())).map_err(|error| rooms_error(&error))
}

#[napi]
pub fn disconnect_socket(stream: CallId) {
    let socket = SOCKETS.with_borrow_mut(|all| all.remove(&stream));
    drop(socket);
}

/// Selects the sockets in the rooms `to`, or all sockets if it is empty.
fn selection(rooms: &Rooms, to: Vec<String>, except: Vec<String>) -> Selection {
    let all = rooms.except(except);
    if to.is_empty() { all } else { all.to(to) }
}

/// The other nodes that may have a socket in one of the rooms `to`, or any socket if it is empty.
/// That includes those that are paused or cut off.
#[napi]
pub fn nodes_with(rooms: u32, to: Vec<String>) -> Result<Vec<String>, CodedError> {
    with_rooms(rooms, |rooms, _| {
        let nodes = selection(rooms, to, Vec::new())
            .nodes()
            .map_err(|error| command_error(&error))?;
        Ok(nodes.iter().map(|node| node.whole().to_owned()).collect())
    })
}

/// The rooms of all nodes, including each socket's own room.
#[napi]
pub fn all_rooms(rooms: u32) -> Result<Vec<String>, CodedError> {
    with_rooms(rooms, |rooms, _| {
        // These read the local replica of a node that is ready, so they complete immediately.
        let results = rooms
            .all_rooms()
            .now_or_never()
            .zip(rooms.all().ids().now_or_never());
        let (joined, own) = results.unwrap_or((Ok(Vec::new()), Ok(Vec::new())));
        Ok([
            joined.map_err(|error| command_error(&error))?,
            own.map_err(|error| command_error(&error))?,
        ]
        .concat())
    })
}

/// The number of sockets in a room, on all nodes.
#[napi]
pub fn room_size(rooms: u32, room: String) -> Result<f64, CodedError> {
    with_rooms(rooms, |rooms, _| {
        // This reads the local replica of a node that is ready, so it completes immediately.
        let size = (rooms.check_room(&room))
            .and_then(|()| rooms.size(&room).now_or_never().unwrap_or(Ok(0)));
        Ok(size.map_err(|error| command_error(&error))? as f64)
    })
}

/// The number of sockets in any of these rooms, on all nodes.
#[napi]
pub fn union_size(rooms: u32, names: Vec<String>) -> Result<f64, CodedError> {
    with_rooms(rooms, |rooms, _| {
        let sockets = (names.iter().try_for_each(|it| rooms.check_room(it)))
            .and_then(|()| (rooms.sockets(names).now_or_never()).unwrap_or_else(|| Ok(Vec::new())));
        Ok(sockets.map_err(|error| command_error(&error))?.len() as f64)
    })
}

/// The short form of a node's name, which peers use.
#[napi]
pub fn short_name(node: String) -> String {
    NodeId::new(&node).map_or(node, |id| id.as_str().to_owned())
}

/// Sends a packet to the sockets of the Rust servers on these nodes.
#[napi]
pub fn send_packet(
    rooms: u32,
    nodes: Vec<String>,
    to: Vec<String>,
    except: Vec<String>,
    packet: Data,
) -> Result<(), CodedError> {
    with_rooms(rooms, |rooms, _| {
        let nodes = nodes
            .iter()
            .filter_map(|node| NodeId::new(node).ok())
            .collect();
        selection(rooms, to, except)
            .broadcast_at(nodes, packet)
            .map_err(|error| command_error(&error))
    })
}

/// Runs `broadcast`, `join`, `leave`, `disconnect` or `fetch` on the sockets in the rooms `to`, or
/// on all sockets if it is empty. It applies to all nodes.
#[napi]
pub fn order_in(
    rooms: u32,
    to: Vec<String>,
    except: Vec<String>,
    operation: String,
    arguments: Vec<Data>,
    call: CallId,
) -> Result<(), CodedError> {
    with_rooms(rooms, |rooms, open| {
        let (selected, queue) = (selection(rooms, to, except), Arc::clone(&open.queue));
        let names = |arguments: Vec<Data>| -> Vec<String> {
            arguments
                .iter()
                .map(|name| String::from_utf8_lossy(name).into_owned())
                .collect()
        };
        open.runtime.spawn(async move {
            let done = match operation.as_str() {
                "broadcast" => {
                    let packet = arguments.into_iter().next().map_or_default(Bytes::from);
                    selected.broadcast(packet).await.map_err(RoomsError::from)
                }
                "join" => selected.join(names(arguments)).await,
                "leave" => selected.leave(names(arguments)).await,
                "disconnect" => selected.disconnect().await,
                _ => {
                    let sockets = selected
                        .fetch_sockets()
                        .await
                        .map_err(|error| command_error(&error));
                    return queue.complete(
                        call,
                        sockets.map(|sockets| ReturnValue::Text(sockets_to_json(&sockets))),
                    );
                }
            };
            queue.complete(
                call,
                done.map(|()| ReturnValue::Null)
                    .map_err(|error| rooms_error(&error)),
            );
        });
        Ok(())
    })
}

/// Serializes socket details as JSON.
pub(crate) fn sockets_to_json(sockets: &[SocketInfo]) -> String {
    let sockets = sockets.iter().map(
        |socket| json!({ "id": socket.id, "server": socket.node, "rooms": socket.rooms, "data": BytesJson(&socket.data) }),
    );
    Value::Array(sockets.collect()).to_string()
}

/// Drops all sockets and namespaces when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&SOCKETS);
    clear(&ROOMS);
}

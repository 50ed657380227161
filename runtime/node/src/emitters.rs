//! Emitters: clients that send to the sockets of all nodes from a process that is not a node.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headcount::config::ClusterKey;
use headcount::rooms::Selection;
use headcount::{ClientError, Emitter};
use napi_derive::napi;

use crate::RUNTIME;
use crate::bridge::event_queue::{CallId, EventQueue, Wake};
use crate::bridge::js_values::{CodedError, Data, ReturnValue, closed_error};
use crate::bridge::thread_tables::{Table, clear};
use crate::rooms::sockets_to_json;

struct OpenEmitter {
    queue: Arc<EventQueue>,
    emitter: Arc<OnceLock<Emitter>>,
}

thread_local! {
    static EMITTERS: Table<Vec<Option<OpenEmitter>>> = Table::default();
}

fn client_error(error: &ClientError) -> CodedError {
    let code = if error.may_have_been_executed() {
        "UNKNOWN"
    } else {
        "NOTSENT"
    };
    CodedError::new(code.to_owned(), error.to_string())
}

/// Connects to the first of these nodes that responds, then completes `call`.
#[napi]
pub fn open_emitter(
    cluster: String,
    key: Option<String>,
    nodes: Vec<String>,
    wake: Wake,
    call: CallId,
) -> Result<u32, CodedError> {
    let key: Option<ClusterKey> =
        key.map(|key| key.parse())
            .transpose()
            .map_err(|error: headcount::config::KeyError| {
                CodedError::new("BADOPTION".to_owned(), error.to_string())
            })?;
    let (queue, emitter) = (EventQueue::new(wake), Arc::new(OnceLock::new()));
    let open = OpenEmitter {
        queue: Arc::clone(&queue),
        emitter: Arc::clone(&emitter),
    };
    RUNTIME.spawn(async move {
        let connected = match key {
            Some(key) => Emitter::connect_with_key(&cluster, key, nodes).await,
            None => Emitter::connect_to(&cluster, nodes).await,
        };
        let result = connected.map(|connected| {
            // This is the only place that sets it.
            let _ = emitter.set(connected);
            ReturnValue::Null
        });
        queue.complete(call, result.map_err(|error| client_error(&error)));
    });
    Ok(EMITTERS.with_borrow_mut(|all| {
        all.push(Some(open));
        all.len() as u32 - 1
    }))
}

/// Drains an emitter's event queue.
#[napi]
pub fn take_for_emitter(emitter_id: u32) -> Vec<ReturnValue> {
    EMITTERS.with_borrow(|all| match all.get(emitter_id as usize) {
        Some(Some(open)) => open.queue.drain(),
        _ => Vec::new(),
    })
}

fn lookup(emitter_id: u32) -> Result<(Emitter, Arc<EventQueue>), CodedError> {
    EMITTERS.with_borrow(|all| {
        let open = all.get(emitter_id as usize).and_then(Option::as_ref);
        let open =
            open.and_then(|open| Some((open.emitter.get()?.clone(), Arc::clone(&open.queue))));
        open.ok_or_else(|| closed_error("this emitter is not connected"))
    })
}

/// Selects the sockets in the rooms `to`, or all sockets if it is empty.
fn selection(
    emitter: &Emitter,
    application: String,
    namespace: String,
    to: Vec<String>,
    except: Vec<String>,
) -> Selection<Emitter> {
    let emitter = emitter.application(application);
    let all = emitter.namespace(namespace).all().except(except);
    if to.is_empty() { all } else { all.to(to) }
}

/// Sends a request to one of the nodes that serve `name`. The result is its reply, or null if there is
/// no such node.
#[napi]
pub fn ask_server(
    emitter_id: u32,
    name: String,
    request: Data,
    call: CallId,
    milliseconds: u32,
) -> Result<(), CodedError> {
    let (emitter, queue) = lookup(emitter_id)?;
    let emitter = emitter.timeout(Duration::from_millis(milliseconds.into()));
    RUNTIME.spawn(async move {
        let asked = emitter.ask(&name, &request).await;
        queue.complete(
            call,
            asked
                .map(|reply| match reply {
                    Some(reply) => ReturnValue::from_bytes(&reply, false),
                    None => ReturnValue::Null,
                })
                .map_err(|error| client_error(&error)),
        );
    });
    Ok(())
}

/// Sends a packet to the sockets in the rooms `to`, or to all sockets if it is empty. The result is
/// their number.
#[napi]
#[allow(clippy::too_many_arguments)]
pub fn emit_packet(
    emitter_id: u32,
    namespace: String,
    to: Vec<String>,
    except: Vec<String>,
    is_volatile: bool,
    packet: Data,
    call: CallId,
    application: String,
) -> Result<(), CodedError> {
    let (emitter, queue) = lookup(emitter_id)?;
    let selected = selection(&emitter, application, namespace, to, except);
    let selected = if is_volatile {
        selected.volatile()
    } else {
        selected
    };
    RUNTIME.spawn(async move {
        let reached = selected.broadcast(packet).await;
        queue.complete(
            call,
            reached
                .map(|reached| ReturnValue::Number(reached as f64))
                .map_err(|error| client_error(&error)),
        );
    });
    Ok(())
}

/// Publishes an event on the topic where a namespace's servers listen for emitters.
#[napi]
pub fn emit_to_servers(
    emitter_id: u32,
    topic: String,
    event: Data,
    call: CallId,
) -> Result<(), CodedError> {
    let (emitter, queue) = lookup(emitter_id)?;
    RUNTIME.spawn(async move {
        let published = emitter.publish(&topic, &event).await;
        queue.complete(
            call,
            published
                .map(|_| ReturnValue::Null)
                .map_err(|error| client_error(&error)),
        );
    });
    Ok(())
}

/// The reserved event names, which clients reject.
#[napi]
pub fn reserved_events() -> Vec<String> {
    Emitter::RESERVED_EVENTS.map(ToOwned::to_owned).into()
}

/// Runs `join`, `leave`, `disconnect`, `count` or `fetch` on the sockets in the rooms `to`, or on
/// all sockets if it is empty. The first three omit the `skipped` nodes, and count as made `age_ms`
/// ago.
#[napi]
#[allow(clippy::too_many_arguments)]
pub fn order(
    emitter_id: u32,
    namespace: String,
    to: Vec<String>,
    except: Vec<String>,
    operation: String,
    arguments: Vec<String>,
    call: CallId,
    application: String,
    skipped: Vec<String>,
    age_ms: u32,
) -> Result<(), CodedError> {
    let (emitter, queue) = lookup(emitter_id)?;
    let emitter = emitter.with_detour(skipped, age_ms);
    let selected = selection(&emitter, application, namespace, to, except);
    RUNTIME.spawn(async move {
        let result = match operation.as_str() {
            "join" => selected.join(arguments).await.map(|()| ReturnValue::Null),
            "leave" => selected.leave(arguments).await.map(|()| ReturnValue::Null),
            "count" => selected
                .count()
                .await
                .map(|count| ReturnValue::Number(count as f64)),
            "disconnect" => selected.disconnect().await.map(|()| ReturnValue::Null),
            _ => selected
                .fetch_sockets()
                .await
                .map(|sockets| ReturnValue::Text(sockets_to_json(&sockets))),
        };
        queue.complete(call, result.map_err(|error| client_error(&error)));
    });
    Ok(())
}

#[napi]
pub fn close_emitter(emitter_id: u32) {
    let open =
        EMITTERS.with_borrow_mut(|all| all.get_mut(emitter_id as usize).and_then(Option::take));
    if let Some(open) = open {
        open.queue.close();
    }
}

/// Drops all emitters when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&EMITTERS);
}

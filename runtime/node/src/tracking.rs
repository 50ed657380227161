//! Presence tracking: tracked sessions, queries, and the streams of diffs and counts.
//!
//! Results cross to JavaScript as JSON text. Unlike the JSON for browsers, it names each session's
//! node.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _};
use headcount::{ClusterPresence, Diff, Error, NodeId, Presences, Present, Tracked, Tracking as _};
use napi_derive::napi;
use serde_json::{Value, json};

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{CodedError, Data, ReturnValue, timeout_from_millis};
use crate::bridge::thread_tables::Table;
use crate::commands::{error_event, return_or_queue};
use crate::presence_handles::{Handle, with_handle};
use crate::streams::{end_stream, lossy_string, spawn_stream};

/// A session's guard. It is empty while `track` waits.
type Slot = Arc<OnceLock<Tracked>>;

thread_local! {
    /// The tracked sessions, each with its node's queue, which identifies the node.
    static TRACKED: Table<HashMap<CallId, (Slot, Arc<EventQueue>)>> = Table::default();
}

/// Tracks a session in a topic until [`untrack`]. Returns `undefined` if `call` completes later.
#[napi]
pub fn track(
    handle_id: u32,
    topic: Data,
    key: Data,
    meta: Data,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let [topic, key, meta] = [topic, key, meta].map(Bytes::from);
    with_handle(handle_id, |handle| {
        let (presence, slot) = (handle.presence.clone(), Slot::default());
        let entry = (Arc::clone(&slot), Arc::clone(&handle.queue));
        TRACKED.with_borrow_mut(|all| all.insert(call, entry));
        return_or_spawn(handle, call, async move {
            drop(slot.set(presence.track(topic, key, meta).await?));
            Ok(ReturnValue::Null)
        })
    })
}

/// Replaces the metadata of a session, before it returns. Returns `undefined` if `call` completes
/// later, and then keeps the session present until `call` is ended as a stream.
#[napi]
pub fn update_tracked(
    handle_id: u32,
    session: CallId,
    meta: Data,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let slot = TRACKED.with_borrow(|all| all.get(&session).map(|(slot, _)| Arc::clone(slot)));
    let (slot, meta) = (slot.unwrap_or_default(), Bytes::from(meta));
    with_handle(handle_id, |handle| {
        return_or_spawn(handle, call, async move {
            slot.get().ok_or(Error::Closed)?.update(meta).await?;
            Ok(ReturnValue::Null)
        })
    })
}

/// Ends a tracked session, also one that still waits.
#[napi]
pub fn untrack(call: CallId) {
    end_stream(call);
    drop(TRACKED.with_borrow_mut(|all| all.remove(&call)));
}

/// Returns the result if it is immediately available. Otherwise delivers it to `call`, unless that
/// is ended as a stream first.
fn return_or_spawn(
    handle: &Handle,
    call: CallId,
    work: impl Future<Output = Result<ReturnValue, Error>> + Send + 'static,
) -> Result<ReturnValue, CodedError> {
    let _runtime = handle.runtime.enter();
    let mut work = work.boxed();
    if let Some(result) = (&mut work).now_or_never() {
        return return_or_queue(handle, call, std::future::ready(result));
    }
    let queue = Arc::clone(&handle.queue);
    spawn_stream(call, handle, async move {
        let result = work.await;
        queue.push(
            call,
            result.map_or_else(|it| error_event(&it), QueuedEvent::Reply),
        );
        Ok(())
    });
    Ok(ReturnValue::Undefined)
}

/// Drops the sessions of a node that has stopped, which would keep its data in memory.
pub(crate) fn drop_sessions_of(node: &Arc<EventQueue>) {
    TRACKED.with_borrow_mut(|all| {
        all.retain(|_, (_, queue)| !Arc::ptr_eq(queue, node));
        all.shrink_to_fit();
    });
}

/// Returns the sessions in a topic.
#[napi]
pub fn presences(handle_id: u32, topic: Data, call: CallId) -> Result<ReturnValue, CodedError> {
    let topic = Bytes::from(topic);
    query(handle_id, call, |presence| async move {
        Ok(presences_to_json(&presence.presences(topic).await?))
    })
}

/// Returns the numbers of players and of sessions in a topic.
#[napi]
pub fn presence_count(
    handle_id: u32,
    topic: Data,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let topic = Bytes::from(topic);
    query(handle_id, call, |presence| async move {
        Ok(json!(presence.presence_count(topic).await?))
    })
}

/// Returns one player's sessions in a topic.
#[napi]
pub fn presences_of(
    handle_id: u32,
    topic: Data,
    key: Data,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let [topic, key] = [topic, key].map(Bytes::from);
    query(handle_id, call, |presence| async move {
        Ok(sessions_to_json(&presence.presences_of(topic, key).await?))
    })
}

/// Returns a page of a topic's players. They are a list, because JavaScript would reorder the
/// numeric keys of an object. A cursor that is not valid UTF-8 is a list of bytes.
#[napi]
pub fn presence_page(
    handle_id: u32,
    topic: Data,
    after: Option<Data>,
    size: u32,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let (topic, after) = (Bytes::from(topic), after.map(Bytes::from));
    query(handle_id, call, move |presence| async move {
        let page = presence.presence_page(topic, after.as_deref(), size as usize);
        let page = page.await?;
        let players = page.presences.iter().map(|(key, sessions)| {
            json!({ "key": lossy_string(key), "sessions": sessions_to_json(sessions) })
        });
        let next = page.next.as_deref().map(|key| match str::from_utf8(key) {
            Ok(text) => json!(text),
            Err(_) => json!(key),
        });
        Ok(json!({ "players": players.collect::<Value>(), "next": next }))
    })
}

/// Returns the topics in which a player has a session.
#[napi]
pub fn topics_of(handle_id: u32, key: Data, call: CallId) -> Result<ReturnValue, CodedError> {
    let key = Bytes::from(key);
    query(handle_id, call, |presence| async move {
        Ok(names_to_json(&presence.topics_of(key).await?))
    })
}

/// Returns the counts of the occupied topics with a prefix.
#[napi]
pub fn presence_counts(
    handle_id: u32,
    prefix: Data,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let prefix = Bytes::from(prefix);
    query(handle_id, call, |presence| async move {
        Ok(json!(presence.presence_counts(prefix).await?))
    })
}

/// Streams the joins and leaves in a topic. Leaves are delayed by `delay_ms`.
#[napi]
pub fn watch_presences(
    handle_id: u32,
    topic: Data,
    delay_ms: f64,
    stream: CallId,
) -> Result<(), CodedError> {
    let topic = Bytes::from(topic);
    forward(handle_id, stream, move |presence| async move {
        let mut diffs = presence.watch_presences(topic).await?;
        if delay_ms > 0.0 {
            diffs = diffs.delay_leaves(timeout_from_millis(delay_ms));
        }
        Ok(diffs.map(|diff| diff_to_json(&diff)))
    })
}

/// Streams the counts of the topics with a prefix.
#[napi]
pub fn watch_presence_counts(
    handle_id: u32,
    prefix: Data,
    stream: CallId,
) -> Result<(), CodedError> {
    let prefix = Bytes::from(prefix);
    forward(handle_id, stream, |presence| async move {
        let updates = presence.watch_presence_counts(prefix).await?;
        Ok(updates.map(|update| json!(update)))
    })
}

fn query<F: Future<Output = Result<Value, Error>> + Send + 'static>(
    handle_id: u32,
    call: CallId,
    read: impl FnOnce(ClusterPresence) -> F,
) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let reading = read(handle.presence.clone());
        return_or_queue(handle, call, async move {
            Ok(ReturnValue::Text(reading.await?.to_string()))
        })
    })
}

/// Queues the items of a stream. `open` drops the handle, which could keep a session alive.
fn forward<S, F>(
    handle_id: u32,
    stream: CallId,
    open: impl FnOnce(ClusterPresence) -> F,
) -> Result<(), CodedError>
where
    S: Stream<Item = Value> + Send + Unpin,
    F: Future<Output = Result<S, Error>> + Send + 'static,
{
    with_handle(handle_id, |handle| {
        let (opening, queue) = (open(handle.presence.clone()), handle.queue.clone());
        spawn_stream(stream, handle, async move {
            let mut items = opening.await?;
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
            while let Some(item) = items.next().await {
                queue.wait_for_capacity().await;
                let item = ReturnValue::Text(item.to_string());
                queue.push(stream, QueuedEvent::Item(item));
            }
            Ok(())
        });
        Ok(())
    })
}

fn diff_to_json(diff: &Diff) -> Value {
    json!({
        "arrived": names_to_json(&diff.arrived),
        "gone": names_to_json(&diff.gone),
        "joins": presences_to_json(&diff.joins),
        "leaves": presences_to_json(&diff.leaves),
        "snapshot": diff.is_snapshot(),
    })
}

fn names_to_json(names: &[Bytes]) -> Value {
    names.iter().map(lossy_string).collect()
}

fn presences_to_json(presences: &Presences) -> Value {
    let by_key = presences.iter();
    (by_key.map(|(key, sessions)| (lossy_string(key), sessions_to_json(sessions)))).collect()
}

fn sessions_to_json(sessions: &[Present]) -> Value {
    let sessions = sessions.iter().map(|session| {
        json!({
            "reference": session.reference.to_string(),
            "node": session.node.as_ref().map(NodeId::whole),
            "meta": lossy_string(&session.meta),
        })
    });
    sessions.collect()
}

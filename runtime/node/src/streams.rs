//! Event streams, and the watches of keys.

use std::any::Any;
use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt as _;
use headcount::membership::NodeId;
use headcount::presence::Change;
use headcount::{ChangeKind, Error, WatchEvent, Watching as _};
use napi_derive::napi;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::runtime::Handle as Runtime;
use tokio::task::AbortHandle;

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{BytesJson, CodedError, Data, ReturnValue, command_error};
use crate::bridge::stream_waker::{SharedWork, StreamWaker};
use crate::bridge::thread_tables::{Table, clear};
use crate::presence_handles::{Handle, with_handle};
use crate::steered_stream::Steered;

struct Stream {
    task: AbortHandle,
    /// Set by [`spawn_stream`].
    work: Option<Weak<SharedWork>>,
    /// Set by [`spawn_steered`].
    steered: Option<Weak<dyn Any + Send + Sync>>,
}

thread_local! {
    static STREAMS: Table<HashMap<CallId, Stream>> = Table::default();
}

/// Runs `work`, which queues its own events, until [`end_stream`].
///
/// The calling thread polls it first, and drops it. A subscription or a watch
/// therefore begins and ends before JavaScript makes its next call.
pub(crate) fn spawn_stream(
    stream: CallId,
    handle: &Handle,
    work: impl Future<Output = Result<(), Error>> + Send + 'static,
) {
    let _runtime = handle.runtime.enter();
    let mut work = work.boxed();
    if let Some(result) = (&mut work).now_or_never() {
        work = std::future::ready(result).boxed();
    }
    let work = Arc::new(Mutex::new(Some(work)));
    let shared = Some(Arc::downgrade(&work));
    let waker = StreamWaker::new(Arc::clone(&handle.queue), handle.runtime.clone(), work);
    let polled = poll_fn(move |context| waker.poll(context));
    let polled = polled.map(|result| result.map_err(|error| command_error(&error)));
    spawn_task(stream, &handle.queue, &handle.runtime, polled, shared);
}

/// Like [`spawn_stream`], for `work` that owns a stream which [`steered`] can look up.
pub(crate) fn spawn_steered<T: Send + 'static>(
    stream: CallId,
    handle: &Handle,
    steered: &Arc<Steered<T>>,
    work: impl Future<Output = Result<(), Error>> + Send + 'static,
) {
    spawn_stream(stream, handle, work);
    STREAMS.with_borrow_mut(|streams| {
        if let Some(spawned) = streams.get_mut(&stream) {
            spawned.steered = Some(Arc::<Steered<T>>::downgrade(steered));
        }
    });
}

/// The stream given to [`spawn_steered`], unless it has ended.
pub(crate) fn steered<T: Send + 'static>(stream: CallId) -> Option<Arc<Steered<T>>> {
    let found = STREAMS.with_borrow(|streams| streams.get(&stream)?.steered.as_ref()?.upgrade());
    found?.downcast().ok()
}

/// Runs `work`, which queues its own events, only on the node's thread, until [`end_stream`].
pub(crate) fn spawn_stream_on(
    stream: CallId,
    queue: &Arc<EventQueue>,
    runtime: &Runtime,
    work: impl Future<Output = Result<(), CodedError>> + Send + 'static,
) {
    spawn_task(stream, queue, runtime, work, None);
}

fn spawn_task(
    stream: CallId,
    queue: &Arc<EventQueue>,
    runtime: &Runtime,
    work: impl Future<Output = Result<(), CodedError>> + Send + 'static,
    shared: Option<Weak<SharedWork>>,
) {
    let queue = Arc::clone(queue);
    // An `async` block that awaited `work` would have room for it twice.
    let task = runtime.spawn(work.map(move |result| match result {
        // A subscription's last messages may still be held.
        Ok(()) => queue.push_in_turn(stream, QueuedEvent::End),
        Err(error) => queue.complete(stream, Err(error)),
    }));
    let spawned = Stream {
        task: task.abort_handle(),
        work: shared,
        steered: None,
    };
    STREAMS.with_borrow_mut(|streams| streams.insert(stream, spawned));
}

/// Ends a stream. JavaScript ignores its remaining queued items.
#[napi]
pub fn end_stream(stream: CallId) {
    let Some(Stream { task, work, .. }) =
        STREAMS.with_borrow_mut(|streams| streams.remove(&stream))
    else {
        return;
    };
    // Before the abort, after which the node's thread could be the one to drop it.
    if let Some(work) = work.and_then(|work| work.upgrade()) {
        drop(work.lock().take());
    }
    task.abort();
}

/// Watches a key, or all keys with a prefix.
#[napi]
pub fn watch(handle_id: u32, key: Data, is_prefix: bool, stream: CallId) -> Result<(), CodedError> {
    let key = Bytes::from(key);
    with_handle(handle_id, |handle| {
        let (presence, queue) = (handle.cluster()?.clone(), Arc::clone(&handle.queue));
        spawn_stream(stream, handle, async move {
            let mut watch = if is_prefix {
                presence.watch_prefix(key).await?
            } else {
                presence.watch(key).await?
            };
            drop(presence);
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
            while let Some(event) = watch.recv().await {
                queue.wait_for_capacity().await;
                queue.push(
                    stream,
                    QueuedEvent::Item(ReturnValue::Text(change_to_json(&event).to_string())),
                );
            }
            Ok(())
        });
        Ok(())
    })
}

pub(crate) fn lossy_string(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn change_to_json(event: &WatchEvent) -> Value {
    match event {
        WatchEvent::Change(Change {
            key,
            kind,
            shape,
            field,
            old,
            new,
            author,
            ..
        }) => json!({
            "key": lossy_string(key),
            "kind": kind_name(*kind),
            "type": shape.to_string(),
            "field": field.as_deref().map(BytesJson),
            "old": old.as_deref().map(BytesJson),
            "new": new.as_deref().map(BytesJson),
            "node": author.as_ref().and_then(|author| author.node.as_ref()).map(NodeId::whole),
        }),
        WatchEvent::Gap { missed } => json!({ "missed": missed }),
        _ => json!({ "missed": null }),
    }
}

fn kind_name(kind: ChangeKind) -> String {
    format!("{kind:?}").to_lowercase()
}

/// Aborts all streams when this JavaScript thread exits.
pub(crate) fn abort_all() {
    STREAMS.with_borrow(|streams| streams.values().for_each(|stream| stream.task.abort()));
    clear(&STREAMS);
}

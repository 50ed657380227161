//! Presence tracking: tracked sessions, queries, and the streams of diffs and counts.
//!
//! Results cross to JavaScript as JSON text.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::{BoxFuture, poll_fn};
use futures::{FutureExt as _, StreamExt as _};
use headcount::tracking::PresenceDiffs;
use headcount::{
    AnyPresence, DisconnectReason, Error, RedisCallKind, RedisPresence, SessionEnding, Tracked,
    roster,
};
use napi_derive::napi;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{CodedError, Data, ReturnValue, to_json};
use crate::bridge::thread_tables::Table;
use crate::commands::{error_event, return_or_queue};
use crate::presence_handles::{Handle, end_deferred, with_handle};
use crate::presence_json::{DiffJson, NamesJson, PresencesJson, SessionsJson};
use crate::rosters::Meta;
use crate::shared_watches::{self, Changes};
use crate::streams::{end_stream, lossy_string, spawn_stream};

/// What keeps a session present.
pub(crate) enum Guard {
    Bytes(Tracked),
    Json(roster::Guard<Meta>),
}

impl Guard {
    fn release(&self, may_linger: bool) {
        match self {
            Self::Bytes(guard) => guard.finish(SessionEnding::Dropped),
            Self::Json(guard) => guard.release(may_linger),
        }
    }
}

/// A tracked session.
#[derive(Default)]
struct Session {
    /// Empty while `track` waits.
    guard: OnceLock<Guard>,
    /// The call that waits. It may already hold a seat, which [`untrack`] frees before it returns.
    pending: Mutex<Option<PendingGuard>>,
    /// Set if its end must follow the node's earlier calls to Redis.
    redis: Option<RedisPresence>,
}

/// A call's guard, unless it was refused, and its result for JavaScript.
pub(crate) type Admission = (Option<Guard>, ReturnValue);

type PendingGuard = BoxFuture<'static, Result<Admission, Error>>;

/// The result is whether there is a guard.
pub(crate) fn admission(guard: Option<Guard>) -> Admission {
    let is_admitted = guard.is_some();
    (guard, ReturnValue::Bool(is_admitted))
}

type Slot = Arc<Session>;

impl Session {
    /// Polls the call, and keeps its guard.
    fn poll_guard(&self, context: &mut Context<'_>) -> Poll<Result<ReturnValue, Error>> {
        let mut pending = self.pending.lock();
        let Some(tracking) = &mut *pending else {
            return Poll::Ready(Ok(ReturnValue::Bool(false)));
        };
        let admission = ready!(tracking.poll_unpin(context));
        *pending = None;
        let (guard, result) = admission?;
        if let Some(guard) = guard {
            self.guard.get_or_init(|| guard);
        }
        Poll::Ready(Ok(result))
    }
}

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
    let presence = with_handle(handle_id, |handle| Ok(handle.presence.clone()))?;
    start(handle_id, call, RedisCallKind::SessionChange, async move {
        let tracked = presence.track(topic, key, meta).await?;
        Ok(admission(Some(Guard::Bytes(tracked))))
    })
}

/// Keeps the guard from `tracking` until [`untrack`].
pub(crate) fn start(
    handle_id: u32,
    call: CallId,
    kind: RedisCallKind,
    tracking: impl Future<Output = Result<Admission, Error>> + Send + 'static,
) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let slot = Arc::new(Session {
            guard: OnceLock::new(),
            pending: Mutex::new(Some(handle.in_order(kind, tracking).boxed())),
            redis: handle.presence.redis().cloned(),
        });
        let entry = (Arc::clone(&slot), Arc::clone(&handle.queue));
        TRACKED.with_borrow_mut(|all| all.insert(call, entry));
        return_or_spawn(handle, call, async move {
            poll_fn(|context| slot.poll_guard(context)).await
        })
    })
}

/// Replaces the metadata of a session, in a cluster before it returns. Returns `undefined` if `call` completes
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
        let updating = async move {
            match slot.guard.get().ok_or(Error::Closed)? {
                Guard::Bytes(guard) => guard.update(meta).await?,
                Guard::Json(guard) => guard.update_encoded(&meta).await?,
            }
            Ok(ReturnValue::Null)
        };
        match handle.presence.redis() {
            // The end of the session follows the update, and must not cancel it.
            Some(redis) => return_or_queue(
                handle,
                call,
                redis.in_order(RedisCallKind::SessionChange, updating),
            ),
            None => return_or_spawn(handle, call, updating),
        }
    })
}

/// Completes `call` when something else has ended a roster's session, with the reason and any text of a kick.
#[napi]
pub fn await_ended(
    handle_id: u32,
    session: CallId,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let slot = TRACKED.with_borrow(|all| all.get(&session).map(|(slot, _)| Arc::clone(slot)));
    let slot = slot.unwrap_or_default();
    with_handle(handle_id, |handle| {
        return_or_spawn(handle, call, async move {
            let Some(Guard::Json(guard)) = slot.guard.get() else {
                return Err(Error::Closed);
            };
            Ok(eviction(guard.ended().await, guard.kick_reason()))
        })
    })
}

/// A list of the reason's name, and the text of a kick if it has any.
pub(crate) fn eviction(reason: DisconnectReason, kick_reason: Option<&str>) -> ReturnValue {
    let reason = match reason {
        DisconnectReason::Requested => "requested",
        DisconnectReason::Replaced => "replaced",
        DisconnectReason::Resumed => "resumed",
        DisconnectReason::SeatLost => "seatLost",
        DisconnectReason::Expired => "expired",
        _ => "nodeStopped",
    };
    let texts = [Some(reason), kick_reason].into_iter().flatten();
    ReturnValue::List(texts.map(|it| ReturnValue::Text(it.to_owned())).collect())
}

/// Returns the token of a roster's session, unless `untrack` has released it.
#[napi]
pub fn session_token(session: CallId) -> Option<String> {
    TRACKED.with_borrow(|all| match all.get(&session)?.0.guard.get()? {
        Guard::Json(guard) => Some(guard.token()),
        Guard::Bytes(_) => None,
    })
}

/// Ends a tracked session, also one that still waits, or lets it linger if its roster says so. Returns
/// its reference if it may linger.
#[napi]
pub fn untrack(handle_id: u32, call: CallId, may_linger: bool) -> Option<String> {
    end_stream(call);
    let (slot, _) = TRACKED.with_borrow_mut(|all| all.remove(&call))?;
    *slot.pending.lock() = None;
    let guard = slot.guard.get()?;
    if let Some(redis) = &slot.redis {
        let slot = Arc::clone(&slot);
        redis.end_in_order(move || slot.guard.get().map_or((), |it| it.release(may_linger)));
    } else {
        end_deferred(handle_id, || guard.release(may_linger));
    }
    let Guard::Json(guard) = guard else {
        return None;
    };
    let reference = guard.reference().stored();
    (may_linger && reference.login()?.options.lingers).then(|| reference.to_string())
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
        Ok(to_json(&PresencesJson(&presence.presences(topic).await?)))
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
        Ok(to_json(&presence.presence_count(topic).await?))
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
        let sessions = presence.presences_of(topic, key).await?;
        Ok(to_json(&SessionsJson(&sessions)))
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
            json!({ "key": lossy_string(key), "sessions": SessionsJson(sessions) })
        });
        let next = page.next.as_deref().map(|key| match str::from_utf8(key) {
            Ok(text) => json!(text),
            Err(_) => json!(key),
        });
        Ok(json!({ "players": players.collect::<Value>(), "next": next }).to_string())
    })
}

/// Returns the topics in which a player has a session.
#[napi]
pub fn topics_of(handle_id: u32, key: Data, call: CallId) -> Result<ReturnValue, CodedError> {
    let key = Bytes::from(key);
    query(handle_id, call, |presence| async move {
        Ok(to_json(&NamesJson(&presence.topics_of(key).await?)))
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
        Ok(to_json(&presence.presence_counts(prefix).await?))
    })
}

/// Starts a [shared watch](shared_watches) of the joins and leaves in a topic.
#[napi]
pub fn watch_presences(
    handle_id: u32,
    topic: Data,
    stream: CallId,
    listener: CallId,
) -> Result<(), CodedError> {
    let presence = with_handle(handle_id, |handle| Ok(handle.presence.clone()))?;
    shared_watches::open(handle_id, stream, listener, async move {
        presence.watch_presences(&*topic).await
    })
}

impl Changes for PresenceDiffs {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<String>> {
        let diff = ready!(self.poll_next_unpin(context));
        Poll::Ready(diff.map(|diff| to_json(&DiffJson::from(&diff))))
    }

    fn snapshot(&self) -> String {
        to_json(&DiffJson::from(&PresenceDiffs::snapshot(self)))
    }
}

/// Streams the counts of the topics with a prefix.
#[napi]
pub fn watch_presence_counts(
    handle_id: u32,
    prefix: Data,
    stream: CallId,
) -> Result<(), CodedError> {
    let prefix = Bytes::from(prefix);
    with_handle(handle_id, |handle| {
        let (presence, queue) = (handle.without_session(), Arc::clone(&handle.queue));
        spawn_stream(stream, handle, async move {
            let mut updates = presence.watch_presence_counts(prefix).await?;
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
            while let Some(update) = updates.next().await {
                queue.wait_for_capacity().await;
                let item = ReturnValue::Text(to_json(&update));
                queue.push(stream, QueuedEvent::Item(item));
            }
            Ok(())
        });
        Ok(())
    })
}

fn query<F: Future<Output = Result<String, Error>> + Send + 'static>(
    handle_id: u32,
    call: CallId,
    read: impl FnOnce(AnyPresence) -> F,
) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let reading = read(handle.presence.clone());
        return_or_queue(handle, call, reading.map(|it| it.map(ReturnValue::Text)))
    })
}

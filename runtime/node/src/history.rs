//! Topic history.

use bytes::Bytes;
use futures::StreamExt as _;
use headcount::history::AnyHistory;
use headcount::pubsub::HistoryMessage;
use headcount::{HistoryEvent, MessageId, RedisCallKind};
use napi_derive::napi;

use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::js_values::{CodedError, Data, ReturnValue, command_error, timeout_from_millis};
use crate::commands::return_or_queue;
use crate::presence_handles::{Handle, with_handle};
use crate::streams::spawn_stream;

/// Publishes a message with these limits. The result is its id.
#[napi]
pub fn history_publish(
    handle_id: u32,
    topic: Data,
    max_len: Option<f64>,
    max_age_ms: Option<f64>,
    message: Data,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let mut history = open(handle, &topic);
        if let Some(max_len) = max_len {
            // A negative number or `NaN` becomes zero, which `publish` refuses.
            history = history.max_len(max_len as usize);
        }
        if let Some(max_age_ms) = max_age_ms {
            history = history.max_age(timeout_from_millis(max_age_ms));
        }
        let message = Bytes::from(message);
        let publishing = async move {
            let id = history.publish(&message).await?;
            Ok(ReturnValue::Text(id.to_string()))
        };
        return_or_queue(
            handle,
            call,
            handle.in_order(RedisCallKind::Command, publishing),
        )
    })
}

/// Removes all messages.
#[napi]
pub fn history_clear(handle_id: u32, topic: Data, call: CallId) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let history = open(handle, &topic);
        let clearing = async move { history.clear().await.map(|()| ReturnValue::Null) };
        return_or_queue(
            handle,
            call,
            handle.in_order(RedisCallKind::Command, clearing),
        )
    })
}

/// Returns the last messages, each as its id and payload.
#[napi]
pub fn history_recent(handle_id: u32, topic: Data, count: f64) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let messages = handle.cluster()?.history(&*topic).recent(count as usize);
        let messages = messages.map_err(|error| command_error(&error))?;
        let values = messages.iter().map(|it| to_value(it, handle.is_raw));
        Ok(ReturnValue::List(values.collect()))
    })
}

/// The same on any backend, once the node is ready.
#[napi]
pub fn history_read(
    handle_id: u32,
    topic: Data,
    count: f64,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let (history, is_raw) = (open(handle, &topic), handle.is_raw);
        let reading = async move {
            let messages = history.recent(count as usize).await?;
            Ok(ReturnValue::List(
                messages.iter().map(|it| to_value(it, is_raw)).collect(),
            ))
        };
        return_or_queue(
            handle,
            call,
            handle.in_order(RedisCallKind::Command, reading),
        )
    })
}

/// Streams the messages after an id. A gap is null.
#[napi]
pub fn history_subscribe(
    handle_id: u32,
    topic: Data,
    after: Option<String>,
    stream: CallId,
) -> Result<(), CodedError> {
    let after = after.map(|id| id.parse::<MessageId>()).transpose();
    let after = after.map_err(|error| command_error(&error))?;
    with_handle(handle_id, |handle| {
        let history = AnyHistory::new(handle.without_session(), &topic);
        let subscribing = async move { history.subscribe(after).await };
        let subscribing = handle.in_order(RedisCallKind::Conversation, subscribing);
        let Handle { queue, is_raw, .. } = handle.clone();
        spawn_stream(stream, handle, async move {
            let mut subscription = subscribing.await?;
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
            while let Some(event) = subscription.next().await {
                let item = if let HistoryEvent::Message(message) = event {
                    to_value(&message, is_raw)
                } else {
                    ReturnValue::Null
                };
                queue.wait_for_capacity().await;
                queue.push(stream, QueuedEvent::Item(item));
            }
            Ok(())
        });
        Ok(())
    })
}

fn open(handle: &Handle, topic: &[u8]) -> AnyHistory {
    AnyHistory::new(handle.presence.clone(), topic)
}

fn to_value(message: &HistoryMessage, is_raw: bool) -> ReturnValue {
    ReturnValue::List(vec![
        ReturnValue::Text(message.id.to_string()),
        ReturnValue::from_bytes(&message.payload, is_raw),
    ])
}

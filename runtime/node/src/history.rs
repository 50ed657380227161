//! Topic history.

use bytes::Bytes;
use headcount::pubsub::{History, HistoryMessage};
use headcount::{HistoryEvent, MessageId};
use napi_derive::napi;

use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::js_values::{
    CodedError, Data, ReturnValue, command_error, timeout_from_millis, unsupported_error,
};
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
        let mut history = open(handle, &topic)?;
        if let Some(max_len) = max_len {
            // A negative number or `NaN` becomes zero, which `publish` refuses.
            history = history.max_len(max_len as usize);
        }
        if let Some(max_age_ms) = max_age_ms {
            history = history.max_age(timeout_from_millis(max_age_ms));
        }
        let message = Bytes::from(message);
        return_or_queue(handle, call, async move {
            let id = history.publish(message).await?;
            Ok(ReturnValue::Text(id.to_string()))
        })
    })
}

/// Removes all messages.
#[napi]
pub fn history_clear(handle_id: u32, topic: Data, call: CallId) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let history = open(handle, &topic)?;
        return_or_queue(handle, call, async move {
            history.clear().await.map(|()| ReturnValue::Null)
        })
    })
}

/// Returns the last messages, each as its id and payload.
#[napi]
pub fn history_recent(handle_id: u32, topic: Data, count: f64) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let messages = open(handle, &topic)?.recent(count as usize);
        let messages = messages.map_err(|error| command_error(&error))?;
        let values = messages.iter().map(|it| to_value(it, handle.is_raw));
        Ok(ReturnValue::List(values.collect()))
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
        let presence = handle.without_session();
        let history = (presence.cluster().ok_or_else(unsupported_error)?).history(&*topic);
        let Handle { queue, is_raw, .. } = handle.clone();
        spawn_stream(stream, handle, async move {
            let mut subscription = history.subscribe(after).await?;
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
            while let Some(event) = subscription.recv().await {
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

fn open(handle: &Handle, topic: &[u8]) -> Result<History, CodedError> {
    Ok(handle.cluster()?.history(topic))
}

fn to_value(message: &HistoryMessage, is_raw: bool) -> ReturnValue {
    ReturnValue::List(vec![
        ReturnValue::Text(message.id.to_string()),
        ReturnValue::from_bytes(&message.payload, is_raw),
    ])
}

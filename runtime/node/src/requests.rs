//! Requests between nodes. Values are bytes here, and JSON in JavaScript.

use std::collections::BTreeMap;
use std::panic::resume_unwind;

use bytes::Bytes;
use headcount::Asked;
use headcount::requests::{RequestError, ServeError};
use napi_derive::napi;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::js_values::timeout_from_millis;
use crate::bridge::js_values::{CodedError, Data, ReturnValue, closed_error};
use crate::nodes;
use crate::streams::spawn_stream_on;

/// Requests that await a reply from JavaScript, by request number.
struct PendingReplies {
    last_id: u32,
    senders: BTreeMap<u32, oneshot::Sender<Bytes>>,
}

static PENDING_REPLIES: Mutex<PendingReplies> = Mutex::new(PendingReplies {
    last_id: 0,
    senders: BTreeMap::new(),
});

fn register_reply(reply: oneshot::Sender<Bytes>) -> u32 {
    let mut pending = PENDING_REPLIES.lock();
    pending.last_id = pending.last_id.wrapping_add(1);
    let request_id = pending.last_id;
    pending.senders.insert(request_id, reply);
    request_id
}

fn request_error(error: &RequestError) -> CodedError {
    match error {
        RequestError::Closed => closed_error(error),
        _ if error.may_have_been_executed() => {
            CodedError::new("UNKNOWN".to_owned(), error.to_string())
        }
        _ => not_sent_error(error),
    }
}

fn not_sent_error(error: &impl ToString) -> CodedError {
    CodedError::new("NOTSENT".to_owned(), error.to_string())
}

fn serve_error(error: &ServeError) -> CodedError {
    match error {
        ServeError::Closed => closed_error(error),
        _ => CodedError::new("ERR".to_owned(), error.to_string()),
    }
}

/// Serves requests for `name` until the stream is ended. Each item holds a number for [`reply`],
/// the requesting node, and the value as a string or, for internal handlers, as raw bytes.
#[napi]
pub fn serve(node: u32, name: String, is_raw: bool, stream: CallId) -> Result<(), CodedError> {
    let (node, queue) = nodes::lookup_any(node)?;
    let runtime = nodes::runtime_of(&node);
    let (requests, items) = (node.requests(), queue.clone());
    let requests = if is_raw {
        requests.internal()
    } else {
        requests
    };
    drop(node);
    spawn_stream_on(stream, &queue, &runtime, async move {
        let handler = {
            let items = items.clone();
            move |Asked { value, from, .. }: Asked<Bytes>| {
                let (reply, replied) = oneshot::channel();
                let from = ReturnValue::Text(from.whole().to_owned());
                let request = vec![
                    ReturnValue::Number(f64::from(register_reply(reply))),
                    from,
                    ReturnValue::from_bytes(&value, is_raw),
                ];
                items.push(stream, QueuedEvent::Item(ReturnValue::List(request)));
                // If the JavaScript handler threw, unwind without a reply and without printing a
                // panic.
                async move {
                    replied
                        .await
                        .unwrap_or_else(|_| resume_unwind(Box::new(())))
                }
            }
        };
        let _serving = requests
            .serve_bytes(&name, handler)
            .await
            .map_err(|error| serve_error(&error))?;
        items.push(stream, QueuedEvent::Reply(ReturnValue::Null));
        std::future::pending().await
    });
    Ok(())
}

/// The node's limit on the length of a message, request or reply.
#[napi]
pub fn max_message_bytes(node: u32) -> Result<u32, CodedError> {
    let (node, _) = nodes::lookup_any(node)?;
    let limit = node.requests().dispatcher.limits().max_message_bytes;
    Ok(u32::try_from(limit).unwrap_or(u32::MAX))
}

/// Replies to a request. `None` reports that the handler failed.
#[napi]
pub fn reply(request_id: u32, value: Option<Data>) {
    let sender = PENDING_REPLIES.lock().senders.remove(&request_id);
    if let (Some(sender), Some(value)) = (sender, value) {
        // The request may have timed out.
        let _ = sender.send(value.into());
    }
}

/// Sends a request to one node.
#[napi]
pub fn ask(
    node: u32,
    other: String,
    name: String,
    value: Data,
    milliseconds: f64,
    call: CallId,
) -> Result<(), CodedError> {
    let (node, queue) = nodes::lookup_any(node)?;
    let requests = node.requests().timeout(timeout_from_millis(milliseconds));
    let turn = nodes::turn_of(&node);
    nodes::runtime_of(&node).spawn(async move {
        if let Err(error) = turn.await {
            return queue.complete(call, Err(not_sent_error(&error)));
        }
        let reply = requests.ask_bytes(other, &name, value).await;
        queue.complete(
            call,
            reply
                .map(|reply| ReturnValue::from_bytes(&reply, false))
                .map_err(|error| request_error(&error)),
        );
    });
    Ok(())
}

/// Sends a request to all nodes that serve `name`. The result has three elements for each: name,
/// reply and error.
#[napi]
pub fn ask_all(
    node: u32,
    name: String,
    value: Data,
    milliseconds: f64,
    call: CallId,
) -> Result<(), CodedError> {
    let (node, queue) = nodes::lookup_any(node)?;
    let requests = node.requests().timeout(timeout_from_millis(milliseconds));
    let turn = nodes::turn_of(&node);
    nodes::runtime_of(&node).spawn(async move {
        if let Err(error) = turn.await {
            return queue.complete(call, Err(not_sent_error(&error)));
        }
        let mut replies = match requests.ask_all_bytes(&name, value) {
            Ok(replies) => replies,
            Err(error) => return queue.complete(call, Err(request_error(&error))),
        };
        let mut results = Vec::new();
        while let Some((node, reply)) = replies.recv().await {
            let (reply, error) = match reply {
                Ok(reply) => (ReturnValue::from_bytes(&reply, false), ReturnValue::Null),
                Err(error) => (ReturnValue::Null, ReturnValue::Text(error.to_string())),
            };
            results.extend([ReturnValue::Text(node.whole().to_owned()), reply, error]);
        }
        queue.complete(call, Ok(ReturnValue::List(results)));
    });
    Ok(())
}

//! The online status of accounts.

use std::sync::Arc;

use bytes::Bytes;
use napi_derive::napi;

use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::js_values::{CodedError, ReturnValue, command_error};
use crate::nodes::lookup;
use crate::streams::spawn_stream_on;

/// Returns the accounts that are online, each with its status.
#[napi]
pub fn online(node_index: u32, accounts: Vec<String>) -> Result<ReturnValue, CodedError> {
    let (node, _) = lookup(node_index)?;
    let online = node.players().online(accounts);
    let online = online.map_err(|error| command_error(&error))?.into_iter();
    let values = online.map(|(account, status)| to_value(account, Some(status)));
    Ok(ReturnValue::List(values.collect()))
}

/// Streams status changes. The status of an account that went offline is null.
#[napi]
pub fn follow_players(
    node_index: u32,
    accounts: Vec<String>,
    stream: CallId,
) -> Result<(), CodedError> {
    let (node, queue) = lookup(node_index)?;
    let changes = node.players().follow(accounts);
    let mut changes = changes.map_err(|error| command_error(&error))?;
    spawn_stream_on(stream, &Arc::clone(&queue), node.runtime(), async move {
        queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
        while let Some(change) = changes.recv().await {
            queue.wait_for_capacity().await;
            let item = to_value(change.account, change.status);
            queue.push(stream, QueuedEvent::Item(item));
        }
        Ok(())
    });
    Ok(())
}

fn to_value(account: String, status: Option<Bytes>) -> ReturnValue {
    let status = status.map_or(ReturnValue::Null, |it| ReturnValue::from_bytes(&it, false));
    ReturnValue::List(vec![ReturnValue::Text(account), status])
}

//! Matchmaking. Arguments and results are passed as JSON, as in the Redis port's `MATCH`.

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt as _;
use headcount::Access;
use headcount::actors::{Matchmaking, ServerInbox};
use napi_derive::napi;
use serde_json::Value;

use crate::bridge::event_queue::CallId;
use crate::bridge::js_values::CodedError;
use crate::bridge::thread_tables::{Table, clear};
use crate::game::actors::{Kind, actor_error};
use crate::nodes;
use crate::streams::end_stream;

thread_local! {
    /// The game servers, by the stream of their assignments.
    static SERVERS: Table<HashMap<CallId, Arc<ServerInbox>>> = Table::default();
}

impl Kind {
    fn matchmaking(&self) -> Result<Matchmaking, CodedError> {
        if self.allows_servers == Some(true) {
            Ok(nodes::lookup(self.node)?.0.matchmaking(&self.name))
        } else {
            Ok(self.actors()?.matchmaking())
        }
    }
}

fn to_json(reply: Value) -> String {
    match reply {
        Value::String(json) => json,
        other => other.to_string(),
    }
}

/// Executes a command. It begins before this returns, so that it is ordered with later calls.
#[napi]
pub fn call_matchmaking(
    kind: Kind,
    command: String,
    args: Vec<String>,
    stream: CallId,
) -> Result<(), CodedError> {
    let matchmaking = kind.matchmaking()?;
    let (node, _) = nodes::lookup(kind.node)?;
    let presence = node.presence();
    let mut executing = Box::pin(async move {
        let call = async move { matchmaking.execute(&command, &args).await };
        if presence.is_early() {
            return presence.when_ready(Access::Write, |_| call.map(Ok)).await?;
        }
        call.await
    });
    let _context = node.runtime().enter();
    let reply = executing.as_mut().now_or_never();
    kind.spawn_call(stream, async move |_, responder| {
        let reply = match reply {
            Some(reply) => reply,
            None => executing.await,
        };
        reply.map(|reply| responder.reply(to_json(reply)))
    })
}

/// Executes a command that only reads the local replica.
#[napi]
pub fn read_matchmaking(
    kind: Kind,
    command: String,
    name: String,
) -> Result<Option<String>, CodedError> {
    kind.check_ready()?;
    let reply = kind
        .matchmaking()?
        .execute(&command, &[name])
        .now_or_never();
    Ok(reply.transpose().map_err(actor_error)?.map(to_json))
}

/// Streams a player's status.
#[napi]
pub fn follow_status(kind: Kind, player: String, stream: CallId) -> Result<(), CodedError> {
    let mut statuses = kind.matchmaking()?.follow(player).map_err(actor_error)?;
    kind.spawn_call(stream, async move |_, responder| {
        while let Some(status) = statuses.recv_json().await {
            responder.send(status).await;
        }
        Ok(())
    })
}

/// Offers a game server until [`close_server`], and streams its assignments.
#[napi]
pub fn open_server(kind: Kind, server: String, stream: CallId) -> Result<(), CodedError> {
    let inbox = ServerInbox::from_json(&kind.matchmaking()?, &server).map_err(actor_error)?;
    SERVERS.with_borrow_mut(|servers| servers.insert(stream, Arc::clone(&inbox)));
    kind.spawn_call(stream, async move |_, responder| {
        loop {
            responder.send(inbox.next_json().await?).await;
        }
    })
}

fn with_server<T>(stream: CallId, change: impl FnOnce(&ServerInbox) -> T) -> Option<T> {
    SERVERS.with_borrow(|servers| servers.get(&stream).map(|inbox| change(inbox)))
}

#[napi]
pub fn set_server_capacity(stream: CallId, capacity: u32) {
    with_server(stream, |inbox| inbox.set_capacity(capacity as usize));
}

#[napi]
pub fn set_backfill(stream: CallId, id: String, is_wanted: bool) {
    with_server(stream, |inbox| inbox.set_backfill(&id, is_wanted));
}

#[napi]
pub fn stored_backfill(stream: CallId, id: String) -> Option<bool> {
    with_server(stream, |inbox| inbox.stored_backfill(&id)).flatten()
}

#[napi]
pub fn adopt_match(stream: CallId, id: String) -> Vec<String> {
    with_server(stream, |inbox| inbox.adopt(&id)).unwrap_or_default()
}

#[napi]
pub fn release_match(stream: CallId, id: String) {
    with_server(stream, |inbox| inbox.release(&id));
}

#[napi]
pub fn close_server(stream: CallId) {
    SERVERS.with_borrow_mut(|servers| servers.remove(&stream));
    end_stream(stream);
}

/// Empties the table when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&SERVERS);
}

//! Rosters, whose metadata stays JSON text.
//!
//! Results cross to JavaScript as JSON. Players are pairs of a key and its sessions, because V8 would
//! create a hidden class for each combination of keys in an object.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::StreamExt as _;
use headcount::roster::{List, Session, Update, Updates};
use headcount::{Error, RedisCallKind, Roster};
use napi_derive::napi;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::bridge::event_queue::CallId;
use crate::bridge::js_values::{CodedError, ReturnValue, to_json};
use crate::commands::return_or_queue;
use crate::nodes::with_node;
use crate::presence_handles::with_handle;
use crate::shared_watches::{self, Changes};
use crate::tracking::{self, Guard, admission};

/// Any JSON value.
pub(crate) type Meta = Box<RawValue>;

/// A roster's name and options, its node, and that node's presence handle.
#[napi(object)]
pub struct RosterName {
    pub node: u32,
    pub handle: u32,
    pub name: String,
    pub reconnect_window_ms: u32,
    pub reports_offline: bool,
    pub is_exclusive: bool,
}

impl RosterName {
    pub(crate) fn open(&self) -> Result<Roster<Meta>, CodedError> {
        let window = Duration::from_millis(self.reconnect_window_ms.into());
        let mut roster =
            with_node(self.node, |node| node.roster(&self.name))?.reconnect_window(window);
        if self.reports_offline {
            roster = roster.report_offline();
        }
        if self.is_exclusive {
            roster = roster.exclusive();
        }
        Ok(roster)
    }

    pub(crate) fn query<F: Future<Output = Result<impl Serialize, Error>> + Send + 'static>(
        &self,
        call: CallId,
        read: impl FnOnce(Roster<Meta>) -> F,
    ) -> Result<ReturnValue, CodedError> {
        let reading = read(self.open()?);
        with_handle(self.handle, |handle| {
            return_or_queue(handle, call, async move {
                Ok(ReturnValue::Text(to_json(&reading.await?)))
            })
        })
    }
}

fn parse_meta(json: &[u8]) -> Result<Meta, Error> {
    serde_json::from_slice(json).map_err(|error| Error::NotSerializable {
        reason: error.to_string(),
    })
}

/// Like `track`, with the roster's options. The result is `false` if it has `limit` other players.
#[napi]
pub fn try_track(
    roster: RosterName,
    key: String,
    meta: String,
    limit: Option<u32>,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let opened = roster.open()?;
    let kind = if limit.is_some() || roster.is_exclusive {
        RedisCallKind::Conversation
    } else {
        RedisCallKind::SessionChange
    };
    tracking::start(roster.handle, call, kind, async move {
        let guard = match limit {
            Some(limit) => {
                let meta = parse_meta(meta.as_bytes())?;
                opened.try_track(key, &meta, limit as usize).await?
            }
            None => Some(opened.track_encoded(&key, meta.as_bytes()).await?),
        };
        Ok(admission(guard.map(Guard::Json)))
    })
}

/// The same for a roster without options, which saves the conversion of a [`RosterName`].
#[napi]
pub fn track_in_roster(
    node: u32,
    handle_id: u32,
    name: String,
    key: String,
    meta: String,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let roster = with_node(node, |node| node.roster(name))?;
    tracking::start(handle_id, call, RedisCallKind::SessionChange, async move {
        let guard = roster.track_encoded(&key, meta.as_bytes()).await?;
        Ok(admission(Some(Guard::Json(guard))))
    })
}

/// Resumes a session. The result is the JSON of its metadata, or the [reason](tracking::eviction) of a refusal.
#[napi]
pub fn resume(
    roster: RosterName,
    key: String,
    token: String,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let opened = roster.open()?;
    tracking::start(
        roster.handle,
        call,
        RedisCallKind::Conversation,
        async move {
            match opened.resume(key, token).await {
                Ok((guard, meta)) => {
                    Ok((Some(Guard::Json(guard)), ReturnValue::Text(to_json(&meta))))
                }
                Err(Error::NotResumed {
                    reason,
                    kick_reason,
                    ..
                }) => Ok((None, tracking::eviction(reason, kick_reason.as_deref()))),
                Err(error) => Err(error),
            }
        },
    )
}

/// Replaces a roster's info.
#[napi]
pub fn set_roster_info(
    roster: RosterName,
    info: String,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    with_handle(roster.handle, |handle| {
        roster.query(call, |roster| {
            handle.in_order(RedisCallKind::Conversation, async move {
                roster.set_info(&parse_meta(info.as_bytes())?).await
            })
        })
    })
}

/// Ends a session that `untrack` has let linger, if it is still away.
#[napi]
pub fn end_dropped(roster: RosterName, key: String, reference: String) -> Result<(), CodedError> {
    with_handle(roster.handle, |handle| {
        let Ok(reference) = serde_json::from_value(reference.into()) else {
            return Ok(());
        };
        let (topic, player) = (roster.name.into_bytes(), key.into_bytes());
        if let Some(redis) = handle.presence.redis() {
            let presence = redis.clone();
            redis.end_in_order(move || presence.end_dropped_session(&topic, &player, reference));
        } else {
            // It fails only if the node has stopped, and then the wait of `end` reports that.
            drop((handle.cluster()?).end_dropped_session(&topic, &player, reference));
        }
        Ok(())
    })
}

/// Ends a player's sessions, and returns their number.
#[napi]
pub fn roster_kick(
    roster: RosterName,
    key: String,
    reason: String,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    with_handle(roster.handle, |handle| {
        roster.query(call, |roster| {
            handle.in_order(RedisCallKind::Conversation, async move {
                roster.kick_with_reason(key, reason).await
            })
        })
    })
}

/// Waits until the prompt peers have this node's writes, and fails after `subscribe_wait`. On Redis, it
/// waits for the ends of sessions.
#[napi]
pub fn wait_for_replication(handle_id: u32, call: CallId) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let done = |()| ReturnValue::Null;
        if let Some(redis) = handle.presence.redis().cloned() {
            return return_or_queue(handle, call, async move {
                redis.await_departures().await.map(done)
            });
        }
        let shared = Arc::clone(handle.cluster()?.shared());
        return_or_queue(
            handle,
            call,
            async move { shared.replicate().await.map(done) },
        )
    })
}

/// On Redis, waits until this process's copy of a topic has the node's earlier changes.
#[napi]
pub fn catch_up(handle_id: u32, topic: String, call: CallId) -> Result<ReturnValue, CodedError> {
    with_handle(handle_id, |handle| {
        let redis = handle.presence.redis().cloned();
        return_or_queue(handle, call, async move {
            if let Some(redis) = redis {
                redis.local_topic(topic.as_bytes()).await?;
            }
            Ok(ReturnValue::Null)
        })
    })
}

/// Returns a player's sessions.
#[napi]
pub fn roster_get(
    roster: RosterName,
    key: String,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    roster.query(call, |roster| async move { roster.get(key).await })
}

/// Returns all players.
#[napi]
pub fn roster_list(roster: RosterName, call: CallId) -> Result<ReturnValue, CodedError> {
    roster.query(call, |roster| async move {
        Ok(Vec::from_iter(roster.list().await?))
    })
}

/// Returns the number of players.
#[napi]
pub fn roster_count(roster: RosterName, call: CallId) -> Result<ReturnValue, CodedError> {
    roster.query(call, |roster| async move { roster.count().await })
}

/// Returns a page of players.
#[napi]
pub fn roster_page(
    roster: RosterName,
    after: Option<String>,
    size: u32,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    roster.query(call, |roster| async move {
        let page = roster.page(after.as_deref(), size as usize).await?;
        Ok((Vec::from_iter(page.players), page.next))
    })
}

/// Starts a [shared watch](shared_watches) of all players.
#[napi]
pub fn watch_roster(
    roster: RosterName,
    stream: CallId,
    listener: CallId,
) -> Result<(), CodedError> {
    let opened = roster.open()?;
    shared_watches::open(roster.handle, stream, listener, async move {
        let updates = opened.watch().await?;
        let players = List::new();
        Ok(RosterChanges { updates, players })
    })
}

struct RosterChanges {
    updates: Updates<Meta>,
    /// For the snapshots of listeners that join.
    players: List<Meta>,
}

impl Changes for RosterChanges {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<String>> {
        let update = ready!(self.updates.poll_next_unpin(context));
        Poll::Ready(update.map(|update| {
            let text = update_to_json(&update);
            self.players.extend(update.players);
            for key in &update.gone {
                self.players.remove(key);
            }
            text
        }))
    }

    fn snapshot(&self) -> String {
        to_json(&UpdateJson {
            snapshot: true,
            players: self.players.iter().collect(),
            arrived: self.players.keys().collect(),
            gone: &[],
            count: self.players.len(),
        })
    }
}

/// An [`Update`] that borrows its players.
#[derive(Serialize)]
struct UpdateJson<'a> {
    snapshot: bool,
    players: Vec<(&'a String, &'a Vec<Session<Meta>>)>,
    arrived: Vec<&'a String>,
    gone: &'a [String],
    count: usize,
}

fn update_to_json(update: &Update<Meta>) -> String {
    to_json(&UpdateJson {
        snapshot: update.snapshot,
        players: update.players.iter().collect(),
        arrived: update.arrived.iter().collect(),
        gone: &update.gone,
        count: update.count,
    })
}

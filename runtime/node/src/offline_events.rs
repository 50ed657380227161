//! A roster's offline events, which JavaScript answers by their number.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::UNIX_EPOCH;

use futures::{FutureExt as _, StreamExt as _};
use headcount::roster::{Cause, OfflineEvent, OfflineEvents};
use napi_derive::napi;
use serde::Serialize;

use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::js_values::{CodedError, ReturnValue, timeout_from_millis, to_json};
use crate::presence_handles::with_handle;
use crate::rosters::{Meta, RosterName};
use crate::steered_stream::Steered;
use crate::streams::{spawn_steered, steered};

#[derive(Default)]
struct Handling {
    /// `None` while it opens.
    events: Option<OfflineEvents>,
    /// Each player's latest event, with its number. One that returns replaces the unanswered one.
    unanswered: BTreeMap<String, (u32, OfflineEvent)>,
    last_number: u32,
}

#[derive(Serialize)]
struct EventJson<'a> {
    number: u32,
    key: &'a str,
    since: u128,
    cause: &'static str,
    meta: Option<Meta>,
}

impl<'a> EventJson<'a> {
    fn new(event: &'a OfflineEvent, number: u32) -> Self {
        let since = event.since().duration_since(UNIX_EPOCH);
        Self {
            number,
            key: event.key(),
            since: since.unwrap_or_default().as_millis(),
            cause: match event.cause() {
                Cause::Dropped => "dropped",
                Cause::Ended => "ended",
                Cause::ServerGone => "serverGone",
                _ => "unknown",
            },
            meta: event.meta(),
        }
    }
}

impl Handling {
    fn poll_item(&mut self, context: &mut Context<'_>) -> Poll<Option<String>> {
        let Some(events) = &mut self.events else {
            return Poll::Ready(None);
        };
        Poll::Ready(ready!(events.poll_next_unpin(context)).map(|event| {
            self.last_number = self.last_number.wrapping_add(1);
            let item = to_json(&EventJson::new(&event, self.last_number));
            (self.unanswered).insert(event.key().to_owned(), (self.last_number, event));
            item
        }))
    }
}

/// Streams the players who have been offline for `after_ms`.
#[napi]
pub fn watch_offline(roster: RosterName, after_ms: f64, stream: CallId) -> Result<(), CodedError> {
    let opened = roster.open()?;
    with_handle(roster.handle, |handle| {
        let (handling, queue) = (Steered::new(Handling::default()), Arc::clone(&handle.queue));
        spawn_steered(stream, handle, &Arc::clone(&handling), async move {
            let events = opened.offline(timeout_from_millis(after_ms)).await?;
            handling.steer(|it| it.events = Some(events));
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
            let push = |item| queue.push(stream, QueuedEvent::Item(ReturnValue::Text(item)));
            let forward = |it: &mut Handling, context: &mut Context<'_>| {
                it.poll_item(context).map(|item| item.map(push))
            };
            handling.run(&queue, forward).await;
            Ok(())
        });
        Ok(())
    })
}

/// Acknowledges an event, or makes it return.
#[napi]
pub fn answer_offline(stream: CallId, key: String, number: u32, is_handled: bool) {
    let take = |handling: &mut Handling| {
        handling.unanswered.get(&key).filter(|it| it.0 == number)?;
        handling.unanswered.remove(&key)
    };
    if let Some((_, event)) = steered::<Handling>(stream).and_then(|it| it.steer(take))
        && is_handled
    {
        // In a cluster it never waits. If the node has stopped, another server gets the event.
        drop(event.ack().now_or_never());
    }
}

//! The followers of a roster in one JavaScript thread, which share a stream.
//!
//! An item is the JSON of `[snapshotOf, changes]`, and a change is `[key, sessions, hasArrived,
//! members]`. The sessions are JSON text, which each member parses into its own copy, or null if the
//! player has gone. Items are queued under the group's lock, which keeps their order.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use headcount::Roster;
use headcount::roster::{FollowerGroup, GroupUpdate};
use napi_derive::napi;

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{
    CodedError, Data, ReturnValue, closed_error, command_error, to_json,
};
use crate::nodes::LEFT_MESSAGE;
use crate::presence_handles::with_handle;
use crate::rosters::{Meta, RosterName};
use crate::steered_stream::Steered;
use crate::streams::{spawn_steered, spawn_stream, steered};

struct Group {
    /// `None` while it opens, which may wait for the index.
    followers: Option<FollowerGroup>,
    roster: Roster<Meta>,
    stream: CallId,
    queue: Arc<EventQueue>,
}

/// Starts a group's stream. Members may be added once its result has arrived.
#[napi]
pub fn open_follower_group(roster: RosterName, stream: CallId) -> Result<(), CodedError> {
    let opened = roster.open()?;
    with_handle(roster.handle, |handle| {
        let queue = Arc::clone(&handle.queue);
        let group = Steered::new(Group {
            followers: None,
            roster: opened.clone(),
            stream,
            queue: Arc::clone(&queue),
        });
        spawn_steered(stream, handle, &Arc::clone(&group), async move {
            let followers = opened.follower_group().await?;
            group.steer(|group| group.followers = Some(followers));
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
            group.run(&queue, Group::forward).await;
            Ok(())
        });
        Ok(())
    })
}

/// On Redis, loads the players of a member who is about to join. They are kept until `stream` is ended.
#[napi]
pub fn load_players(roster: RosterName, keys: Vec<Data>, stream: CallId) -> Result<(), CodedError> {
    let opened = roster.open()?;
    let players: Vec<_> = keys.into_iter().map(|key| key[..].into()).collect();
    with_handle(roster.handle, |handle| {
        let queue = Arc::clone(&handle.queue);
        spawn_stream(stream, handle, async move {
            let _loaded = opened.load_players(&players).await?;
            queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
            std::future::pending().await
        });
        Ok(())
    })
}

/// Makes a member follow more players. A new member gets a snapshot.
#[napi]
pub fn follow_in_group(stream: CallId, member: CallId, keys: Vec<Data>) -> Result<(), CodedError> {
    let keys: Vec<&[u8]> = keys.iter().map(|key| &**key).collect();
    change_group(stream, |group| group.add(member as u64, &keys))
        .ok_or_else(|| closed_error(LEFT_MESSAGE))?
        .map_err(|error| command_error(&error))
}

/// Makes a member stop following a player.
#[napi]
pub fn unfollow_in_group(stream: CallId, member: CallId, key: Data) {
    change_group(stream, |group| group.remove(member as u64, &key));
}

/// Removes a member.
#[napi]
pub fn leave_group(stream: CallId, member: CallId) {
    change_group(stream, |group| group.leave(member as u64));
}

/// Returns `None` if the stream has ended.
fn change_group<R>(stream: CallId, change: impl FnOnce(&mut FollowerGroup) -> R) -> Option<R> {
    let group = steered::<Group>(stream)?;
    let mut group = group.lock();
    let result = change(group.followers.as_mut()?);
    while let Some(update) = group.followers.as_mut()?.take_update() {
        group.push(&update);
    }
    Some(result)
}

impl Group {
    fn forward(&mut self, context: &mut Context<'_>) -> Poll<Option<()>> {
        let Some(followers) = &mut self.followers else {
            return Poll::Ready(None);
        };
        let update = ready!(followers.poll_next(context));
        Poll::Ready(update.map(|update| self.push(&update)))
    }

    fn push(&self, update: &GroupUpdate) {
        let changes = update.changes.iter().map(|change| {
            let key = String::from_utf8_lossy(&change.key);
            let sessions = (change.player.as_ref()).map(|it| self.roster.sessions_json(it));
            (key, sessions, change.has_arrived, &change.members)
        });
        let text = to_json(&(update.snapshot_of, changes.collect::<Vec<_>>()));
        let item = QueuedEvent::Item(ReturnValue::Text(text));
        self.queue.push(self.stream, item);
    }
}

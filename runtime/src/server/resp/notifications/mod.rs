//! Keyspace notifications for the commands of Redis clients.
//!
//! Handlers know nothing about events. Before a command runs, the dispatcher plans its possible
//! events from its name, its arguments and the data (`rules`). Afterwards the reply decides whether
//! the command changed anything. Only the node that ran the handler publishes, so each event is
//! published once in the cluster. The core publishes `expired` itself.

mod rules;

use std::sync::Arc;

use headcount_cluster::WallMs;
use headcount_presence::core::State;
use headcount_presence::integer::parse_integer;
use headcount_presence::internal::{Blob, Database, NotificationFlags};

use super::ServerState;
use super::context::Deferred;

/// The events that a command may cause.
pub(super) struct EventPlan {
    database: Database,
    success: Success,
    events: Vec<Event>,
}

/// The replies, other than errors, which show that a command changed something.
enum Success {
    Any,
    /// Any but null, an integer below 1, or an array that is empty or begins with an error.
    NonEmpty,
    Null,
    Equal(Blob),
}

struct Event {
    class: NotificationFlags,
    name: &'static str,
    /// The stored key, or `None` for the key that the reply begins with.
    key: Option<Blob>,
    condition: KeyCondition,
}

/// What must be true of an event's key after the command.
#[derive(Clone, Copy)]
enum KeyCondition {
    Any,
    Exists,
    Missing,
}

impl EventPlan {
    /// Publishes the events of a command that has returned `reply`.
    pub(super) fn publish(self, reply: &[u8], state: &mut State, now: WallMs) {
        if !self.success.accepts(reply) {
            return;
        }
        let replied_key = first_item(reply).map(|key| self.database.stored_key(key));
        for event in &self.events {
            let Some(key) = event.key.as_deref().or(replied_key.as_deref()) else {
                continue;
            };
            let applies = match event.condition {
                KeyCondition::Any => true,
                KeyCondition::Exists => state.type_of(key, now).is_some(),
                KeyCondition::Missing => state.type_of(key, now).is_none(),
            };
            if applies {
                state.notify_keyspace_event(event.class, event.name, key);
            }
        }
    }

    /// Extends a deferred command, so that it publishes its events when it has its reply.
    pub(super) fn publish_after(self, deferred: &mut Deferred, server: &ServerState) {
        let shared = Arc::clone(&server.node.shared);
        let command = std::mem::replace(&mut deferred.reply, Box::pin(std::future::pending()));
        deferred.reply = Box::pin(async move {
            let out = command.await?;
            if !shared.read(|state, _| state.notification_flags().is_empty()) {
                shared.write_and_send(|state, now| self.publish(&out.output.tail, state, now));
            }
            Ok(out)
        });
    }
}

impl Success {
    fn accepts(&self, reply: &[u8]) -> bool {
        // A command that blocks has written no reply yet.
        let Some((kind, number, rest)) = split_header(reply) else {
            return false;
        };
        if kind == b'-' {
            return false;
        }
        let is_null = kind == b'_' || matches!(kind, b'$' | b'*') && number == Some(-1);
        let is_empty = matches!(kind, b':' | b'*' | b'~') && number <= Some(0);
        let starts_with_error = kind == b'*' && rest.starts_with(b"-");
        match self {
            Self::Any => true,
            Self::NonEmpty => !is_null && !is_empty && !starts_with_error,
            Self::Null => is_null,
            Self::Equal(expected) => bulk_string(reply) == Some(expected),
        }
    }
}

/// Splits an encoded reply into its type byte, the number in its first line, and the other lines.
fn split_header(reply: &[u8]) -> Option<(u8, Option<i64>, &[u8])> {
    let (kind, rest) = reply.split_first()?;
    let end = rest.iter().position(|byte| *byte == b'\r')?;
    Some((
        *kind,
        parse_integer(&rest[..end]).ok(),
        rest.get(end + 2..)?,
    ))
}

fn bulk_string(reply: &[u8]) -> Option<&[u8]> {
    let (b'$', Some(len), rest) = split_header(reply)? else {
        return None;
    };
    rest.get(..usize::try_from(len).ok()?)
}

/// The string that an array begins with.
fn first_item(reply: &[u8]) -> Option<&[u8]> {
    let (b'*', _, items) = split_header(reply)? else {
        return None;
    };
    bulk_string(items)
}

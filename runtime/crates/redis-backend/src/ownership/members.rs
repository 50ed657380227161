//! Membership for the Redis backend, derived from the leases.
//!
//! Redis does not announce lease changes, so each node polls as often as it renews its own lease. A
//! member with a valid lease is Up. A member whose lease has expired but has not yet been removed
//! by another node is Down, because it may still renew that lease. A member without a lease is
//! Gone. While Redis does not respond, the states do not change.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt};
use headcount_cluster::platform::executor;
use headcount_cluster::platform::sync_stream::SyncStream;
use parking_lot::Mutex;
use redis::Value;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use crate::backend::Backend;
use crate::connections::reply;
use crate::error::RedisFault;
use headcount_cluster::MemberState;

/// The capacity of the event queue. On overflow the oldest events are dropped, but `current()`
/// remains correct.
const EVENT_CAPACITY: usize = 1024;

/// A node that has a lease in Redis.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct RedisMember {
    /// The node's name.
    pub name: String,
    /// The identifier under which Redis records the node's ephemeral entries. It changes with every
    /// new lease.
    pub origin: String,
}

/// A change of a member's state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedisMemberEvent {
    /// The member.
    pub member: RedisMember,
    /// The member's new state.
    pub state: MemberState,
}

/// The current members and a stream of their changes. The stream ends when the last handle to this
/// node is dropped, or when the node stops because another installation was on its Redis first.
///
/// A reader that falls more than 1,024 events behind misses the oldest. This does not affect
/// [`current`](Self::current).
pub struct RedisMembers {
    members: Arc<Mutex<Vec<(RedisMember, MemberState)>>>,
    events: SyncStream<RedisMemberEvent>,
}

impl RedisMembers {
    /// Returns the next change, or `None` once the stream has ended. Cancel safe: no event is
    /// lost.
    pub async fn recv(&mut self) -> Option<RedisMemberEvent> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<RedisMemberEvent, TryRecvError> {
        executor::try_recv(self)
    }

    /// Returns all nodes that have a lease, sorted by name, as of the last poll. While Redis
    /// responds, the list is at most a third of a lease duration old.
    pub fn current(&self) -> Vec<(RedisMember, MemberState)> {
        self.members.lock().clone()
    }
}

impl Stream for RedisMembers {
    type Item = RedisMemberEvent;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<RedisMemberEvent>> {
        self.events.poll_next_unpin(context)
    }
}

impl fmt::Debug for RedisMembers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisMembers")
            .field("current", &self.current())
            .finish_non_exhaustive()
    }
}

/// This node's member list. Dropping it ends all member streams.
#[derive(Debug)]
pub(crate) struct MemberList {
    subscribe: Arc<Mutex<Vec<(RedisMember, MemberState)>>>,
    events: broadcast::Sender<RedisMemberEvent>,
    closed: CancellationToken,
}

impl MemberList {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            subscribe: Arc::default(),
            events: broadcast::Sender::new(EVENT_CAPACITY),
            closed: CancellationToken::new(),
        })
    }

    /// Ends the streams.
    pub(crate) fn close(&self) {
        self.closed.cancel();
    }

    /// Replaces the member list and publishes the changes.
    pub(crate) fn update(&self, current: Vec<(RedisMember, MemberState)>) {
        let mut members = self.subscribe.lock();
        let changes = diff(&members, &current);
        *members = current;
        drop(members);
        for change in changes {
            // There may be no listeners.
            let _ = self.events.send(change);
        }
    }

    pub(crate) fn subscribe(&self) -> RedisMembers {
        let events = futures::stream::unfold(self.events.subscribe(), |mut events| async {
            loop {
                match events.recv().await {
                    Ok(event) => return Some((event, events)),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        });
        RedisMembers {
            members: Arc::clone(&self.subscribe),
            events: SyncStream::new(events.take_until(self.closed.clone().cancelled_owned())),
        }
    }
}

/// Returns the changes between two polls. Gone events come first, so a node with a new lease leaves
/// under its old origin before it joins under the new one.
fn diff(
    before: &[(RedisMember, MemberState)],
    current: &[(RedisMember, MemberState)],
) -> Vec<RedisMemberEvent> {
    let event = |member: &RedisMember, state| RedisMemberEvent {
        member: member.clone(),
        state,
    };
    let is_listed = |member: &RedisMember| current.iter().any(|(other, _)| other == member);
    let gone = before
        .iter()
        .filter(|(member, _)| !is_listed(member))
        .map(|(member, _)| event(member, MemberState::Gone));
    let changed = current
        .iter()
        .filter(|known| !before.contains(known))
        .map(|(member, state)| event(member, *state));
    gone.chain(changed).collect()
}

/// Queries Redis for the nodes that have a lease.
pub(crate) async fn fetch(
    backend: &Backend,
) -> Result<Vec<(RedisMember, MemberState)>, RedisFault> {
    let response = reply::array(
        backend
            .run(&backend.meta_script(&backend.scripts.members))
            .await?,
    )?;
    let mut members = response
        .as_chunks::<3>()
        .0
        .iter()
        .map(parse_member)
        .collect::<Result<Vec<_>, _>>()?;
    members.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(members)
}

fn parse_member(fields: &[Value; 3]) -> Result<(RedisMember, MemberState), RedisFault> {
    let decode = |value: &Value| {
        let text = reply::bulk(value.clone())?.unwrap_or_default();
        Ok::<_, RedisFault>(String::from_utf8_lossy(&text).into_owned())
    };
    let remaining_ms = reply::integer(fields[2].clone())?;
    let state = if remaining_ms > 0 {
        MemberState::Up
    } else {
        MemberState::Down
    };
    Ok((
        RedisMember {
            name: decode(&fields[0])?,
            origin: decode(&fields[1])?,
        },
        state,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member_list(members: &[(&str, &str, MemberState)]) -> Vec<(RedisMember, MemberState)> {
        let member = |name: &str, origin: &str| RedisMember {
            name: name.into(),
            origin: origin.into(),
        };
        members
            .iter()
            .map(|(name, origin, state)| (member(name, origin), *state))
            .collect()
    }

    fn events_between(
        before: &[(&str, &str, MemberState)],
        current: &[(&str, &str, MemberState)],
    ) -> Vec<String> {
        let line = |event: RedisMemberEvent| {
            format!(
                "{} {} {:?}",
                event.member.name, event.member.origin, event.state
            )
        };
        diff(&member_list(before), &member_list(current))
            .into_iter()
            .map(line)
            .collect()
    }

    #[test]
    fn only_changed_members_produce_events() {
        use MemberState::{Down, Up};
        assert_eq!(events_between(&[], &[("a", "1", Up)]), ["a 1 Up"]);
        assert_eq!(
            events_between(&[("a", "1", Up)], &[("a", "1", Up)]),
            [""; 0]
        );
        assert_eq!(
            events_between(
                &[("a", "1", Up), ("b", "2", Up)],
                &[("a", "1", Up), ("b", "2", Down)]
            ),
            ["b 2 Down"]
        );
        assert_eq!(
            events_between(&[("a", "1", Up), ("b", "2", Down)], &[("a", "1", Up)]),
            ["b 2 Gone"]
        );
        assert_eq!(
            events_between(&[("a", "1", Up)], &[("a", "2", Up)]),
            ["a 1 Gone", "a 2 Up"]
        );
    }
}

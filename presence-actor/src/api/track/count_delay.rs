//! Delayed leaves in a stream of counts.
//!
//! Counts do not say who has left. So each decrease is held, and an increase cancels the oldest one.
//! If every player returns within the delay, then so does every held decrease, however the reloads
//! overlap. A reported count is at most the true one plus the leaves during the delay.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tokio::time::Instant;

use super::leave_delay::{Delayable, Held};
use crate::replica::presences::{CountUpdate, PresenceCount};

/// The topics that are occupied or have held leaves.
#[derive(Default)]
pub(super) struct DelayedCounts {
    topics: BTreeMap<Bytes, DelayedTopic>,
    next_decrease: u64,
}

#[derive(Default)]
struct DelayedTopic {
    players: DelayedCount,
    sessions: DelayedCount,
}

#[derive(Default)]
struct DelayedCount {
    actual: usize,
    /// The actual count plus the decreases.
    reported: usize,
    /// The number and the size of each held decrease, oldest first.
    decreases: VecDeque<(u64, usize)>,
}

impl Delayable for CountUpdate {
    /// The number of a decrease. One that has been cancelled stays held, and then changes nothing.
    type Key = u64;
    /// Its topic.
    type Leave = Bytes;
    type State = DelayedCounts;

    fn unchanged() -> Self {
        Self {
            counts: Vec::new(),
            is_snapshot: false,
        }
    }

    fn is_reported(&self) -> bool {
        self.is_snapshot || !self.counts.is_empty()
    }

    fn hold(&mut self, held: &mut Held<Self>, state: &mut DelayedCounts, now: Instant) {
        self.counts.retain_mut(|count| {
            let topic = state.topics.entry(count.topic.clone()).or_default();
            let (before, decrease) = (topic.reported(), state.next_decrease);
            let has_fewer_players = topic.players.set(count.players, decrease);
            if topic.sessions.set(count.sessions, decrease) || has_fewer_players {
                held.hold(decrease, count.topic.clone(), now);
                state.next_decrease += 1;
            }
            (count.players, count.sessions) = topic.reported();
            topic.reported() != before
        });
    }

    fn release(&mut self, due: impl Iterator<Item = (u64, Bytes)>, state: &mut DelayedCounts) {
        let counts = self.counts.drain(..);
        let mut counts: BTreeMap<_, _> = counts.map(|it| (it.topic.clone(), it)).collect();
        for (decrease, name) in due {
            let Some(topic) = state.topics.get_mut(&name) else {
                continue;
            };
            let before = topic.reported();
            topic.players.release(decrease);
            topic.sessions.release(decrease);
            let (players, sessions) = topic.reported();
            if sessions == 0 {
                state.topics.remove(&name);
            }
            if (players, sessions) != before {
                let count = PresenceCount {
                    topic: name.clone(),
                    players,
                    sessions,
                };
                counts.insert(name, count);
            }
        }
        self.counts = counts.into_values().collect();
    }
}

impl DelayedCounts {
    /// Starts from the counts that a stream has already reported.
    pub(super) fn after(reported: CountUpdate) -> Self {
        let mut state = Self::default();
        for count in reported.counts {
            let topic = state.topics.entry(count.topic).or_default();
            topic.players.set(count.players, 0);
            topic.sessions.set(count.sessions, 0);
        }
        state
    }
}

impl DelayedTopic {
    /// Players and sessions. Another player's second tab can cancel a held player's session.
    fn reported(&self) -> (usize, usize) {
        let players = self.players.reported;
        (players, self.sessions.reported.max(players))
    }
}

impl DelayedCount {
    /// Returns whether the count has decreased, in which case that is held under the number `next`.
    fn set(&mut self, actual: usize, next: u64) -> bool {
        let before = std::mem::replace(&mut self.actual, actual);
        if actual < before {
            self.decreases.push_back((next, before - actual));
            return true;
        }
        let mut increase = actual - before;
        while increase > 0
            && let Some((_, oldest)) = self.decreases.front_mut()
        {
            let cancelled = increase.min(*oldest);
            increase -= cancelled;
            *oldest -= cancelled;
            self.decreases.pop_front_if(|(_, size)| *size == 0);
        }
        self.reported += increase;
        false
    }

    /// Reports the decreases up to this one.
    fn release(&mut self, last: u64) {
        while let Some((_, size)) = self.decreases.pop_front_if(|(number, _)| *number <= last) {
            self.reported -= size;
        }
    }
}

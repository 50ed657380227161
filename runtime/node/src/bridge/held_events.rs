//! Events that wait for the streams that were woken before them.
//!
//! A watch queues its events from a task, and a message needs none. So that the message does not
//! overtake them, it is held until those tasks have run. Streams that are woken later do not delay it.
//! Nor does a stream that waits for room in a full queue, because a busy watch could then starve all
//! subscriptions.

use std::collections::{BTreeSet, VecDeque};

use super::event_queue::{CallId, QueuedEvent};

/// The position of a stream's wake-up among all others.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn(u64);

#[derive(Default)]
pub(super) struct HeldEvents {
    latest_turn: Turn,
    /// The turns of the streams whose tasks have yet to run.
    open_turns: BTreeSet<Turn>,
    /// Each with the last turn that it waits for.
    events: VecDeque<(Turn, CallId, QueuedEvent)>,
    bytes: usize,
}

impl HeldEvents {
    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn begin_turn(&mut self) -> Turn {
        self.latest_turn.0 += 1;
        self.open_turns.insert(self.latest_turn);
        self.latest_turn
    }

    pub(super) fn end_turn(&mut self, turn: Turn) {
        self.open_turns.remove(&turn);
    }

    pub(super) fn end_all_turns(&mut self) {
        self.open_turns.clear();
    }

    pub(super) fn push(&mut self, to: CallId, event: QueuedEvent) {
        self.bytes += event.memory_size();
        self.events.push_back((self.latest_turn, to, event));
    }

    /// Removes the oldest event, unless it must wait.
    pub(super) fn pop(&mut self) -> Option<(CallId, QueuedEvent)> {
        let oldest_open = self.open_turns.first();
        let (_, to, event) = self
            .events
            .pop_front_if(|(turn, ..)| oldest_open.is_none_or(|open| *open > *turn))?;
        self.bytes -= event.memory_size();
        Some((to, event))
    }
}

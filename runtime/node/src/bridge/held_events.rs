//! Events that wait for the streams that were woken before them.
//!
//! A watch queues its events from a task, and a message needs none. So that the message does not
//! overtake them, it is held until those tasks have run. Streams that are woken later do not delay it.
//! Nor does a stream that waits for room in a full queue, because a busy watch could then starve all
//! subscriptions.
//!
//! A watch reports the state at the time of its poll. So that a later change does not overtake the message
//! either, the thread that has delivered it polls those streams itself before it applies another write.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Weak;

use super::event_queue::{CallId, QueuedEvent};
use super::stream_waker::WokenStream;

/// The position of a stream's wake-up among all others.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn(u64);

#[derive(Default)]
pub(super) struct HeldEvents {
    latest_turn: Turn,
    /// The turns of the streams whose tasks have yet to run.
    open_turns: BTreeMap<Turn, Weak<WokenStream>>,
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

    pub(super) fn begin_turn(&mut self, stream: Weak<WokenStream>) -> Turn {
        self.latest_turn.0 += 1;
        self.open_turns.insert(self.latest_turn, stream);
        self.latest_turn
    }

    /// The streams that the held events wait for.
    pub(super) fn awaited_streams(&self) -> Vec<Weak<WokenStream>> {
        let awaited = (self.events.back()).map(|(turn, ..)| self.open_turns.range(..=turn));
        (awaited.into_iter().flatten().map(|it| it.1.clone())).collect()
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
        let oldest_open = self.open_turns.keys().next();
        let (_, to, event) = self
            .events
            .pop_front_if(|(turn, ..)| oldest_open.is_none_or(|open| *open > *turn))?;
        self.bytes -= event.memory_size();
        Some((to, event))
    }
}

//! The queue of atomic commands that wait until this node may serve, in arrival order.

use std::collections::BTreeMap;

use headcount_cluster::Origin;
use headcount_cluster::knobs::Knob;

use super::home::CallRequest;
use crate::limits::{MAX_PARKED_BYTES, MAX_PARKED_COMMANDS};

/// A queued command.
#[derive(Debug)]
pub(super) struct QueuedCall {
    pub(super) caller: Origin,
    pub(super) request: CallRequest,
}

#[derive(Debug, Default)]
pub(super) struct CallQueue {
    by_arrival: BTreeMap<u64, QueuedCall>,
    by_call: BTreeMap<(Origin, u64), u64>,
    bytes: usize,
    arrivals: u64,
}

impl CallQueue {
    pub(super) fn len(&self) -> usize {
        self.by_arrival.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_arrival.is_empty()
    }

    pub(super) fn contains(&self, caller: Origin, number: u64) -> bool {
        self.by_call.contains_key(&(caller, number))
    }

    /// Whether there is room for another.
    pub(super) fn has_room(&self, request: &CallRequest) -> bool {
        self.len() < Knob::ParkedCommands.cap(MAX_PARKED_COMMANDS)
            && (self.is_empty() || self.bytes + request.command.byte_len() <= MAX_PARKED_BYTES)
    }

    pub(super) fn add(&mut self, caller: Origin, request: CallRequest) {
        self.bytes += request.command.byte_len();
        self.arrivals += 1;
        self.by_call.insert((caller, request.number), self.arrivals);
        self.by_arrival
            .insert(self.arrivals, QueuedCall { caller, request });
    }

    /// The oldest command that satisfies the predicate.
    pub(super) fn first(&self, is_runnable: impl Fn(&QueuedCall) -> bool) -> Option<(Origin, u64)> {
        let first = self.by_arrival.values().find(|queued| is_runnable(queued));
        first.map(|queued| (queued.caller, queued.request.number))
    }

    pub(super) fn take(&mut self, caller: Origin, number: u64) -> Option<QueuedCall> {
        let arrival = self.by_call.remove(&(caller, number))?;
        let queued = self.by_arrival.remove(&arrival)?;
        self.bytes -= queued.request.command.byte_len();
        Some(queued)
    }

    pub(super) fn drop_caller(&mut self, caller: Origin) {
        let calls = self
            .by_call
            .range((caller, 0)..=(caller, u64::MAX))
            .map(|((_, number), _)| *number);
        for number in calls.collect::<Vec<u64>>() {
            self.take(caller, number);
        }
    }
}

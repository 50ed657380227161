//! The queue of atomic commands that wait for a round or for their dependencies.
//!
//! A caller's commands are executed in the order of their numbers, and callers are served in order
//! of arrival. A later call depends on all that an earlier one does, so only each caller's first
//! call needs checking, however many are waiting behind it.

use std::collections::BTreeMap;

use headcount_cluster::Origin;
use headcount_cluster::primitives::knobs::Knob;

use super::execution::CallRequest;
use crate::types::limits::{MAX_PARKED_BYTES, MAX_PARKED_COMMANDS};

#[derive(Debug)]
struct QueuedCall {
    arrival: u64,
    request: Box<CallRequest>,
}

#[derive(Debug, Default)]
pub(crate) struct CallQueue {
    /// Each caller's calls, by number.
    by_caller: BTreeMap<Origin, BTreeMap<u64, QueuedCall>>,
    len: usize,
    bytes: usize,
    arrivals: u64,
}

impl CallQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn contains(&self, caller: Origin, number: u64) -> bool {
        let calls = self.by_caller.get(&caller);
        calls.is_some_and(|calls| calls.contains_key(&number))
    }

    /// Whether there is room for another.
    pub(super) fn has_room(&self, request: &CallRequest) -> bool {
        self.len() < Knob::ParkedCommands.cap(MAX_PARKED_COMMANDS)
            && (self.is_empty() || self.bytes + request.command.byte_len() <= MAX_PARKED_BYTES)
    }

    /// Adds a call that the queue does not [contain](Self::contains).
    pub(super) fn add(&mut self, caller: Origin, request: CallRequest) {
        self.len += 1;
        self.bytes += request.command.byte_len();
        self.arrivals += 1;
        let (number, arrival) = (request.number, self.arrivals);
        let request = Box::new(request);
        let calls = self.by_caller.entry(caller).or_default();
        calls.insert(number, QueuedCall { arrival, request });
    }

    /// The oldest of the callers' first commands that satisfies the predicate.
    pub(super) fn first(
        &self,
        is_runnable: impl Fn(Origin, &CallRequest) -> bool,
    ) -> Option<(Origin, u64)> {
        let firsts = (self.by_caller.iter())
            .filter_map(|(caller, calls)| Some((*caller, calls.first_key_value()?.1)));
        firsts
            .filter(|(caller, call)| is_runnable(*caller, &call.request))
            .min_by_key(|(_, call)| call.arrival)
            .map(|(caller, call)| (caller, call.request.number))
    }

    pub(super) fn take(&mut self, caller: Origin, number: u64) -> Option<Box<CallRequest>> {
        let calls = self.by_caller.get_mut(&caller)?;
        let QueuedCall { request, .. } = calls.remove(&number)?;
        if calls.is_empty() {
            self.by_caller.remove(&caller);
        }
        self.len -= 1;
        self.bytes -= request.command.byte_len();
        Some(request)
    }

    pub(super) fn drop_caller(&mut self, caller: Origin) {
        for call in self.by_caller.remove(&caller).unwrap_or_default().values() {
            self.len -= 1;
            self.bytes -= call.request.command.byte_len();
        }
    }
}

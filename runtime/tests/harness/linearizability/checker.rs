//! A linearizability checker for one object, by the search of Wing and Gong with Lowe's cache.

use std::collections::BTreeSet;
use std::fmt::Debug;

/// A call, with its result if that is known.
pub(super) trait Operation: Debug + PartialEq {
    /// The state afterwards, or `None` if the result is impossible in this state.
    fn apply(&self, state: u64) -> Option<u64>;
}

/// An operation and its interval, in a logical time that all clients share.
#[derive(Debug)]
pub(super) struct Event<O> {
    pub(super) operation: O,
    pub(super) start: u64,
    /// `None` if the outcome is unknown: the operation takes effect at any later time, or never.
    pub(super) end: Option<u64>,
}

/// Searches for a serial order that explains a history, which is sorted by `start` and begins in
/// state 0. Fails with the first event that no order gets past.
pub(super) fn check<O: Operation>(history: &[Event<O>]) -> Result<(), usize> {
    let start = (vec![false; history.len()], 0);
    let mut seen = BTreeSet::new();
    let mut stack = vec![start];
    let mut furthest = 0;
    while let Some((done, state)) = stack.pop() {
        let open = || {
            history
                .iter()
                .enumerate()
                .filter(|(index, _)| !done[*index])
        };
        let Some((horizon, next_to_end)) = open()
            .filter_map(|(index, event)| Some((event.end?, index)))
            .min()
        else {
            return Ok(());
        };
        furthest = furthest.max(next_to_end);
        let mut candidates: Vec<(usize, &Event<O>)> = Vec::new();
        for (index, event) in open().take_while(|(_, event)| event.start < horizon) {
            // Equal operations with unknown outcomes are interchangeable.
            let is_twin = |(_, other): &(usize, &Event<O>)| {
                other.end.is_none() && other.operation == event.operation
            };
            if event.end.is_some() || !candidates.iter().any(is_twin) {
                candidates.push((index, event));
            }
        }
        // Those with unknown outcomes are tried last.
        candidates.sort_by_key(|(_, event)| std::cmp::Reverse(event.end.unwrap_or(u64::MAX)));
        for (index, event) in candidates {
            if let Some(state) = event.operation.apply(state) {
                let mut done = done.clone();
                done[index] = true;
                if seen.insert((done.clone(), state)) {
                    stack.push((done, state));
                }
            }
        }
    }
    Err(furthest)
}

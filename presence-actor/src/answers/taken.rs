//! Recent pops and their outcomes.
//!
//! A home node pops an element once, but a second home node that was unaware of the first may have popped it for
//! another caller. Only the callers know which of them received the element.

use std::collections::{HashMap, VecDeque};

use foldhash::fast::FixedState;
use headcount_cluster::{Hlc, Origin};
use headcount_cluster::knobs::Knob;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::Dot;
use crate::element::ElementKey;
use crate::limits::{MAX_TAKEN_ELEMENTS, MAX_TAKERS};

/// A pop of an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Take {
    pub(crate) dot: Dot,
    /// The caller, and the number of its call.
    pub(crate) call: (Origin, u64),
    /// Its outcome, if known.
    pub(crate) fate: Option<Fate>,
}

impl Take {
    /// Whether the element was removed without a call: by `LTRIM` or `LREM`, or by a pop that needed no confirmation.
    fn is_without_call(&self) -> bool {
        self.call.1 == 0
    }
}

/// What a caller did with an element that was popped for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fate {
    /// It received the element, or requeued it.
    Had,
    /// It did not receive the element, and leaves it to the other callers for which it was popped.
    Left,
}

/// The most recent pops that this node knows of, by element.
#[derive(Debug, Default)]
pub(crate) struct TakenElements {
    /// A hash map, because every node looks it up three times for each pop and never iterates over it.
    takes: HashMap<ElementKey, SmallVec<[Take; 1]>, FixedState>,
    /// The elements that were popped for a call, oldest first.
    in_order: VecDeque<ElementKey>,
    /// The other elements. They have their own limit, so that one long `LTRIM` does not evict the pops of all queues.
    without_call: VecDeque<ElementKey>,
    /// The latest timestamp of an element whose record was evicted.
    evicted_through: Option<Hlc>,
}

impl TakenElements {
    /// Records a pop or its outcome, and returns whether there was room. Evicts the oldest elements, except those for
    /// which the predicate returns true.
    pub(crate) fn note(&mut self, element: ElementKey, take: Take, kept: impl Fn(ElementKey) -> bool) -> bool {
        let takes = self.takes.entry(element).or_default();
        if takes.is_empty() {
            if take.is_without_call() { &mut self.without_call } else { &mut self.in_order }.push_back(element);
        }
        let is_noted = if let Some(known) = takes.iter_mut().find(|known| known.dot == take.dot) {
            known.fate = known.fate.or(take.fate);
            true
        } else if takes.len() < MAX_TAKERS {
            takes.push(take);
            true
        } else {
            false
        };
        if self.without_call.len() > MAX_TAKEN_ELEMENTS
            && let Some(oldest) = self.without_call.pop_front()
        {
            if self.of(oldest).iter().all(Take::is_without_call) {
                self.evict(oldest);
            } else {
                self.in_order.push_back(oldest);
            }
        }
        // Try two evictions for each insertion, to catch up on elements that were kept temporarily.
        for _ in 0..2 {
            let is_full = self.in_order.len() > Knob::TakenElements.cap(MAX_TAKEN_ELEMENTS);
            let Some(oldest) = self.in_order.pop_front_if(|_| is_full) else { break };
            if kept(oldest) {
                self.in_order.push_back(oldest);
            } else {
                self.evict(oldest);
            }
        }
        is_noted
    }

    fn evict(&mut self, element: ElementKey) {
        self.takes.remove(&element);
        self.evicted_through = self.evicted_through.max(Some(element.stamp));
    }

    /// Whether there may have been a record of this element that was evicted.
    pub(crate) fn may_have_evicted(&self, element: ElementKey) -> bool {
        Some(element.stamp) <= self.evicted_through && self.of(element).is_empty()
    }

    pub(crate) fn of(&self, element: ElementKey) -> &[Take] {
        self.takes.get(&element).map_or(&[], |takes| takes)
    }

    /// The callers of these pops leave the element to others.
    pub(crate) fn leave(&mut self, element: ElementKey, mine: &[Take]) {
        let takes = self.takes.get_mut(&element).into_iter().flatten();
        takes.filter(|take| mine.contains(take)).for_each(|take| take.fate = Some(Fate::Left));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_elements_are_evicted_once_they_are_unpinned() {
        let mut taken = TakenElements::default();
        let by = Origin(1);
        let mut note = |n: usize, is_kept: bool| {
            let element = ElementKey { position: n as i64, stamp: Hlc::default(), origin: by, seq: n as u64, index: 0 };
            let take = Take { dot: Dot { origin: by, seq: n as u64 }, call: (by, n as u64 + 1), fate: None };
            taken.note(element, take, |_| is_kept);
            taken.takes.len()
        };
        let most = (0..MAX_TAKEN_ELEMENTS + 100).map(|n| note(n, true)).last();
        assert_eq!(most, Some(MAX_TAKEN_ELEMENTS + 100));
        let after = (0..100).map(|n| note(MAX_TAKEN_ELEMENTS + 100 + n, false)).last();
        assert_eq!(after, Some(MAX_TAKEN_ELEMENTS));
    }
}

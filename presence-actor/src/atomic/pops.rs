//! Recent pops and their outcomes.
//!
//! A home node pops an element once, but a second home node that was unaware of the first may have
//! popped it for another caller. Only the callers know which of them received the element.

use std::collections::{HashMap, VecDeque};

use foldhash::fast::FixedState;
use headcount_cluster::knobs::Knob;
use headcount_cluster::{Hlc, Origin};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::Dot;
use crate::element::ElementKey;
use crate::limits::{MAX_POPPED_ELEMENTS, MAX_POPS_PER_ELEMENT};

/// A pop of an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PopRecord {
    pub(crate) dot: Dot,
    /// The caller, and the number of its call.
    pub(crate) call: (Origin, u64),
    /// Its outcome, if known.
    pub(crate) outcome: Option<PopOutcome>,
}

impl PopRecord {
    /// The call number of a pop that belongs to no call. Calls are numbered from one.
    const NO_CALL: u64 = 0;

    /// A pop that belongs to no call. Its author has received the element, or discarded it.
    pub(crate) fn without_call(dot: Dot) -> Self {
        Self {
            dot,
            call: (dot.origin, Self::NO_CALL),
            outcome: Some(PopOutcome::Accepted),
        }
    }

    /// A substitute for a record that `origin` has evicted. Its dot is that of no operation.
    pub(crate) fn evicted(origin: Origin) -> Self {
        Self::without_call(Dot { origin, seq: 0 })
    }

    /// Whether the element was removed without a call: by `LTRIM` or `LREM`, or by a pop that
    /// needed no confirmation.
    fn is_without_call(&self) -> bool {
        self.call.1 == Self::NO_CALL
    }
}

/// What a caller did with an element that was popped for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PopOutcome {
    /// It received the element, or requeued it.
    Accepted,
    /// It did not receive the element, and leaves it to the other callers for which it was popped.
    Declined,
}

/// The most recent pops that this node knows of, by element.
#[derive(Debug, Default)]
pub(crate) struct RecentPops {
    /// A hash map, because every node looks it up three times for each pop and never iterates over
    /// it.
    pops: HashMap<ElementKey, SmallVec<[PopRecord; 1]>, FixedState>,
    /// The elements that were popped for a call, oldest first.
    insertion_order: VecDeque<ElementKey>,
    /// The other elements. They have their own limit, so that one long `LTRIM` does not evict the
    /// pops of all queues.
    without_call: VecDeque<ElementKey>,
    /// The latest timestamp of an element whose record was evicted.
    evicted_through: Option<Hlc>,
}

impl RecentPops {
    /// Records a pop or its outcome, and returns whether there was room. Evicts the oldest
    /// elements, except those for which the predicate returns true.
    pub(crate) fn record(
        &mut self,
        element: ElementKey,
        pop: PopRecord,
        is_pinned: impl Fn(ElementKey) -> bool,
    ) -> bool {
        let pops = self.pops.entry(element).or_default();
        if pops.is_empty() {
            if pop.is_without_call() {
                &mut self.without_call
            } else {
                &mut self.insertion_order
            }
            .push_back(element);
        }
        let is_recorded = if let Some(known) = pops.iter_mut().find(|known| known.dot == pop.dot) {
            known.outcome = known.outcome.or(pop.outcome);
            true
        } else if pops.len() < MAX_POPS_PER_ELEMENT {
            pops.push(pop);
            true
        } else {
            false
        };
        if self.without_call.len() > MAX_POPPED_ELEMENTS
            && let Some(oldest) = self.without_call.pop_front()
        {
            if self.get(oldest).iter().all(PopRecord::is_without_call) {
                self.evict(oldest);
            } else {
                self.insertion_order.push_back(oldest);
            }
        }
        // Try two evictions for each insertion, to catch up on elements that were kept temporarily.
        for _ in 0..2 {
            let is_full =
                self.insertion_order.len() > Knob::PoppedElements.cap(MAX_POPPED_ELEMENTS);
            let Some(oldest) = self.insertion_order.pop_front_if(|_| is_full) else {
                break;
            };
            if is_pinned(oldest) {
                self.insertion_order.push_back(oldest);
            } else {
                self.evict(oldest);
            }
        }
        is_recorded
    }

    fn evict(&mut self, element: ElementKey) {
        self.pops.remove(&element);
        self.evicted_through = self.evicted_through.max(Some(element.stamp));
    }

    /// Whether there may have been a record of this element that was evicted.
    pub(crate) fn may_have_evicted(&self, element: ElementKey) -> bool {
        Some(element.stamp) <= self.evicted_through && self.get(element).is_empty()
    }

    pub(crate) fn get(&self, element: ElementKey) -> &[PopRecord] {
        self.pops.get(&element).map_or(&[], |pops| pops)
    }

    /// The callers of these pops leave the element to others.
    pub(crate) fn decline(&mut self, element: ElementKey, own: &[PopRecord]) {
        let pops = self.pops.get_mut(&element).into_iter().flatten();
        pops.filter(|pop| own.contains(pop))
            .for_each(|pop| pop.outcome = Some(PopOutcome::Declined));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_elements_are_evicted_once_they_are_unpinned() {
        let mut recent = RecentPops::default();
        let by = Origin(1);
        let mut note = |n: usize, is_pinned: bool| {
            let element = ElementKey {
                position: n as i64,
                stamp: Hlc::default(),
                origin: by,
                seq: n as u64,
                index: 0,
            };
            let pop = PopRecord {
                dot: Dot {
                    origin: by,
                    seq: n as u64,
                },
                call: (by, n as u64 + 1),
                outcome: None,
            };
            recent.record(element, pop, |_| is_pinned);
            recent.pops.len()
        };
        let peak = (0..MAX_POPPED_ELEMENTS + 100).map(|n| note(n, true)).last();
        assert_eq!(peak, Some(MAX_POPPED_ELEMENTS + 100));
        let after = (0..100)
            .map(|n| note(MAX_POPPED_ELEMENTS + 100 + n, false))
            .last();
        assert_eq!(after, Some(MAX_POPPED_ELEMENTS));
    }
}

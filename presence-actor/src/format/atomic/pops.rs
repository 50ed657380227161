//! Recent pops.
//!
//! A leader pops an element once, but the leader of another generation may have popped it for another
//! caller.

use std::collections::{HashMap, VecDeque};

use foldhash::fast::FixedState;
use headcount_cluster::Origin;
use headcount_cluster::primitives::knobs::Knob;
use smallvec::SmallVec;

use super::Dot;
use crate::format::element::ElementKey;
use crate::types::limits::{MAX_POPPED_ELEMENTS, MAX_POPS_PER_ELEMENT};

/// A pop of an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PopRecord {
    pub(crate) dot: Dot,
    /// The caller, and the number of its call. `None` for `LTRIM`, `LREM` and a Redis client's pop in primary mode.
    pub(crate) call: Option<(Origin, u64)>,
}

/// The most recent pops that this node knows of, by element.
#[derive(Debug, Default)]
pub(crate) struct RecentPops {
    /// A hash map, because it is never iterated over.
    pops: HashMap<ElementKey, SmallVec<PopRecord, 1>, FixedState>,
    /// The elements that were popped for a call, oldest first.
    for_calls: VecDeque<ElementKey>,
    /// The other elements. They have their own limit, so that one long `LTRIM` does not evict the
    /// pops of all queues.
    without_call: VecDeque<ElementKey>,
    /// Pops without a call that are not in the map yet. Only a node's own calls read the map, and
    /// in primary mode most nodes make none.
    unindexed: VecDeque<(ElementKey, Dot)>,
}

impl RecentPops {
    /// Records a pop, and evicts the oldest elements.
    pub(crate) fn record(&mut self, element: ElementKey, pop: PopRecord) {
        if pop.call.is_some() {
            return self.insert(element, pop);
        }
        if self.unindexed.len() == MAX_POPPED_ELEMENTS {
            self.unindexed.pop_front();
        }
        self.unindexed.push_back((element, pop.dot));
    }

    fn insert(&mut self, element: ElementKey, pop: PopRecord) {
        let pops = self.pops.entry(element).or_default();
        if pops.is_empty() {
            match pop.call {
                Some(_) => self.for_calls.push_back(element),
                None => self.without_call.push_back(element),
            }
        }
        if pops.len() < MAX_POPS_PER_ELEMENT && pops.iter().all(|known| known.dot != pop.dot) {
            pops.push(pop);
        }
        if self.without_call.len() > MAX_POPPED_ELEMENTS
            && let Some(oldest) = self.without_call.pop_front()
        {
            let mut pops = self.pops.get(&oldest).into_iter().flatten();
            if pops.all(|pop| pop.call.is_none()) {
                self.pops.remove(&oldest);
            } else {
                self.for_calls.push_back(oldest);
            }
        }
        while self.for_calls.len() > Knob::PoppedElements.cap(MAX_POPPED_ELEMENTS)
            && let Some(oldest) = self.for_calls.pop_front()
        {
            self.pops.remove(&oldest);
        }
    }

    /// The known pops of an element.
    pub(crate) fn find(&mut self, element: ElementKey) -> SmallVec<PopRecord, 1> {
        while let Some((element, dot)) = self.unindexed.pop_front() {
            self.insert(element, PopRecord { dot, call: None });
        }
        self.pops.get(&element).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use headcount_cluster::Hlc;

    use super::*;

    #[test]
    fn removals_without_a_call_do_not_evict_the_pops_of_calls() {
        let (mut recent, origin) = (RecentPops::default(), Origin(1));
        let element = |seq| ElementKey {
            position: 0,
            stamp: Hlc::default(),
            origin,
            seq,
            index: 0,
        };
        let mut record = |seq, call| {
            let dot = Dot { origin, seq };
            recent.record(element(seq), PopRecord { dot, call });
            [0, 1].map(|seq| recent.find(element(seq)).len())
        };
        let limit = MAX_POPPED_ELEMENTS as u64;
        record(0, Some((origin, 1)));
        let after_removals = (1..=limit + 1).map(|seq| record(seq, None)).last();
        assert_eq!(after_removals, Some([1, 0]));
        let pops = (0..limit).map(|n| record(2 * limit + n, Some((origin, n))));
        assert_eq!(pops.last(), Some([0, 0]));
    }
}

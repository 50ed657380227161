//! The leader's census: whose seats it counts, and whose it may have given away.
//!
//! Each grant comes with the current [`CountedNodes`], and each report returns the latest. A new leader
//! continues from the greatest version, so it knows which nodes its predecessors had marked Down.
//!
//! A node that is no longer counted has *lapsed*. Its seats are still safe in each room to which nobody
//! has been admitted since, even if `track` or a higher limit has filled that beyond their own.

use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::Origin;

use crate::collections::blob::Blob;
use crate::format::consensus::Generation;
use crate::format::seats::{CountVersion, CountedNodes};

/// Once so many rooms have admitted somebody during a lapse, no seat is taken to be safe.
const MAX_RECORDED_ROOMS: usize = 65_536;

#[derive(Debug)]
pub(super) struct Census {
    counted: CountedNodes,
    /// The version from which this leader has continued.
    inherited: Option<CountVersion>,
    /// The number of the first version without each node that has lapsed.
    lapses: BTreeMap<Origin, u64>,
    /// While there are any, the number of the version at each room's last admission.
    admissions: BTreeMap<Blob, u64>,
    last_admission: u64,
}

impl Census {
    /// Continues from the latest version that was reported. Its nodes have lapsed until they are
    /// [counted](Self::count).
    pub(super) fn new(term: (Generation, u64), latest: Option<&CountedNodes>) -> Self {
        let number = latest.map_or(0, |it| it.version.number) + 1;
        let nodes = latest.into_iter().flat_map(|it| &it.nodes);
        Self {
            counted: CountedNodes {
                version: CountVersion { term, number },
                nodes: BTreeSet::new(),
            },
            inherited: latest.map(|it| it.version),
            lapses: nodes.map(|it| (*it, number)).collect(),
            admissions: BTreeMap::new(),
            last_admission: 0,
        }
    }

    pub(super) fn counted(&self) -> &CountedNodes {
        &self.counted
    }

    pub(super) fn is_counted(&self, node: Origin) -> bool {
        self.counted.nodes.contains(&node)
    }

    pub(super) fn count(&mut self, node: Origin) {
        self.counted.version.number += u64::from(self.counted.nodes.insert(node));
        self.retain_lapses(|it| it != node);
    }

    pub(super) fn lapse(&mut self, node: Origin) {
        if self.counted.nodes.remove(&node) {
            self.counted.version.number += 1;
            self.lapses.insert(node, self.counted.version.number);
        }
    }

    /// Forgets when the other nodes have lapsed, so that none of their seats is taken to be safe.
    pub(super) fn retain_lapses(&mut self, is_kept: impl Fn(Origin) -> bool) {
        self.lapses.retain(|node, _| is_kept(*node));
        if self.lapses.is_empty() {
            self.admissions.clear();
        }
    }

    /// Handles a report. A version that this leader does not continue comes from another side of a
    /// partition, with grants that it has never counted.
    pub(super) fn compare(&mut self, node: Origin, reported: Option<CountVersion>) {
        let is_own = reported.is_some_and(|it| it.term == self.counted.version.term);
        if !is_own && reported > self.inherited {
            self.retain_lapses(|it| it != node);
        }
    }

    pub(super) fn record_admission(&mut self, topic: &Blob) {
        self.last_admission = self.counted.version.number;
        if self.admissions.len() == MAX_RECORDED_ROOMS {
            self.retain_lapses(|_| false);
        } else if !self.lapses.is_empty() {
            self.admissions.insert(topic.clone(), self.last_admission);
        }
    }

    /// Whether nobody has been admitted to any room since a node has lapsed.
    pub(super) fn is_safe_everywhere(&self, node: Origin) -> bool {
        (self.lapses.get(&node)).is_some_and(|since| self.last_admission < *since)
    }

    /// The same for one room.
    pub(super) fn is_safe_in(&self, node: Origin, topic: &[u8]) -> bool {
        let is_before = |since| (self.admissions.get(topic)).is_none_or(|at| at < since);
        self.lapses.get(&node).is_some_and(is_before)
    }
}

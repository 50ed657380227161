//! Finds the periods in which a node's readers can see more than its version vector says: while it
//! loads a snapshot, and afterwards until it has everything that was written before the load
//! finished.
//!
//! A snapshot's entries may be newer than its vector, so the vector is then only a lower bound on
//! what a command observed. Loads are detected from a flag on each request and from counters in the
//! samples.

use headcount_cluster::Origin;

use crate::verification::history::{History, NodeSample, RequestRecord, Sample, Vector};

/// The snapshot loads in a history.
pub(crate) struct SnapshotLoads {
    loads: Vec<Load>,
}

struct Load {
    process: Origin,
    /// The time of the last sample before the load finished. Earlier requests rely on their own
    /// `loading` flag.
    from: u64,
    /// The union of all nodes' vectors when the load finished.
    written: Vector,
}

impl SnapshotLoads {
    pub(crate) fn new(history: &History) -> Self {
        let mut loads = Vec::new();
        for node in 0..history.plan.nodes {
            let mut previous: Option<(&Sample, &NodeSample)> = None;
            for sample in &history.samples {
                let Some(observed) = sample.nodes[node].as_ref() else {
                    continue;
                };
                let same_process = previous.filter(|(_, before)| {
                    before.stats.snapshots_loaded <= observed.stats.snapshots_loaded
                });
                let before = same_process.map_or(0, |(_, before)| before.stats.snapshots_loaded);
                if observed.stats.snapshots_loaded > before {
                    let from = same_process.map_or(0, |(before, _)| before.at);
                    loads.push(Load {
                        process: observed.origin,
                        from,
                        written: merged_vector(sample),
                    });
                }
                previous = Some((sample, observed));
            }
        }
        Self { loads }
    }

    /// Whether a request may have observed more than its node's vector says.
    pub(crate) fn may_see_more(&self, request: &RequestRecord) -> bool {
        let done_by = request.answer.as_ref().map_or(u64::MAX, |(at, _)| *at);
        let covers = |written: &Vector| {
            written
                .iter()
                .all(|(origin, seq)| request.saw.get(origin).is_some_and(|known| known >= seq))
        };
        let mut loads = self
            .loads
            .iter()
            .filter(|load| Some(load.process) == request.process && load.from <= done_by);
        request.loading || loads.any(|load| !covers(&load.written))
    }
}

/// The union of all nodes' vectors in a sample.
fn merged_vector(sample: &Sample) -> Vector {
    let mut known = Vector::new();
    for (_, observed) in sample.running() {
        for (origin, seq) in &observed.vector {
            let highest = known.entry(*origin).or_default();
            *highest = (*highest).max(*seq);
        }
    }
    known
}

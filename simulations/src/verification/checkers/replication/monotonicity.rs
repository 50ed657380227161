//! G4, monotonic replication: a node's sequence number for an origin never decreases, and never
//! exceeds what that origin has written.
//!
//! An origin that is Gone may be forgotten. It is then removed from the version vector, and the
//! final sequence number that is recorded for it must be at least as high as the one in the vector.
//! The plan runner samples a process just before killing it, so a dead author's last sequence
//! number is known. The last sequence number of an author that left gracefully is not known,
//! because the author may have written while leaving.

use std::collections::BTreeMap;

use headcount_cluster::Origin;
use headcount_presence::types::limits::MAX_FORGOTTEN_ORIGINS;

use crate::verification::checkers::Verdict;
use crate::verification::history::{History, ProcessEnd, Sample, Vector};

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "G4",
        "per origin, the applied sequence never goes back and never skips",
    );
    // For each process, the highest sequence number that it has had for each origin.
    let mut known: BTreeMap<Origin, Vector> = BTreeMap::new();
    let mut written = Vector::new();
    let ends = ends(history);
    // No scenario has this many processes.
    let may_have_evicted = history.processes.len() > MAX_FORGOTTEN_ORIGINS;
    for sample in &history.samples {
        record_written(sample, &mut written);
        for (node, observed) in sample.running() {
            let before = known.entry(observed.origin).or_default();
            for (author, previous) in before.iter() {
                // A current member cannot have been forgotten.
                let may_be_forgotten =
                    *author != observed.origin && !observed.members.contains_key(author);
                let now = if may_be_forgotten {
                    observed.applied_seq(*author)
                } else {
                    observed.vector.get(author).copied()
                };
                let holds = now.map_or(may_have_evicted, |now| now >= *previous);
                verdict.check(holds, sample.at, || {
                    format!(
                        "n{node} ({}) had applied {author} up to {previous}, and now has it up to \
                         {now:?}",
                        observed.origin
                    )
                });
            }
            for (author, seq) in observed.vector.iter().chain(&observed.forgotten) {
                if let Some(limit) = last_written(&ends, *author, &written) {
                    verdict.check(*seq <= limit, sample.at, || {
                        format!(
                            "n{node} ({}) has applied {author} up to {seq}, but that origin wrote \
                             only {limit}",
                            observed.origin
                        )
                    });
                }
                let highest = before.entry(*author).or_default();
                *highest = (*highest).max(*seq);
            }
        }
    }
    verdict
}

fn record_written(sample: &Sample, written: &mut Vector) {
    for (_, observed) in sample.running() {
        let own = observed.vector.get(&observed.origin).copied().unwrap_or(0);
        let highest = written.entry(observed.origin).or_default();
        *highest = (*highest).max(own);
    }
}

/// An author's last sequence number, if it is known.
fn last_written(
    ends: &BTreeMap<Origin, Option<ProcessEnd>>,
    author: Origin,
    written: &Vector,
) -> Option<u64> {
    match ends.get(&author)? {
        Some(ProcessEnd::Left | ProcessEnd::Reincarnated) => None,
        Some(ProcessEnd::Died) | None => written.get(&author).copied(),
    }
}

/// How each process ended.
fn ends(history: &History) -> BTreeMap<Origin, Option<ProcessEnd>> {
    history
        .processes
        .iter()
        .map(|process| (process.origin, process.until.map(|(_, end)| end)))
        .collect()
}

//! G4, monotonic replication: a node's sequence number for an origin never decreases, and never exceeds what that
//! origin has written.
//!
//! An origin that is Gone may be forgotten. It then leaves the vector, and the record that replaces it is at least as
//! high. The plan runner samples a process just before killing it, so a dead author's last sequence number is known.
//! That of an author that left is not, because it may have written while leaving.

use std::collections::BTreeMap;

use headcount_cluster::Origin;
use headcount_presence::limits::MAX_FORGOTTEN_ORIGINS;

use super::Verdict;
use crate::history::{End, History, Sample, Vector};

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::of("G4", "per origin, the applied sequence never goes back and never skips");
    // For each process, the highest sequence number that it has had for each origin.
    let mut known: BTreeMap<Origin, Vector> = BTreeMap::new();
    let mut written = Vector::new();
    let ends = ends(history);
    // No scenario has this many processes.
    let remembers_too_many = history.processes.len() > MAX_FORGOTTEN_ORIGINS;
    for sample in &history.samples {
        note_written(sample, &mut written);
        for (node, seen) in sample.running() {
            let before = known.entry(seen.origin).or_default();
            for (author, former) in before.iter() {
                // A current member cannot have been forgotten.
                let may_be_forgotten = *author != seen.origin && !seen.members.contains_key(author);
                let now = if may_be_forgotten { seen.knows(*author) } else { seen.vector.get(author).copied() };
                let is_kept = now.map_or(remembers_too_many, |now| now >= *former);
                verdict.judge(is_kept, sample.at, || {
                    format!(
                        "n{node} ({}) had applied {author} up to {former}, and now has it up to {now:?}",
                        seen.origin
                    )
                });
            }
            for (author, seq) in seen.vector.iter().chain(&seen.forgotten) {
                if let Some(limit) = most_written(&ends, *author, &written) {
                    verdict.judge(*seq <= limit, sample.at, || {
                        format!(
                            "n{node} ({}) has applied {author} up to {seq}, but that origin wrote only {limit}",
                            seen.origin
                        )
                    });
                }
                let most = before.entry(*author).or_default();
                *most = (*most).max(*seq);
            }
        }
    }
    verdict
}

fn note_written(sample: &Sample, written: &mut Vector) {
    for (_, seen) in sample.running() {
        let own = seen.vector.get(&seen.origin).copied().unwrap_or(0);
        let most = written.entry(seen.origin).or_default();
        *most = (*most).max(own);
    }
}

/// An author's last sequence number, if it is known.
fn most_written(ends: &BTreeMap<Origin, Option<End>>, author: Origin, written: &Vector) -> Option<u64> {
    match ends.get(&author)? {
        Some(End::Left | End::Reincarnated) => None,
        Some(End::Died) | None => written.get(&author).copied(),
    }
}

/// How each process ended.
fn ends(history: &History) -> BTreeMap<Origin, Option<End>> {
    history.processes.iter().map(|process| (process.origin, process.until.map(|(_, end)| end))).collect()
}

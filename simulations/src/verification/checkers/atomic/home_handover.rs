//! The guarantee of atomic commands with `home_requires` set to `any`, when the only faults are
//! nodes starting and stopping: the next home node learns all that the other nodes know, so it
//! never repeats a result that one of them has seen.
//!
//! The process that received a result has seen it, so the guarantee holds while that process lives.
//! The guarantee starts when the cluster is fully connected, and requires that no fault breaks or
//! delays links, because a home node stops waiting for a silent node after two seconds. The
//! guarantee ends when a ready node knows no other node, or knows the process that received the
//! result neither directly nor through other nodes, because such nodes have formed a separate
//! cluster.

use headcount_cluster::Origin;

use crate::verification::checkers::stable_periods::{SAMPLE_INTERVAL_MS, Stability};
use crate::verification::history::{NodeSample, RequestRecord, Sample};

/// Whether the later of two replies in this period had to reflect the earlier one.
pub(crate) fn must_reflect_first(
    stability: &Stability,
    one: &RequestRecord,
    other: &RequestRecord,
    (from, to): (u64, u64),
) -> bool {
    let history = stability.history;
    let replied_at =
        |request: &RequestRecord| request.answer.as_ref().map_or(u64::MAX, |(at, _)| *at);
    let first = if replied_at(one) <= replied_at(other) {
        one
    } else {
        other
    };
    let lineage = first
        .process
        .map(|process| history.lineage(process))
        .unwrap_or_default();
    let is_alive = first
        .process
        .is_some_and(|process| history.ended_at(process).is_none_or(|end| end > to));
    let before = history.samples_until(from).last();
    is_alive
        && before.is_some_and(|sample| sample.running().count() > 1 && sample.is_connected())
        && stability.is_undisturbed(from, to)
        && is_one_cluster(
            history.samples_between(from, to + SAMPLE_INTERVAL_MS),
            &lineage,
        )
}

/// Whether, in these samples, every ready node knew another one (if there was any), and knew
/// `target` directly or indirectly.
fn is_one_cluster(samples: &[Sample], target: &[Origin]) -> bool {
    samples.iter().all(|sample| {
        let ready: Vec<&NodeSample> = sample
            .running()
            .filter(|(_, observed)| observed.ready)
            .map(|(_, observed)| observed)
            .collect();
        let knows_some = |one: &&NodeSample| {
            ready
                .iter()
                .any(|other| one.members.contains_key(&other.origin))
        };
        ready.len() < 2 || ready.iter().all(knows_some) && all_know(ready, target)
    })
}

/// Whether all these nodes know `target`, directly or through a chain of other nodes.
fn all_know(all: Vec<&NodeSample>, target: &[Origin]) -> bool {
    let (mut reached, mut rest): (Vec<&NodeSample>, Vec<&NodeSample>) = all
        .into_iter()
        .partition(|one| target.contains(&one.origin));
    let mut next = 0;
    while let Some(one) = reached.get(next).copied() {
        reached.extend(rest.extract_if(.., |other| other.members.contains_key(&one.origin)));
        next += 1;
    }
    rest.is_empty()
}

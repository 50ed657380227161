//! Checks joining (guarantee G1 in `docs/concepts/consistency.md`): a node that reports ready has all the
//! writes that at least one other node had when the joining node started.
//!
//! Only nodes that start while the others are connected and no link has a fault are checked. The
//! check compares version vectors, when the node becomes ready and at its first requests after
//! that. The checker for G5 checks the replies. Writes of dead origins are left to the other
//! checkers, because dead origins are forgotten.

use headcount::membership::MemberState;
use headcount_cluster::Origin;
use headcount_cluster::primitives::timing::MAX_PROBE_DELAY;

use crate::shared::plan::SEED_NODES;
use crate::verification::checkers::Verdict;
use crate::verification::checkers::stable_periods::Stability;
use crate::verification::history::{
    History, NodeSample, Process, ProcessEnd, RequestRecord, Sample, Vector,
};

/// The longest time for a seed to accept a member's probe, allowing for one lost attempt.
const PROBE_TIMEOUT_MS: u64 = 2 * MAX_PROBE_DELAY.as_millis() as u64;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "ready",
        "a joining node that reports ready has the data that the other nodes had",
    );
    let stability = Stability::new(history);
    for process in history
        .processes
        .iter()
        .filter(|process| !is_reincarnation(history, process))
    {
        check_join(&stability, process, &mut verdict);
    }
    verdict
}

/// Whether this is a new incarnation of an existing process.
fn is_reincarnation(history: &History, process: &Process) -> bool {
    let previous = history
        .processes
        .iter()
        .filter(|other| other.node == process.node);
    previous
        .into_iter()
        .any(|other| other.until == Some((process.from, ProcessEnd::Reincarnated)))
}

/// Whether a live node had this seed as a member long enough for a probe to succeed. From then on,
/// that node contacts the seed when it restarts.
fn is_known_seed(history: &History, process: &Process, others: &[(usize, &NodeSample)]) -> bool {
    let is_earlier_origin = |origin: &Origin| {
        history
            .processes
            .iter()
            .any(|other| other.node == process.node && other.origin == *origin)
    };
    others.iter().any(|(node, other)| {
        let lists_seed = |sample: &&Sample| {
            let observed = sample.nodes[*node]
                .as_ref()
                .filter(|observed| observed.origin == other.origin);
            observed.is_some_and(|observed| {
                observed
                    .members
                    .iter()
                    .any(|(origin, state)| *state == MemberState::Up && is_earlier_origin(origin))
            })
        };
        let mut times = history
            .samples_before(process.from)
            .iter()
            .filter(lists_seed)
            .map(|sample| sample.at);
        times
            .next()
            .zip(times.next_back())
            .is_some_and(|(first, last)| last >= first + PROBE_TIMEOUT_MS)
    })
}

fn check_join(stability: &Stability, process: &Process, verdict: &mut Verdict) {
    let history = stability.history;
    let Some(before) = history.samples_before(process.from).last() else {
        return;
    };
    let is_ready =
        |sample: &&Sample| observation_of(sample, process).is_some_and(|observed| observed.ready);
    let Some(ready) = history.samples.iter().find(is_ready) else {
        return;
    };
    let others: Vec<(usize, &NodeSample)> = before
        .running()
        .filter(|(node, _)| *node != process.node)
        .collect();
    let stays = |(node, observed): &(usize, &NodeSample)| {
        ready.nodes[*node]
            .as_ref()
            .is_some_and(|now| now.origin == observed.origin)
    };
    // A joining node either finds a seed, or is one and is found by the live nodes.
    let can_meet = process.node < SEED_NODES && is_known_seed(history, process, &others)
        || others.iter().any(|(node, _)| *node < SEED_NODES);
    let is_other = |observed: &NodeSample| {
        others
            .iter()
            .any(|(_, other)| other.origin == observed.origin)
    };
    let are_connected = before.is_connected_among(is_other) && others.iter().all(stays);
    if !can_meet || !are_connected || !stability.is_undisturbed(before.at, ready.at) {
        return;
    }
    let mut check_vector = |known: &Vector, at: u64, when: &dyn Fn() -> String| {
        verdict.check(covers_any_peer(known, &others), at, || {
            format!(
                "n{} ({}) started at {} ms and {} with {known:?}, which is less than any other \
                 node had before: {:?}",
                process.node,
                process.origin,
                process.from,
                when(),
                others
                    .iter()
                    .map(|(node, observed)| (node, &observed.vector))
                    .collect::<Vec<_>>()
            )
        });
    };
    for readiness in history
        .ready_records
        .iter()
        .filter(|readiness| readiness.origin == process.origin)
    {
        check_vector(&readiness.knew, readiness.at, &|| "is ready".to_owned());
    }
    let is_from_joiner = |request: &&RequestRecord| {
        request.ready && request.process == Some(process.origin) && request.at <= ready.at
    };
    for request in history.requests.iter().filter(is_from_joiner) {
        check_vector(&request.saw, request.at, &|| {
            format!("reports ready when it receives `{}`,", request.ask)
        });
    }
}

/// Whether `known` covers one of the other nodes' vectors, considering only live origins.
fn covers_any_peer(known: &Vector, others: &[(usize, &NodeSample)]) -> bool {
    let is_alive = |origin: &Origin| {
        others
            .iter()
            .any(|(_, observed)| observed.origin == *origin)
    };
    let has = |origin: &Origin, seq: u64| known.get(origin).is_some_and(|known| *known >= seq);
    others.iter().any(|(_, observed)| {
        observed
            .vector
            .iter()
            .all(|(origin, seq)| !is_alive(origin) || has(origin, *seq))
    })
}

fn observation_of<'a>(sample: &'a Sample, process: &Process) -> Option<&'a NodeSample> {
    sample.nodes[process.node]
        .as_ref()
        .filter(|observed| observed.origin == process.origin)
}

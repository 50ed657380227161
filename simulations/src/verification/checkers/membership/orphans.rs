//! G2, no orphans: a node shows no entries of an owner that it considers Down or Gone, and at the
//! end no node shows entries of a process that has ended.
//!
//! The data layer learns of a membership change slightly later, so a state is checked once it has
//! lasted for [`PROPAGATION_MS`]. A session's entries are removed everywhere soon after it ends.
//! Those of a Redis client may outlast their node by `client_grace`.
//! Once a node has been dead for [`DETECTION_TIMEOUT_MS`], no other node considers it Up.

use std::collections::BTreeMap;

use headcount::membership::MemberState;
use headcount_cluster::Origin;

use super::ephemeral::{self, EphemeralEntry, VisibilityCache};
use crate::verification::checkers::Verdict;
use crate::verification::checkers::replication::convergence;
use crate::verification::checkers::stable_periods::Stability;
use crate::verification::history::{History, NodeSample, Process, ProcessEnd, Sample};

/// How long a membership change may take to reach readers on the same node.
const PROPAGATION_MS: u64 = 200;

/// How many gossip rounds late a client's grace period may end. It is counted in whole rounds, and a
/// round in which the clock is set back counts as nothing.
const GRACE_SLACK_ROUNDS: u64 = 4;

/// How long an unpaused node may consider a dead one Up while no link is delayed. Detection takes
/// about three seconds, or longer if earlier heartbeats were infrequent.
const DETECTION_TIMEOUT_MS: u64 = 10_000;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("G2", "no entry of a Gone owner is visible anywhere");
    let mut ownerless: BTreeMap<_, Vec<OwnerlessSample>> = BTreeMap::new();
    for owned in ephemeral::entries(history)
        .into_iter()
        .filter(|owned| owned.is_unique)
    {
        let moments = ownerless
            .entry((owned.owners.clone(), owned.grace_ms))
            .or_insert_with(|| ownerless_samples(history, &owned));
        let slack_ms = GRACE_SLACK_ROUNDS * history.plan.settings.gossip_ms;
        let grace_ms = owned.grace_ms.map_or(0, |grace_ms| grace_ms + slack_ms);
        check_during_run(&owned, grace_ms, moments, &mut verdict);
        check_final_state(history, &owned, &mut verdict);
    }
    let (stability, unpaused) = (Stability::new(history), unpaused_since(history));
    for process in &history.processes {
        check_death_detected(&stability, &unpaused, process, &mut verdict);
    }
    verdict
}

/// For each sample and node, the index of the sample since which the same process has run without a
/// pause.
fn unpaused_since(history: &History) -> Vec<Vec<usize>> {
    let mut since: Vec<Vec<usize>> = Vec::with_capacity(history.samples.len());
    for (index, sample) in history.samples.iter().enumerate() {
        let began = sample.nodes.iter().enumerate().map(|(node, observed)| {
            let continues = |previous: &usize| {
                let before = history.samples[previous - 1].nodes[node].as_ref();
                observed
                    .as_ref()
                    .zip(before)
                    .is_some_and(|(observed, before)| {
                        !observed.paused && observed.origin == before.origin
                    })
            };
            Some(index)
                .filter(|index| *index > 0)
                .filter(continues)
                .map_or(index, |index| since[index - 1][node])
        });
        let began = began.collect();
        since.push(began);
    }
    since
}

/// Checks that a process that has ended is not considered Up for long.
fn check_death_detected(
    stability: &Stability,
    unpaused_since: &[Vec<usize>],
    process: &Process,
    verdict: &mut Verdict,
) {
    let Some((until, ProcessEnd::Died | ProcessEnd::Left)) = process.until else {
        return;
    };
    let samples = &stability.history.samples;
    let after = stability.history.samples_before(until).len();
    for (index, sample) in samples.iter().enumerate().skip(
        stability
            .history
            .samples_before(until + DETECTION_TIMEOUT_MS)
            .len(),
    ) {
        for (node, observed) in sample.running() {
            let since = samples[unpaused_since[index][node].max(after)].at;
            if sample.at < since + DETECTION_TIMEOUT_MS {
                continue;
            }
            let is_up = observed.members.get(&process.origin) == Some(&MemberState::Up);
            // A delayed message arrives late, and then counts as a sign of life.
            let is_late =
                is_up && stability.is_undisturbed(sample.at - DETECTION_TIMEOUT_MS, sample.at);
            verdict.check(!is_late, sample.at, || {
                format!(
                    "n{node} ({}) considers {} of n{} Up, although it ended at {until} ms",
                    observed.origin, process.origin, process.node
                )
            });
        }
    }
}

/// A sample in which a node was not paused and considered none of an entry's owners alive.
struct OwnerlessSample<'a> {
    sample: &'a Sample,
    node: usize,
    observed: &'a NodeSample,
    /// Identifies an uninterrupted run of such samples.
    run: usize,
}

/// The moments at which nodes considered none of an entry's owners alive, in sample order.
fn ownerless_samples<'a>(history: &'a History, owned: &EphemeralEntry) -> Vec<OwnerlessSample<'a>> {
    let mut moments = Vec::new();
    let mut current: Vec<Option<(Origin, usize)>> = vec![None; history.plan.nodes];
    let mut runs = 0;
    for (index, sample) in history.samples.iter().enumerate() {
        for (node, observed) in sample.running() {
            if observed.paused || owned.has_live_owner(observed) {
                current[node] = None;
                continue;
            }
            if owned.grace_ms.is_some() && may_have_been_up(history, owned, index, node) {
                current[node] = None;
            }
            let previous = current[node].filter(|(process, _)| *process == observed.origin);
            let run = previous.map_or(runs, |(_, run)| run);
            runs += usize::from(previous.is_none());
            current[node] = Some((observed.origin, run));
            moments.push(OwnerlessSample {
                sample,
                node,
                observed,
                run,
            });
        }
    }
    moments
}

/// Whether a node may have considered the owner Up for a moment since the previous sample, which
/// starts a new grace period. That happens when an owner returns only to leave, or to learn that it
/// was declared Gone.
fn may_have_been_up(history: &History, owned: &EphemeralEntry, index: usize, node: usize) -> bool {
    let [before, after] = &history.samples[index.saturating_sub(1)..=index] else {
        return false;
    };
    let knowledge = |sample: &Sample| {
        let observed = sample.nodes[node].as_ref()?;
        let state = observed.members.get(&owned.owners[0]).copied();
        Some((observed.suspicions, state))
    };
    let is_ending = |process: &Process| {
        process.origin == owned.owners[0]
            && process.until.is_some_and(|(at, _)| at <= after.at)
            && process.could_receive(before.at)
    };
    knowledge(before) != knowledge(after) || history.processes.iter().any(is_ending)
}

fn check_during_run(
    owned: &EphemeralEntry,
    grace_ms: u64,
    moments: &[OwnerlessSample],
    verdict: &mut Verdict,
) {
    let mut visibility = VisibilityCache::new(&owned.entry);
    // Each node's current stretch, and its first sample time after the entry was written.
    let mut current: BTreeMap<usize, (usize, u64)> = BTreeMap::new();
    for moment in &moments[moments.partition_point(|moment| moment.sample.at < owned.request.at)..]
    {
        let OwnerlessSample {
            sample,
            node,
            observed,
            run,
        } = *moment;
        let (current_run, from) = current.entry(node).or_insert((run, sample.at));
        if *current_run != run {
            (*current_run, *from) = (run, sample.at);
        }
        if sample.at >= *from + PROPAGATION_MS + grace_ms {
            verdict.check(!visibility.is_visible(node, observed), sample.at, || {
                describe_orphan(owned, node, observed, *from)
            });
        }
    }
}

fn describe_orphan(
    owned: &EphemeralEntry,
    node: usize,
    observed: &NodeSample,
    from: u64,
) -> String {
    format!(
        "n{node} ({}) shows {:?}, which client {} wrote on n{} at {} ms, although since {from} ms \
         it has considered none of its owners {:?} Up",
        observed.origin,
        owned.entry,
        owned.request.client,
        owned.request.node,
        owned.request.at,
        owned.owners
    )
}

fn check_final_state(history: &History, owned: &EphemeralEntry, verdict: &mut Verdict) {
    let settled_at =
        history.calm_at + convergence::RECONNECT_TIMEOUT_MS + owned.grace_ms.unwrap_or(0);
    let Some(last) = history.samples.last().filter(|last| last.at >= settled_at) else {
        return;
    };
    let is_live = last
        .running()
        .any(|(_, observed)| owned.owners.contains(&observed.origin));
    if is_live && !has_session_ended(history, owned) {
        return;
    }
    for (node, observed) in last.running() {
        verdict.check(!owned.entry.is_visible(observed), last.at, || {
            format!(
                "at the end n{node} ({}) shows {:?}, which client {} wrote on n{} at {} ms and \
                 whose owner has ended",
                observed.origin,
                owned.entry,
                owned.request.client,
                owned.request.node,
                owned.request.at
            )
        });
    }
}

/// Whether the client ended the entry's session, and its process lived long enough to confirm it.
fn has_session_ended(history: &History, owned: &EphemeralEntry) -> bool {
    history
        .session_ends(owned.request)
        .any(|end| end.answer.is_some())
}

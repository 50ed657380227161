//! G3, no false deaths: a node that considers an owner Up and has its writes shows its ephemeral
//! entries, at the latest [`CATCH_UP_TIMEOUT_MS`] after the owner came Up. After the fault phase, all
//! nodes show them within [`VISIBILITY_TIMEOUT_MS`] of being reconnected by working links.
//!
//! During faults, a link may be up but slow, so nodes that have not received an entry yet are not
//! checked. The same applies after the fault phase for as long as data may await retransmission.
//! Entries that a client tried to remove are not checked.
//!
//! A node that shows the entry of a Redis client keeps showing it for `client_grace` after it last
//! considered the owner Up.

use std::collections::BTreeMap;

use headcount::membership::MemberState;
use headcount_cluster::Origin;

use super::ephemeral::{self, EphemeralEntry, VisibilityCache};
use crate::shared::plan::Fault;
use crate::verification::checkers::Verdict;
use crate::verification::checkers::replication::convergence;
use crate::verification::checkers::stable_periods::SAMPLE_INTERVAL_MS;
use crate::verification::history::{History, NodeSample, Process, ProcessEnd, Sample};

/// How soon after reconnecting a live owner's entries must be visible everywhere.
const VISIBILITY_TIMEOUT_MS: u64 = 2_000;

/// For how long a node may hide an owner that has come Up, with a margin for the sampling.
const CATCH_UP_TIMEOUT_MS: u64 = 10_000 + 2 * SAMPLE_INTERVAL_MS;

/// How many gossip rounds early a client's grace period may end. A round in which the observer's
/// clock jumps ahead, or in which it resumes from a pause, counts twice.
const GRACE_EARLY_ROUNDS: u64 = 2;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "G3",
        "a live owner's entries are visible everywhere within 2 s of a partition healing",
    );
    let owned: Vec<EphemeralEntry> = ephemeral::entries(history);
    let mut entries: Vec<LiveEntry> = owned
        .iter()
        .filter_map(|owned| LiveEntry::new(history, owned))
        .collect();
    let mut connected_since = None;
    for (index, sample) in history.samples.iter().enumerate() {
        if sample.at < history.calm_at + convergence::MAX_STALL_MS || !sample.is_connected() {
            connected_since = None;
        } else if connected_since.is_none() {
            connected_since = Some(sample.at);
        }
        let is_visible_everywhere =
            connected_since.is_some_and(|since| sample.at >= since + VISIBILITY_TIMEOUT_MS);
        for entry in entries.iter_mut().filter(|entry| entry.is_present(sample)) {
            for (node, observed) in sample.running().filter(|(_, observed)| !observed.paused) {
                let is_due = is_visible_everywhere
                    && sample.at >= entry.owned.request.at + VISIBILITY_TIMEOUT_MS;
                if is_due || entry.was_known(history, index, node) {
                    let owned = entry.owned;
                    verdict.check(
                        entry.visibility.is_visible(node, observed)
                            || !is_due && entry.may_be_catching_up(history, index, node),
                        sample.at,
                        || describe_hidden(owned, node, observed, is_due),
                    );
                }
            }
        }
    }
    for process in &history.processes {
        check_grace_period(history, process, &mut verdict);
    }
    for owned in &owned {
        check_client_grace(history, owned, &mut verdict);
    }
    verdict
}

/// Checks that a Redis client's entry outlasts its owner for the grace period.
fn check_client_grace(history: &History, owned: &EphemeralEntry, verdict: &mut Verdict) {
    let Some(grace_ms) = owned.grace_ms.filter(|_| owned.is_unique) else {
        return;
    };
    let grace_ms = grace_ms.saturating_sub(GRACE_EARLY_ROUNDS * history.plan.settings.gossip_ms);
    let mut visibility = VisibilityCache::new(&owned.entry);
    // For each observer, when it last showed the entry and considered its owner Up.
    let mut shown_at: BTreeMap<Origin, u64> = BTreeMap::new();
    for sample in history.samples_before(owned.contested_at.unwrap_or(u64::MAX)) {
        for (node, observed) in sample.running().filter(|(_, observed)| !observed.paused) {
            let is_visible = visibility.is_visible(node, observed);
            if is_visible && owned.has_live_owner(observed) {
                shown_at.insert(observed.origin, sample.at);
            } else if let Some(&since) = shown_at.get(&observed.origin)
                && sample.at < since + grace_ms
            {
                verdict.check(is_visible, sample.at, || {
                    format!(
                        "n{node} ({}) does not show {:?} of a Redis client, although its grace \
                         period began no earlier than at {since} ms",
                        observed.origin, owned.entry
                    )
                });
            }
        }
    }
}

/// Checks that a live node is declared Gone only by a node that has received nothing from it for
/// the whole grace period. Suspicion hides entries but never deletes them. The first node to time
/// out decides, and notifies the others.
fn check_grace_period<'a>(history: &'a History, process: &Process, verdict: &mut Verdict) {
    if matches!(process.until, Some((_, ProcessEnd::Left))) {
        return;
    }
    let runs = |sample: &Sample| {
        sample.nodes[process.node]
            .as_ref()
            .is_some_and(|observed| observed.origin == process.origin)
    };
    let state_at = |sample: &Sample, observer: &NodeSample, node: usize| {
        let then = sample.nodes[node]
            .as_ref()
            .filter(|then| then.origin == observer.origin)?;
        then.members.get(&process.origin).copied()
    };
    let timed_out = |index: usize| -> Vec<(usize, &NodeSample)> {
        let (before, sample) = (&history.samples[index - 1], &history.samples[index]);
        let observers = sample
            .running()
            .filter(|(_, observed)| !observed.members.contains_key(&process.origin));
        observers
            .filter(|(node, observed)| state_at(before, observed, *node).is_some())
            .collect()
    };
    let mut while_running =
        (1..history.samples.len()).filter(|index| runs(&history.samples[*index]));
    let Some((index, observers)) = while_running
        .find_map(|index| Some((index, timed_out(index))).filter(|(_, of)| !of.is_empty()))
    else {
        return;
    };
    let at = history.samples[index].at;
    let silent_since = |(node, observed): &(usize, &NodeSample)| {
        let up = |sample: &&Sample| state_at(sample, observed, *node) == Some(MemberState::Up);
        history.samples[..index]
            .iter()
            .rfind(up)
            .map_or(0, |sample| sample.at)
    };
    // A node that has its entries but never met it also times it out, one grace period after its
    // own start.
    let never_met = |(node, observed): &(usize, &NodeSample)| {
        history.samples[..=index]
            .iter()
            .all(|sample| state_at(sample, observed, *node).is_none())
    };
    let candidates = [index - 1, index]
        .into_iter()
        .flat_map(|index| history.samples[index].running());
    let started = candidates
        .filter(|one| one.1.origin != process.origin && never_met(one))
        .filter_map(|(_, observed)| {
            let is_same_process =
                |other: &&Process| history.lineage(other.origin).contains(&observed.origin);
            history
                .processes
                .iter()
                .find(is_same_process)
                .map(|other| other.from.saturating_sub(SAMPLE_INTERVAL_MS))
        });
    // The first may also have been a node that ended since the previous sample, or was still
    // leaving then.
    let has_ended = |other: &&Process| {
        let is_over = matches!(other.until, Some((until, end)) if until <= at && end != ProcessEnd::Reincarnated);
        is_over && other.could_receive(history.samples[index - 1].at)
    };
    let last_seen = |other: &Process| {
        let observed = |sample: &'a Sample| {
            sample.nodes[other.node]
                .as_ref()
                .filter(|observed| observed.origin == other.origin)
        };
        Some((
            other.node,
            history.samples[..index].iter().rev().find_map(observed)?,
        ))
    };
    let ended = history
        .processes
        .iter()
        .filter(has_ended)
        .filter_map(last_seen);
    let ended: Vec<(usize, &NodeSample)> = ended
        .filter(|(_, observed)| observed.members.contains_key(&process.origin))
        .collect();
    // The decision of a node that never met it outlives that node in its data file.
    let grace_ms = history.plan.settings.grace_ms;
    let recorded = history.processes.iter().filter_map(|other| {
        let (until, _) = other.until?;
        if until > at || until < other.from + grace_ms || other.origin == process.origin {
            return None;
        }
        let last = last_seen(other)?;
        let has_entries = last.1.vector.contains_key(&process.origin);
        (last.1.stats.disk_bytes > 0 && has_entries && never_met(&last)).then_some(other.from)
    });
    let since = observers
        .iter()
        .chain(&ended)
        .map(silent_since)
        .chain(started)
        .chain(recorded)
        .min()
        .unwrap_or(at);
    verdict.check(at >= since + grace_ms, at, || {
        let nodes: Vec<usize> = observers.iter().map(|(node, _)| *node).collect();
        format!(
            "n{} ({}) is running, but nodes {nodes:?} declared it Gone, although they considered \
             it Up at {since} ms",
            process.node, process.origin
        )
    });
}

/// An entry, and the period in which no request could have removed it.
struct LiveEntry<'a> {
    owned: &'a EphemeralEntry<'a>,
    /// When its write completed.
    since: u64,
    /// When the first request that may remove it was issued, or `u64::MAX`.
    until: u64,
    /// When the origin that wrote it starts to end: see [`end_time`].
    author_until: u64,
    visibility: VisibilityCache<'a>,
}

impl<'a> LiveEntry<'a> {
    fn new(history: &History, owned: &'a EphemeralEntry<'a>) -> Option<Self> {
        let (since, _) = *owned.request.answer.as_ref()?;
        let author_until = owned
            .request
            .process
            .map_or(0, |author| end_time(history, author));
        let until = owned.contested_at.unwrap_or(u64::MAX);
        Some(Self {
            owned,
            since,
            until,
            author_until,
            visibility: VisibilityCache::new(&owned.entry),
        })
    }

    /// Whether the entry exists and its owner is running.
    fn is_present(&self, sample: &Sample) -> bool {
        sample.at > self.since
            && sample.at < self.until
            && sample
                .running()
                .any(|(_, observed)| self.owned.owners.contains(&observed.origin))
    }

    /// Whether the entry's origin may have come Up on the node recently, and the node has not shown the
    /// entry since. A pause of the node does not count.
    fn may_be_catching_up(&self, history: &History, index: usize, node: usize) -> bool {
        let sample = &history.samples[index];
        let (Some(now), Some(author)) = (&sample.nodes[node], self.owned.request.process) else {
            return false;
        };
        let is_unchanged = |then: &&NodeSample| {
            then.members.get(&author) == Some(&MemberState::Up)
                && (then.origin, then.suspicions) == (now.origin, now.suspicions)
                && !then.paused
        };
        let recent =
            history.samples_between(sample.at.saturating_sub(CATCH_UP_TIMEOUT_MS), sample.at);
        let since_up: Vec<&NodeSample> = (recent.iter().rev())
            .map_while(|sample| sample.nodes[node].as_ref().filter(is_unchanged))
            .collect();
        // The entries of a Redis client are also shown during their grace period.
        let was_shown = self.owned.is_unique
            && self.owned.grace_ms.is_none()
            && since_up.iter().any(|it| self.owned.entry.is_visible(it));
        now.origin != author && since_up.len() < recent.len() && !was_shown
    }

    /// Whether, in this sample and the previous one, the node considered the entry's origin Up and
    /// had the write.
    fn was_known(&self, history: &History, index: usize, node: usize) -> bool {
        let Some(before) = index.checked_sub(1).map(|index| &history.samples[index]) else {
            return false;
        };
        let sample = &history.samples[index];
        if sample.at < before.at + 200 || sample.at >= self.author_until {
            return false;
        }
        let (Some(before), Some(now)) = (&before.nodes[node], &sample.nodes[node]) else {
            return false;
        };
        let (Some((_, seq)), Some(author)) = (self.owned.request.wrote, self.owned.request.process)
        else {
            return false;
        };
        let knows = |observed: &NodeSample| {
            let is_up = observed.origin == author
                || observed.members.get(&author) == Some(&MemberState::Up);
            is_up
                && observed
                    .vector
                    .get(&author)
                    .is_some_and(|known| *known >= seq)
        };
        before.origin == now.origin && knows(before) && knows(now)
    }
}

/// When an origin dies, reincarnates or starts to leave. A new incarnation rewrites its entries,
/// and nodes hide them until they have met it.
fn end_time(history: &History, origin: Origin) -> u64 {
    let Some(process) = history
        .processes
        .iter()
        .find(|process| process.origin == origin)
    else {
        return 0;
    };
    match process.until {
        None => u64::MAX,
        Some((until, ProcessEnd::Died | ProcessEnd::Reincarnated)) => until,
        Some((until, ProcessEnd::Left)) => {
            let leaves = |(at, fault): &(u64, &Fault)| {
                *at <= until && **fault == Fault::Leave { node: process.node }
            };
            history
                .plan
                .faults()
                .filter(leaves)
                .last()
                .map_or(0, |(at, _)| at)
        }
    }
}

fn describe_hidden(
    owned: &EphemeralEntry,
    node: usize,
    observed: &NodeSample,
    is_due: bool,
) -> String {
    let why = if is_due {
        "the nodes are fully connected"
    } else {
        "it considers the owner Up and has the write"
    };
    format!(
        "n{node} ({}) does not show {:?}, which client {} wrote on n{} at {} ms and nobody \
         removed, although {why}; owners {:?}, members {:?}",
        observed.origin,
        owned.entry,
        owned.request.client,
        owned.request.node,
        owned.request.at,
        owned.owners,
        observed.members
    )
}

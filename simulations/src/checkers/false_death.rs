//! G3, no false deaths: a node that considers an owner Up and has its writes shows its ephemeral entries. After the
//! fault phase, all nodes show them within [`SHOWN_MS`] of being reconnected by working links.
//!
//! During faults, a link may be up but slow, so nodes that have not received an entry yet are not checked. The same
//! applies after the fault phase for as long as data may await retransmission. Entries that a client tried to remove
//! are not checked.

use headcount::MemberState;
use headcount_cluster::Origin;

use super::owned::{self, Glance, Owned};
use super::stability::LOOKED_AT_EVERY_MS;
use super::{Verdict, convergence};
use crate::history::{End, History, Process, Sample, Seen};
use crate::plan::Fault;

/// How soon after reconnecting a live owner's entries must be visible everywhere.
const SHOWN_MS: u64 = 2_000;

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::of("G3", "a live owner's entries are visible everywhere within 2 s of a partition healing");
    let owned: Vec<Owned> = owned::rows(history);
    let mut rows: Vec<Present> = owned.iter().filter_map(|owned| Present::of(history, owned)).collect();
    let mut together_since = None;
    for (index, sample) in history.samples.iter().enumerate() {
        if sample.at < history.calm_at + convergence::STALLED_MS || !sample.is_whole() {
            together_since = None;
        } else if together_since.is_none() {
            together_since = Some(sample.at);
        }
        let is_shown_everywhere = together_since.is_some_and(|since| sample.at >= since + SHOWN_MS);
        for row in rows.iter_mut().filter(|row| row.is_present(sample)) {
            for (node, seen) in sample.running().filter(|(_, seen)| !seen.paused) {
                let is_due = is_shown_everywhere && sample.at >= row.owned.by.at + SHOWN_MS;
                if is_due || row.was_known(history, index, node) {
                    let owned = row.owned;
                    verdict.judge(row.glance.is_shown(node, seen), sample.at, || hidden(owned, node, seen, is_due));
                }
            }
        }
    }
    for process in &history.processes {
        given_up(history, process, &mut verdict);
    }
    verdict
}

/// Checks that a live node is declared Gone only by a node that has not heard from it for the whole grace period.
/// Suspicion hides entries but never deletes them. The first node to time out decides, and notifies the others.
fn given_up<'a>(history: &'a History, process: &Process, verdict: &mut Verdict) {
    if matches!(process.until, Some((_, End::Left))) {
        return;
    }
    let runs = |sample: &Sample| sample.nodes[process.node].as_ref().is_some_and(|seen| seen.origin == process.origin);
    let held = |sample: &Sample, observer: &Seen, node: usize| {
        let then = sample.nodes[node].as_ref().filter(|then| then.origin == observer.origin)?;
        then.members.get(&process.origin).copied()
    };
    let gave_up = |index: usize| -> Vec<(usize, &Seen)> {
        let (before, sample) = (&history.samples[index - 1], &history.samples[index]);
        let observers = sample.running().filter(|(_, seen)| !seen.members.contains_key(&process.origin));
        observers.filter(|(node, seen)| held(before, seen, *node).is_some()).collect()
    };
    let mut lives = (1..history.samples.len()).filter(|index| runs(&history.samples[*index]));
    let Some((index, observers)) =
        lives.find_map(|index| Some((index, gave_up(index))).filter(|(_, of)| !of.is_empty()))
    else {
        return;
    };
    let at = history.samples[index].at;
    let silent_since = |(node, seen): &(usize, &Seen)| {
        let up = |sample: &&Sample| held(sample, seen, *node) == Some(MemberState::Up);
        history.samples[..index].iter().rfind(up).map_or(0, |sample| sample.at)
    };
    // A node that has its entries but never met it also times it out, one grace period after its own start.
    let never_met = |(node, seen): &(usize, &Seen)| {
        history.samples[..=index].iter().all(|sample| held(sample, seen, *node).is_none())
    };
    let strangers = [index - 1, index].into_iter().flat_map(|index| history.samples[index].running());
    let started = strangers.filter(|one| one.1.origin != process.origin && never_met(one)).filter_map(|(_, seen)| {
        let goes_on = |other: &&Process| history.lineage(other.origin).contains(&seen.origin);
        history.processes.iter().find(goes_on).map(|other| other.from.saturating_sub(LOOKED_AT_EVERY_MS))
    });
    // The first may also have been a node that ended since the previous sample, or was still leaving then.
    let has_ended = |other: &&Process| {
        let is_over = matches!(other.until, Some((until, end)) if until <= at && end != End::Reincarnated);
        is_over && other.was_there(history.samples[index - 1].at)
    };
    let last_seen = |other: &Process| {
        let seen = |sample: &'a Sample| sample.nodes[other.node].as_ref().filter(|seen| seen.origin == other.origin);
        Some((other.node, history.samples[..index].iter().rev().find_map(seen)?))
    };
    let ended = history.processes.iter().filter(has_ended).filter_map(last_seen);
    let ended: Vec<(usize, &Seen)> = ended.filter(|(_, seen)| seen.members.contains_key(&process.origin)).collect();
    let since = observers.iter().chain(&ended).map(silent_since).chain(started).min().unwrap_or(at);
    verdict.judge(at >= since + history.plan.settings.grace_ms, at, || {
        let nodes: Vec<usize> = observers.iter().map(|(node, _)| *node).collect();
        format!(
            "n{} ({}) is running, but nodes {nodes:?} declared it Gone, although they considered it Up at {since} ms",
            process.node, process.origin
        )
    });
}

/// An entry, and the period in which no request could have removed it.
struct Present<'a> {
    owned: &'a Owned<'a>,
    /// When its write completed.
    since: u64,
    /// When the first request that may remove it was issued, or `u64::MAX`.
    until: u64,
    /// When the origin that wrote it starts to end: see [`begins_to_end`].
    author_until: u64,
    glance: Glance<'a>,
}

impl<'a> Present<'a> {
    fn of(history: &History, owned: &'a Owned<'a>) -> Option<Self> {
        let (since, _) = *owned.by.answer.as_ref()?;
        let author_until = owned.by.process.map_or(0, |author| begins_to_end(history, author));
        let until = owned.contested.unwrap_or(u64::MAX);
        Some(Self { owned, since, until, author_until, glance: Glance::at(&owned.row) })
    }

    /// Whether the entry exists and its owner is running.
    fn is_present(&self, sample: &Sample) -> bool {
        sample.at > self.since
            && sample.at < self.until
            && sample.running().any(|(_, seen)| self.owned.owners.contains(&seen.origin))
    }

    /// Whether, in this sample and the previous one, the node considered the entry's origin Up and had the write.
    fn was_known(&self, history: &History, index: usize, node: usize) -> bool {
        let Some(before) = index.checked_sub(1).map(|index| &history.samples[index]) else { return false };
        let sample = &history.samples[index];
        if sample.at < before.at + 200 || sample.at >= self.author_until {
            return false;
        }
        let (Some(before), Some(now)) = (&before.nodes[node], &sample.nodes[node]) else { return false };
        let (Some((_, seq)), Some(author)) = (self.owned.by.wrote, self.owned.by.process) else { return false };
        let knows = |seen: &Seen| {
            let is_up = seen.origin == author || seen.members.get(&author) == Some(&MemberState::Up);
            is_up && seen.vector.get(&author).is_some_and(|known| *known >= seq)
        };
        before.origin == now.origin && knows(before) && knows(now)
    }
}

/// When an origin dies, reincarnates or starts to leave. A new incarnation rewrites its entries, and nodes hide them
/// until they have met it.
fn begins_to_end(history: &History, origin: Origin) -> u64 {
    let Some(process) = history.processes.iter().find(|process| process.origin == origin) else { return 0 };
    match process.until {
        None => u64::MAX,
        Some((until, End::Died | End::Reincarnated)) => until,
        Some((until, End::Left)) => {
            let leaves = |(at, fault): &(u64, &Fault)| *at <= until && **fault == Fault::Leave { node: process.node };
            history.plan.faults().filter(leaves).last().map_or(0, |(at, _)| at)
        }
    }
}

fn hidden(owned: &Owned, node: usize, seen: &Seen, is_due: bool) -> String {
    let why = if is_due { "the nodes are fully connected" } else { "it considers the owner Up and has the write" };
    format!(
        "n{node} ({}) does not show {:?}, which client {} wrote on n{} at {} ms and nobody removed, although {why}; \
         owners {:?}, members {:?}",
        seen.origin, owned.row, owned.by.client, owned.by.node, owned.by.at, owned.owners, seen.members
    )
}

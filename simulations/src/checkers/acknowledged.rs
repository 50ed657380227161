//! Durability checker. A successful write is not lost while its node lives, under any incarnation, or while a node that
//! was observed to have it lives. A write acknowledged by `Majority` or `All` is not lost while one of the nodes that
//! were required to have it lives.
//!
//! The required number of replicas is recorded when the write is issued, and every process that has ended since is
//! assumed to be one of them. That many nodes must already have the write at the moment it is acknowledged.

use std::collections::BTreeMap;

use headcount::MemberState;
use headcount_cluster::Origin;

use super::Verdict;
use super::stability::LOOKED_AT_EVERY_MS;
use crate::history::{Asked, End, History, Process, Sample};
use crate::plan::{Ask, Via};

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::of(
        "writes",
        "no acknowledged write is lost while a node that has it, or was required to have it, is running",
    );
    let Some(last) = history.samples.last().filter(|last| last.at >= history.calm_at && last.is_whole()) else {
        return verdict;
    };
    too_early(history, &mut verdict);
    let living = known_to_the_living(history);
    for asked in history.asked.iter().filter(|asked| matches!(asked.answer, Some((_, Ok(_))))) {
        let (Some(author), Some(numbers)) = (asked.process, asked.wrote) else { continue };
        let is_with_the_living = living.get(&author).is_some_and(|known| *known >= numbers.1);
        if !is_with_the_living && history.ended(author).is_some() && !had_to_be_with_others(history, asked) {
            continue;
        }
        verdict.judge(!is_lost(last, author, numbers.1), last.at, || {
            format!(
                "client {} had `{}` acknowledged at {:?} ms by n{} ({author}); it wrote sequence numbers {numbers:?} \
                 and {} nodes had to have it, but it is missing at the end",
                asked.client,
                asked.ask,
                asked.answer.as_ref().map(|(at, _)| at),
                asked.node,
                asked.holders
            )
        });
    }
    verdict
}

/// Checks that enough nodes had each write when it was acknowledged. Nodes that ended after it was issued, were
/// leaving, or had not been observed yet are assumed to have had it.
fn too_early(history: &History, verdict: &mut Verdict) {
    for asked in &history.asked {
        let (Some((at, Ok(_))), Some(had_by)) = (&asked.answer, asked.had_by) else { continue };
        // The peers that a paused node must wait for are known only once it resumes.
        if asked.begun != Some(asked.at) {
            continue;
        }
        let has_ended =
            |process: &Process| process.was_there(asked.at) && process.until.is_some_and(|(until, _)| until <= *at);
        let was_unknown = |process: &Process| *at < process.from && process.from <= at + LOOKED_AT_EVERY_MS;
        let others = history.processes.iter().filter(|process| has_ended(process) || was_unknown(process)).count();
        verdict.judge(had_by + others >= asked.holders, *at, || {
            format!(
                "client {} had `{}` acknowledged at {at} ms by n{}; {} nodes had to have it by then, but only {had_by} \
                 did",
                asked.client, asked.ask, asked.node, asked.holders
            )
        });
    }
}

/// For each author, the highest sequence number ever observed on a node that survives to the end.
fn known_to_the_living(history: &History) -> BTreeMap<Origin, u64> {
    let mut living: BTreeMap<Origin, bool> = BTreeMap::new();
    let mut most = BTreeMap::new();
    for (_, seen) in history.samples.iter().flat_map(Sample::running) {
        if !*living.entry(seen.origin).or_insert_with(|| history.ended(seen.origin).is_none()) {
            continue;
        }
        for (author, seq) in seen.vector.iter().chain(&seen.forgotten) {
            let known = most.entry(*author).or_default();
            *known = *seq.max(known);
        }
    }
    most
}

/// Whether no node has the write, or a node that considers its author Up lacks it.
fn is_lost(end: &Sample, author: Origin, last: u64) -> bool {
    let is_held_for_up_and_unknown = end.running().any(|(_, seen)| {
        seen.members.get(&author) == Some(&MemberState::Up) && seen.vector.get(&author).is_none_or(|seq| *seq < last)
    });
    is_held_for_up_and_unknown || end.running().all(|(_, seen)| seen.knows(author).is_none_or(|seq| seq < last))
}

/// Whether another node that was required to have the write is certain to survive its author.
fn had_to_be_with_others(history: &History, asked: &Asked) -> bool {
    let Ask::Command { via: Via::Peer | Via::Majority | Via::All, .. } = asked.ask else { return false };
    let ended = |process: &&Process| {
        process.was_there(asked.at) && process.until.is_some_and(|(_, end)| end != End::Reincarnated)
    };
    history.processes.iter().filter(ended).count() < asked.holders
}

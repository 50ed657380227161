//! Durability checker. A successful write is not lost while its node lives, under any incarnation,
//! or while a node that was observed to have it lives. A write acknowledged by `Majority` or `All`
//! is not lost while one of the nodes that were required to have it lives.
//!
//! The required number of replicas is recorded when the write is issued, and every process that has
//! ended since is assumed to be one of those replicas. The required number of nodes must already
//! have the write at the moment it is acknowledged.

use std::collections::BTreeMap;

use headcount::membership::MemberState;
use headcount_cluster::Origin;

use crate::shared::plan::{ClientRequest, HandleKind};
use crate::verification::checkers::Verdict;
use crate::verification::checkers::stable_periods::SAMPLE_INTERVAL_MS;
use crate::verification::history::{History, Process, ProcessEnd, RequestRecord, Sample};

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "writes",
        "no acknowledged write is lost while a node that has it, or was required to have it, is \
         running",
    );
    let Some(last) = history
        .samples
        .last()
        .filter(|last| last.at >= history.calm_at && last.is_connected())
    else {
        return verdict;
    };
    check_replica_counts(history, &mut verdict);
    let survivors = known_to_survivors(history);
    for request in history
        .requests
        .iter()
        .filter(|request| matches!(request.answer, Some((_, Ok(_)))))
    {
        let (Some(author), Some(seqs)) = (request.process, request.wrote) else {
            continue;
        };
        let is_on_survivor = survivors.get(&author).is_some_and(|known| *known >= seqs.1);
        if !is_on_survivor
            && history.ended_at(author).is_some()
            && !must_survive_elsewhere(history, request)
        {
            continue;
        }
        verdict.check(!is_lost(last, author, seqs.1), last.at, || {
            format!(
                "client {} had `{}` acknowledged at {:?} ms by n{} ({author}); it wrote sequence \
                 numbers {seqs:?} and {} nodes had to have it, but it is missing at the end",
                request.client,
                request.ask,
                request.answer.as_ref().map(|(at, _)| at),
                request.node,
                request.holders
            )
        });
    }
    verdict
}

/// Checks that enough nodes had each write when it was acknowledged. Nodes that ended after it was
/// issued, were leaving, or had not been observed yet are assumed to have had it.
fn check_replica_counts(history: &History, verdict: &mut Verdict) {
    for request in &history.requests {
        let (Some((at, Ok(_))), Some(had_by)) = (&request.answer, request.had_by) else {
            continue;
        };
        // The peers that a paused node must wait for are known only once it resumes.
        if request.begun != Some(request.at) {
            continue;
        }
        let has_ended = |process: &Process| {
            process.could_receive(request.at)
                && process.until.is_some_and(|(until, _)| until <= *at)
        };
        let was_unknown =
            |process: &Process| *at < process.from && process.from <= at + SAMPLE_INTERVAL_MS;
        let others = history
            .processes
            .iter()
            .filter(|process| has_ended(process) || was_unknown(process))
            .count();
        verdict.check(had_by + others >= request.holders, *at, || {
            format!(
                "client {} had `{}` acknowledged at {at} ms by n{}; {} nodes had to have it by \
                 then, but only {had_by} did",
                request.client, request.ask, request.node, request.holders
            )
        });
    }
}

/// For each author, the highest sequence number ever observed on a node that survives to the end.
fn known_to_survivors(history: &History) -> BTreeMap<Origin, u64> {
    let mut survivors: BTreeMap<Origin, bool> = BTreeMap::new();
    let mut highest = BTreeMap::new();
    for (_, observed) in history.samples.iter().flat_map(Sample::running) {
        if !*survivors
            .entry(observed.origin)
            .or_insert_with(|| history.ended_at(observed.origin).is_none())
        {
            continue;
        }
        for (author, seq) in observed.vector.iter().chain(&observed.forgotten) {
            let known = highest.entry(*author).or_default();
            *known = *seq.max(known);
        }
    }
    highest
}

/// Whether no node has the write, or a node that considers its author Up lacks it.
fn is_lost(end: &Sample, author: Origin, last: u64) -> bool {
    let is_missing_while_up = end.running().any(|(_, observed)| {
        observed.members.get(&author) == Some(&MemberState::Up)
            && observed.vector.get(&author).is_none_or(|seq| *seq < last)
    });
    is_missing_while_up
        || end
            .running()
            .all(|(_, observed)| observed.applied_seq(author).is_none_or(|seq| seq < last))
}

/// Whether another node that was required to have the write is certain to survive its author.
fn must_survive_elsewhere(history: &History, request: &RequestRecord) -> bool {
    let ClientRequest::Command {
        via: HandleKind::Peer | HandleKind::Majority | HandleKind::All,
        ..
    } = request.ask
    else {
        return false;
    };
    let ended = |process: &&Process| {
        process.could_receive(request.at)
            && process
                .until
                .is_some_and(|(_, end)| end != ProcessEnd::Reincarnated)
    };
    history.processes.iter().filter(ended).count() < request.holders
}

//! Counts the ways in which the processes of a history stopped and started.

use super::Occurrence;
use super::partitions::Partition;
use crate::shared::plan::Fault;
use crate::verification::history::{History, Process, ProcessEnd, Sample};

/// The least error of a clock that counts as wrong.
const MIN_SKEW_MS: u64 = 10_000;

pub(super) fn count(history: &History, partitions: &[Partition]) -> [(Occurrence, usize); 5] {
    let restarts_of = |node| restarts(history).filter(|it| it.node == node).count();
    let fewest_restarts = (0..history.plan.nodes).map(restarts_of).min();
    let in_partitions = restarts_during_partitions(history, partitions);
    let with_wrong_clock = restarts(history).filter(|it| has_wrong_clock(history, it));
    [
        (Occurrence::StartedInParts, in_partitions),
        (Occurrence::AllRestarted, fewest_restarts.unwrap_or(0)),
        (Occurrence::DiedForEver, permanent_deaths(history)),
        (Occurrence::WrongClockRestart, with_wrong_clock.count()),
        (Occurrence::FullShutdown, full_shutdowns(history)),
    ]
}

/// The processes that started during the fault phase on a node whose previous process had died or
/// left.
fn restarts(history: &History) -> impl Iterator<Item = &Process> {
    let has_ended = |process: &Process, by: u64| {
        process
            .until
            .is_some_and(|(at, end)| at <= by && matches!(end, ProcessEnd::Died | ProcessEnd::Left))
    };
    history.processes.iter().filter(move |process| {
        let mut earlier = history
            .processes
            .iter()
            .filter(|other| other.node == process.node && other.from < process.from);
        process.from < history.calm_at
            && earlier
                .next_back()
                .is_some_and(|other| has_ended(other, process.from))
    })
}

fn restarts_during_partitions(history: &History, partitions: &[Partition]) -> usize {
    let is_during = |process: &&Process| {
        partitions.iter().any(|partition| {
            !partition.is_one_way && (partition.from_ms..partition.until_ms).contains(&process.from)
        })
    };
    restarts(history).filter(is_during).count()
}

fn permanent_deaths(history: &History) -> usize {
    let last = |node: usize| {
        history
            .processes
            .iter()
            .rfind(|process| process.node == node)
    };
    let is_dead = |process: &&Process| matches!(process.until, Some((_, ProcessEnd::Died)));
    (0..history.plan.nodes)
        .filter_map(last)
        .filter(is_dead)
        .count()
}

fn full_shutdowns(history: &History) -> usize {
    let begins =
        |pair: &&[Sample]| !have_all_left(history, &pair[0]) && have_all_left(history, &pair[1]);
    history.samples.windows(2).filter(begins).count()
}

fn has_wrong_clock(history: &History, process: &Process) -> bool {
    let skews = history
        .plan
        .faults()
        .filter_map(|(at, fault)| match *fault {
            Fault::SetClock { node, ahead_ms } if node == process.node && at <= process.from => {
                Some(ahead_ms)
            }
            _ => None,
        });
    skews
        .last()
        .is_some_and(|ahead_ms| ahead_ms.unsigned_abs() >= MIN_SKEW_MS)
}

fn have_all_left(history: &History, sample: &Sample) -> bool {
    let has_left = |node: usize| {
        let last = history
            .processes
            .iter()
            .rfind(|process| process.node == node && process.from <= sample.at);
        last.is_some_and(|process| matches!(process.until, Some((_, ProcessEnd::Left))))
    };
    sample.nodes.iter().all(Option::is_none) && (0..history.plan.nodes).all(has_left)
}

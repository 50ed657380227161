//! Atomic counters with only positive increments: no result is returned twice, and results grow by
//! the requested amounts, in the order of each process's calls.

use std::collections::BTreeMap;

use headcount::{Command, Error, Reply};

use super::anomalies::{Anomalies, span};
use super::{KeyRequests, check_distinct, describe, is_read};
use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, HandleKind};
use crate::verification::checkers::Verdict;
use crate::verification::history::RequestRecord;

/// How long a leader may take to learn that a caller has cancelled.
const CANCEL_DELAY_MS: u64 = 2_000;

pub(super) fn check(anomalies: &Anomalies, key: &KeyRequests, verdict: &mut Verdict) {
    let amount = |request: &RequestRecord, command: &Command| match (command, &request.ask) {
        (
            Command::Incrby { by, .. },
            ClientRequest::Command {
                via: HandleKind::Atomic,
                ..
            },
        ) => Some(*by),
        _ => None,
    };
    let Some(requests) = key.commands() else {
        return;
    };
    let only_increments = requests.iter().all(|(request, command)| {
        is_read(command) || amount(request, command).is_some_and(|by| by > 0)
    });
    if !only_increments {
        return;
    }
    let increments: Vec<&RequestRecord> = requests
        .iter()
        .filter(|(request, command)| amount(request, command).is_some())
        .map(|(request, _)| *request)
        .collect();
    let replied = increments
        .iter()
        .filter_map(|request| Some((sum(request)?, *request)));
    check_distinct(
        |one, other| anomalies.must_differ(one, other),
        key.name,
        replied,
        "the same sum",
        verdict,
    );
    check_growth(anomalies, key, &increments, verdict);
    check_order(anomalies, &increments, verdict);
    let reads = requests
        .iter()
        .filter(|(_, command)| matches!(command, Command::Get { .. }));
    for (read, _) in reads {
        check_read(anomalies, &increments, read, verdict);
    }
}

fn sum(request: &RequestRecord) -> Option<i64> {
    if let Some((_, Ok(Reply::Integer(sum)))) = request.answer {
        Some(sum)
    } else {
        None
    }
}

/// The increment with the highest result among those that completed before `by`.
fn highest_before<'a>(increments: &[&'a RequestRecord], by: u64) -> Option<&'a RequestRecord> {
    increments
        .iter()
        .filter(|increment| span(increment).1 < by)
        .max_by_key(|increment| sum(increment))
        .copied()
}

/// Checks that a later read sees at least a returned sum: on the same process, or on any once all
/// nodes have it.
fn check_read(
    anomalies: &Anomalies,
    increments: &[&RequestRecord],
    read: &RequestRecord,
    verdict: &mut Verdict,
) {
    let Some((at, Ok(reply))) = &read.answer else {
        return;
    };
    let visible = if let Reply::Bulk(value) = reply {
        headcount_presence::types::integer::parse_integer(value).ok()
    } else {
        None
    };
    let mine: Vec<&RequestRecord> = increments
        .iter()
        .filter(|increment| increment.process == read.process)
        .copied()
        .collect();
    let own = highest_before(&mine, *at).filter(|_| {
        increments
            .iter()
            .take(1)
            .all(|first| anomalies.must_differ(first, read))
    });
    let any = anomalies
        .converged_before(read.at)
        .and_then(|settled| highest_before(increments, settled));
    let any = any.filter(|increment| anomalies.was_replicated_to(read, increment));
    for increment in [own, any]
        .into_iter()
        .flatten()
        .filter(|increment| sum(increment).is_some())
    {
        let expected = sum(increment);
        verdict.check(visible >= expected, *at, || {
            format!(
                "{} sees less than {expected:?}, which had already been returned to {}",
                describe(read),
                describe(increment)
            )
        });
    }
}

/// Checks that two results differ by the increments between them, so that none was lost or applied
/// twice. Where an exception applies, duplicates are checked only if all nodes have stayed connected
/// since they last converged, because an increment that one leader applied can surface later, after
/// another has applied it too.
fn check_growth(
    anomalies: &Anomalies,
    key: &KeyRequests,
    increments: &[&RequestRecord],
    verdict: &mut Verdict,
) {
    for later in increments {
        let Some(after) = sum(later) else { continue };
        // Compare with the highest result overall, and with the highest that all nodes had.
        let settled = anomalies.converged_before(later.at).unwrap_or_default();
        let highest = [later.at, settled]
            .into_iter()
            .filter_map(|by| highest_before(increments, by));
        if let Some(previous) = highest
            .into_iter()
            .find(|previous| anomalies.must_differ(previous, later))
        {
            let least = sum(previous).unwrap_or_default() + increment_of(later);
            verdict.check(after >= least, span(later).1, || {
                format!(
                    "{:?} must be at least {least} after {}, but a lower value was returned to {}",
                    key.name,
                    describe(previous),
                    describe(later)
                )
            });
        }
        let earlier = increments
            .iter()
            .filter(|previous| sum(previous).is_some() && span(previous).1 < later.at);
        let Some(previous) = earlier.max_by_key(|previous| span(previous).1) else {
            continue;
        };
        let (from, to) = (previous.at, span(later).1);
        let converged = anomalies.converged_before(from);
        let Some(since) = anomalies
            .steady_since(from, to)
            .or(converged.filter(|since| anomalies.keeps_majority(*since, to)))
            .filter(|_| anomalies.must_differ(previous, later))
        else {
            continue;
        };
        let may_count = |request: &&&RequestRecord| {
            let is_over = match request.answer {
                Some((at, Ok(_) | Err(Error::TryAgain(_)))) => at < from,
                Some((at, Err(_))) => at + CANCEL_DELAY_MS <= since,
                None => false,
            };
            request.at <= to && !is_over && !std::ptr::eq(**request, *previous)
        };
        let max_growth: i64 = increments
            .iter()
            .filter(may_count)
            .map(|request| increment_of(request))
            .sum();
        let before = sum(previous).unwrap_or_default();
        verdict.check(after - before <= max_growth, to, || {
            format!(
                "{:?} grew by more than {max_growth}, from {}, to {}",
                key.name,
                describe(previous),
                describe(later)
            )
        });
    }
}

/// Checks that an increment returns more than the previous one of its process, even if that had no
/// reply yet.
fn check_order(anomalies: &Anomalies, increments: &[&RequestRecord], verdict: &mut Verdict) {
    let is_serial = has_one_caller_and_one_history(increments);
    let mut latest = BTreeMap::new();
    for later in increments.iter().filter(|it| sum(it).is_some()) {
        let Some(earlier) = latest.insert(later.process, later) else {
            continue;
        };
        if is_serial || anomalies.must_differ(earlier, later) {
            verdict.check(sum(earlier) <= sum(later), span(later).1, || {
                format!(
                    "a later call has overtaken an earlier one: {} was executed after {}",
                    describe(earlier),
                    describe(later)
                )
            });
        }
    }
}

/// Whether one process made all increments, and their results follow each other from zero. They then
/// show in which order the calls were executed, whatever the faults were.
fn has_one_caller_and_one_history(increments: &[&RequestRecord]) -> bool {
    let mut by_result = increments.to_vec();
    by_result.sort_by_key(|increment| sum(increment));
    let mut total = 0;
    by_result.iter().all(|increment| {
        total += increment_of(increment);
        sum(increment) == Some(total) && increment.process == increments[0].process
    })
}

/// What a command adds to a counter.
fn increment_of(request: &RequestRecord) -> i64 {
    if let Some(Command::Incrby { by, .. }) = commands::parse(&request.ask) {
        by
    } else {
        0
    }
}

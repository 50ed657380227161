//! Fault isolation checker: an unreachable node does not delay the others once the failure
//! detection time has passed.
//!
//! It checks requests made while all nodes but one are stable among themselves, and the remaining
//! node has for some time been dead, paused, or partitioned from each of them, on any protocol and
//! in either direction. Requests that inherently wait for other nodes, or may legitimately be
//! rejected, are excluded.
//!
//! If all its links are blocked, the others must also mark it Down, even though its gossip arrives.

use headcount::Command;
use headcount::membership::MemberState;

use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, Fault, HandleKind};
use crate::verification::checkers::Verdict;
use crate::verification::checkers::stable_periods::Stability;
use crate::verification::history::{History, RequestRecord, Sample};

/// A silent link is closed after four thirds of the detection time, and all nodes know a second
/// later. The rest is for an election, and for subscriptions, which wait two seconds for silent nodes.
const DETECTION_MS: u64 = 9_000;

/// The time limit for a request, equal to the failure detection time.
const REPLY_TIMEOUT_MS: u64 = 3_000;

/// How long a node without links may stay Up.
const ISOLATION_MS: u64 = 11_000;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("reach", "an unreachable node does not delay the others");
    let stability = Stability::new(history);
    for request in history
        .requests
        .iter()
        .filter(|request| is_checkable(request))
    {
        let Some(begun) = request.begun else { continue };
        let (from, by) = (begun.saturating_sub(DETECTION_MS), begun + REPLY_TIMEOUT_MS);
        let is_over = history.samples.last().is_none_or(|last| last.at < by);
        if is_over || request.given_up.is_some_and(|at| at < by) || request.loading {
            continue;
        }
        let mut others = (0..history.plan.nodes).filter(|other| *other != request.node);
        if let Some(isolated) =
            others.find(|isolated| is_only_unreachable(&stability, *isolated, from, by))
        {
            verdict.check(
                request.answer.as_ref().is_some_and(|(at, _)| *at < by),
                by,
                || {
                    format!(
                        "client {} sent n{} at {begun} ms `{}`, which had to complete within \
                         {REPLY_TIMEOUT_MS} ms because n{isolated} had long been unreachable; the \
                         reply was {:?}",
                        request.client, request.node, request.ask, request.answer
                    )
                },
            );
        }
    }
    // Neither of two nodes can tell which has the fault.
    if history.plan.nodes > 2 {
        for sample in &history.samples {
            check_isolation(&stability, sample, &mut verdict);
        }
    }
    verdict
}

fn check_isolation(stability: &Stability<'_>, sample: &Sample, verdict: &mut Verdict) {
    let Some(from) = sample.at.checked_sub(ISOLATION_MS) else {
        return;
    };
    for (node, isolated) in sample.running() {
        let others = || sample.running().filter(move |(other, _)| *other != node);
        let is_blocked = |other| {
            stability.faults().any(|(at, until, fault)| {
                at <= from && until >= sample.at && blocks_link(fault, node, other)
            })
        };
        if !others().all(|(other, _)| is_blocked(other))
            || !is_only_unreachable(stability, node, from, sample.at)
        {
            continue;
        }
        for (observer, observed) in others() {
            let is_up = observed.members.get(&isolated.origin) == Some(&MemberState::Up);
            verdict.check(!is_up, sample.at, || {
                format!(
                    "n{observer} considers n{node} Up, although it has had no link since {from} ms"
                )
            });
        }
    }
}

/// Whether a fault stops TCP between two nodes, in either direction.
pub(super) fn blocks_link(fault: &Fault, one: usize, other: usize) -> bool {
    matches!(
        fault,
        Fault::Cut { .. }
            | Fault::Narrow {
                bytes_per_second: 0,
                ..
            }
    ) && [(one, other), (other, one)].contains(&fault.ends())
}

/// Whether the request completes promptly in a healthy cluster.
fn is_checkable(request: &RequestRecord) -> bool {
    match &request.ask {
        ClientRequest::Subscribe { .. } | ClientRequest::SubscribePattern { .. } => true,
        ClientRequest::Command {
            via: HandleKind::Shared | HandleKind::Atomic | HandleKind::Node | HandleKind::Session,
            ..
        } => {
            let blocks = |command| matches!(command, Command::Brpop { .. } | Command::Blpop { .. });
            !commands::parse(&request.ask).is_some_and(blocks)
        }
        _ => false,
    }
}

/// Whether a node was unreachable throughout the period, while all others were stable among
/// themselves.
fn is_only_unreachable(stability: &Stability<'_>, isolated: usize, from: u64, by: u64) -> bool {
    let others: Vec<usize> = (0..stability.history.plan.nodes)
        .filter(|node| *node != isolated)
        .collect();
    is_unreachable(stability, isolated, &others, from, by)
        && others.iter().all(|one| {
            others
                .iter()
                .all(|other| stability.is_quiet_between(*one, *other, from, by))
        })
}

fn is_unreachable(
    stability: &Stability<'_>,
    isolated: usize,
    others: &[usize],
    from: u64,
    by: u64,
) -> bool {
    let processes_of = |node: usize| {
        stability
            .history
            .processes
            .iter()
            .filter(move |process| process.node == node)
    };
    let changes = processes_of(isolated)
        .flat_map(|process| [Some(process.from), process.until.map(|(until, _)| until)])
        .flatten();
    if changes.into_iter().any(|at| (from..=by).contains(&at)) {
        return false;
    }
    let runs = processes_of(isolated)
        .any(|process| process.from < from && process.until.is_none_or(|(until, _)| until > by));
    let lasts = |is_selected: &dyn Fn(&Fault) -> bool| {
        stability
            .faults()
            .any(|(at, until, fault)| is_selected(fault) && at <= from && until >= by)
    };
    // Data that it sent over a slow link keeps arriving, so it appears alive.
    let is_still_arriving = stability.faults().any(|(at, until, fault)| {
        let is_slow = matches!(
            fault,
            Fault::Narrow {
                bytes_per_second: 1..,
                ..
            } | Fault::Clog { .. }
        );
        is_slow && fault.ends().0 == isolated && at <= by && until >= from
    });
    if is_still_arriving {
        return false;
    }
    let is_partitioned = |other: usize| {
        lasts(&|fault| {
            let is_total = matches!(
                fault,
                Fault::Cut { .. }
                    | Fault::Lose { percent: 100, .. }
                    | Fault::Narrow {
                        bytes_per_second: 0,
                        ..
                    }
            );
            is_total && [(isolated, other), (other, isolated)].contains(&fault.ends())
        })
    };
    !runs
        || lasts(&|fault| *fault == Fault::Pause { node: isolated })
        || others.iter().all(|other| is_partitioned(*other))
}

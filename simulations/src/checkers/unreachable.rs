//! Fault isolation checker: an unreachable node does not delay the others once the failure detection time has passed.
//!
//! It checks requests made while all nodes but one are stable among themselves, and that one has for some time been
//! dead, paused, or partitioned from each of them, on any protocol and in either direction. Requests that inherently
//! wait for other nodes, or may legitimately be rejected, are excluded.

use headcount::Command;

use super::Verdict;
use super::stability::Stability;
use crate::history::{Asked, History};
use crate::model::words;
use crate::plan::{Ask, Fault, HomeRequires, Via};

/// A silent link is closed after four thirds of the detection time, and all nodes know a second later. A home node
/// waits two seconds for silent nodes, and a lease may last as long.
const NOTICED_MS: u64 = 9_000;

/// The time limit for a request, equal to the failure detection time.
const ANSWERED_MS: u64 = 3_000;

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::of("reach", "an unreachable node does not delay the others");
    let stability = Stability::of(history);
    for asked in history.asked.iter().filter(|asked| is_judged(history, asked)) {
        let Some(begun) = asked.begun else { continue };
        let (from, by) = (begun.saturating_sub(NOTICED_MS), begun + ANSWERED_MS);
        let is_over = history.samples.last().is_none_or(|last| last.at < by);
        if is_over || asked.given_up.is_some_and(|at| at < by) || asked.loading {
            continue;
        }
        let mut others = (0..history.plan.nodes).filter(|other| *other != asked.node);
        if let Some(lost) = others.find(|lost| is_the_one_lost(&stability, *lost, from, by)) {
            verdict.judge(asked.answer.as_ref().is_some_and(|(at, _)| *at < by), by, || {
                format!(
                    "client {} sent n{} at {begun} ms `{}`, which had to complete within {ANSWERED_MS} ms because \
                     n{lost} had long been unreachable; the reply was {:?}",
                    asked.client, asked.node, asked.ask, asked.answer
                )
            });
        }
    }
    verdict
}

/// Whether the request completes promptly in a healthy cluster.
fn is_judged(history: &History, asked: &Asked) -> bool {
    let is_enough = history.plan.settings.home_requires == HomeRequires::Any || history.plan.nodes > 2;
    match &asked.ask {
        Ask::Subscribe { .. } | Ask::SubscribePattern { .. } => true,
        Ask::Command { via: Via::Shared | Via::Homed | Via::Node | Via::Session, .. } => {
            let blocks = |command| matches!(command, Command::Brpop { .. } | Command::Blpop { .. });
            is_enough && !words::command(&asked.ask).is_some_and(blocks)
        }
        _ => false,
    }
}

/// Whether a node was unreachable throughout the period, while all others were stable among themselves.
fn is_the_one_lost(stability: &Stability<'_>, lost: usize, from: u64, by: u64) -> bool {
    let others: Vec<usize> = (0..stability.history.plan.nodes).filter(|node| *node != lost).collect();
    is_lost(stability, lost, &others, from, by)
        && others.iter().all(|one| others.iter().all(|other| stability.is_quiet_between(*one, *other, from, by)))
}

fn is_lost(stability: &Stability<'_>, lost: usize, others: &[usize], from: u64, by: u64) -> bool {
    let of = |node: usize| stability.history.processes.iter().filter(move |process| process.node == node);
    let changes = of(lost).flat_map(|process| [Some(process.from), process.until.map(|(until, _)| until)]).flatten();
    if changes.into_iter().any(|at| (from..=by).contains(&at)) {
        return false;
    }
    let runs = of(lost).any(|process| process.from < from && process.until.is_none_or(|(until, _)| until > by));
    let lasts = |is_meant: &dyn Fn(&Fault) -> bool| {
        stability.faults().any(|(at, until, fault)| is_meant(fault) && at <= from && until >= by)
    };
    // Data that it sent over a slow link keeps arriving, so it appears alive.
    let trickles = stability.faults().any(|(at, until, fault)| {
        let is_slow = matches!(fault, Fault::Narrow { bytes_per_second: 1.., .. } | Fault::Clog { .. });
        is_slow && fault.ends().0 == lost && at <= by && until >= from
    });
    if trickles {
        return false;
    }
    let is_parted = |other: usize| {
        lasts(&|fault| {
            let is_total = matches!(
                fault,
                Fault::Cut { .. } | Fault::Lose { percent: 100, .. } | Fault::Narrow { bytes_per_second: 0, .. }
            );
            is_total && [(lost, other), (other, lost)].contains(&fault.ends())
        })
    };
    !runs || lasts(&|fault| *fault == Fault::Pause { node: lost }) || others.iter().all(|other| is_parted(*other))
}

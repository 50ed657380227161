//! A node that nobody can talk to costs the others nothing, once its links have been silent for as long as a death
//! takes to be noticed.
//!
//! Judged is what is asked where all nodes but one are quiet among themselves, and that one has for a while been dead,
//! stopped, or cut off from each of them: by any protocol, in either direction. What waits for other nodes by its
//! nature is not judged, nor what may rightly be refused.

use headcount::Command;

use super::Verdict;
use super::stability::Stability;
use crate::history::{Asked, History};
use crate::model::words;
use crate::plan::{Ask, Fault, HomeRequires, Via};

/// A silent link is given up after four thirds of the detection time, and a second later all know that it is broken; a
/// home waits for silent nodes for two seconds, and a promise lasts as long.
const NOTICED_MS: u64 = 9_000;

/// As long as a death takes to be noticed.
const ANSWERED_MS: u64 = 3_000;

/// Judges a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::of("reach", "a node that nobody can talk to costs the others nothing");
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
                    "client {} asked n{} at {begun} ms for `{}`, which was to be done within {ANSWERED_MS} ms, since nobody could talk to n{lost} for long, \
                     and was answered {:?}",
                    asked.client, asked.node, asked.ask, asked.answer
                )
            });
        }
    }
    verdict
}

/// Whether this is answered at once where nothing is wrong.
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

/// Whether a node was lost all that time, and all others were quiet among themselves.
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
    // What it had sent through a narrow place goes on coming in, and so it lives.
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

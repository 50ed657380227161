//! Situations that must occur at least once when all scenarios are run with many seeds.
//!
//! They are separate from [`Occurrence`](super::Occurrence), because programs may match that enum
//! exhaustively, and a new variant would break them.

use std::collections::BTreeMap;
use std::fmt;

use headcount::Error;
use headcount::presence::TryAgain;

use super::restarts;
use crate::shared::knobs;
use crate::shared::plan::{Fault, FaultKind};
use crate::verification::history::{History, Process, ProcessEnd, Sample};

/// The least error of a clock that counts as wrong.
const MIN_SKEW_MS: u64 = 10_000;

/// A situation that the simulator must generate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Situation {
    /// An internal limit was shrunk.
    ShrunkLimit,
    /// A process restarted on a machine whose clock was wrong.
    WrongClockRestart,
    /// All nodes had left gracefully at the same time.
    FullShutdown,
    /// Messages passed while a link was always slower than the usual latency.
    UnequalLinks,
    /// An atomic command was refused because restarted nodes did not vote yet.
    NotCaughtUp,
}

impl Situation {
    /// All situations.
    pub fn all() -> impl Iterator<Item = Self> {
        [
            Self::ShrunkLimit,
            Self::WrongClockRestart,
            Self::FullShutdown,
            Self::UnequalLinks,
            Self::NotCaughtUp,
        ]
        .into_iter()
    }

    /// How often each situation occurred in a history. Those that did not are omitted.
    pub fn count_in(history: &History) -> BTreeMap<Self, u64> {
        Self::all()
            .map(|one| (one, one.count(history) as u64))
            .filter(|(_, count)| *count > 0)
            .collect()
    }

    fn count(self, history: &History) -> usize {
        match self {
            Self::ShrunkLimit => knobs::for_plan(&history.plan).len(),
            Self::WrongClockRestart => restarts(history)
                .filter(|process| has_wrong_clock(history, process))
                .count(),
            Self::FullShutdown => {
                let begins = |pair: &&[Sample]| {
                    !have_all_left(history, &pair[0]) && have_all_left(history, &pair[1])
                };
                history.samples.windows(2).filter(begins).count()
            }
            Self::UnequalLinks => {
                let usual_ms = history.plan.settings.latency_ms.1;
                let is_slow = |fault: &Fault| matches!(fault, Fault::Delay { min_ms, .. } if *min_ms > usual_ms);
                let has_delayed = history.occurred.contains_key(&FaultKind::Delay);
                history
                    .plan
                    .faults()
                    .filter(|(_, fault)| has_delayed && is_slow(fault))
                    .count()
            }
            Self::NotCaughtUp => {
                let results = history
                    .asked
                    .iter()
                    .filter_map(|request| request.answer.as_ref());
                results
                    .filter(|(_, result)| {
                        matches!(result, Err(Error::TryAgain(TryAgain::NotCaughtUp { .. })))
                    })
                    .count()
            }
        }
    }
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

impl fmt::Display for Situation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ShrunkLimit => "an internal limit was shrunk",
            Self::WrongClockRestart => "a node restarted with a wrong clock",
            Self::FullShutdown => "all nodes had stopped cleanly",
            Self::UnequalLinks => "a link was slower than the others",
            Self::NotCaughtUp => {
                "an atomic command was refused because restarted nodes had not caught up"
            }
        })
    }
}

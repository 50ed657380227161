//! Checkers: the guarantees that every history must satisfy, verified from the history alone.
//!
//! There is one file for each guarantee in `docs/guarantees.md`. Its module comment states the exact guarantee, what is
//! excluded and why. A checker verifies only what the history determines, and counts its checks in `judged` so that a
//! vacuous pass is visible. Each checker's tests show that it rejects falsified histories, because a checker that
//! accepts everything looks like one that works.

mod acknowledged;
mod ahead;
mod bounds;
mod calm;
mod clocks;
mod convergence;
mod deadlines;
mod false_death;
mod fate;
mod found;
mod handover;
mod homed;
mod joiners;
mod leaks;
mod lives;
mod losses;
mod mixed;
mod orphans;
mod owned;
mod parting;
mod stability;
mod streams;
#[cfg(test)]
mod tests;
mod topics;
mod unreachable;
mod verdict;
mod watchers;
mod witness;
mod wrong_clock;

use crate::history::History;

pub use verdict::{Breach, Verdict};

/// Runs all checkers on a history, in the order of the guarantees.
pub fn check(history: &History) -> Vec<Verdict> {
    vec![
        convergence::check(history),
        joiners::check(history),
        orphans::check(history),
        false_death::check(history),
        streams::check(history),
        witness::check(history),
        mixed::check(history),
        deadlines::check(history),
        lives::check(history),
        acknowledged::check(history),
        calm::check(history),
        parting::check(history),
        unreachable::check(history),
        homed::check(history),
        topics::check(history),
        watchers::check(history),
        found::check(history),
        leaks::check(history),
        bounds::check(history),
        homed::check_visibility(history),
    ]
}

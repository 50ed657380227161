//! Checkers: the guarantees that every history must satisfy, verified from the history alone.
//!
//! Each guarantee in `docs/concepts/consistency.md` has one or more modules here; the other modules derive
//! facts that several checkers need. A checker's module comment states the exact guarantee, what is
//! excluded and why. A checker verifies only what the history determines, and counts its checks in
//! `judged` so that a vacuous pass is visible. Each checker's tests show that it rejects falsified
//! histories, because a checker that accepts everything looks like one that works.

mod atomic;
mod causality;
mod clock_bounds;
mod concurrent_expiry;
mod convergence;
mod crash_detection;
mod durability;
mod ephemeral;
mod expiry;
mod false_death;
mod home_handover;
mod joining;
mod leaks;
mod leave;
mod limits;
mod liveness;
mod message_loss;
mod message_outages;
mod monotonicity;
mod orphans;
mod pops_in_doubt;
mod serial_witness;
mod snapshot_loads;
mod stable_periods;
#[cfg(test)]
mod tests;
mod topics;
mod type_changes;
mod unreachable;
mod verdict;
mod watchers;
mod write_survival;
mod wrong_clock;

use crate::history::History;

pub(crate) use self::convergence::time_to_judge_ms;
pub use verdict::{Verdict, Violation};

// Names used by releases up to 0.1.2.
#[doc(hidden)]
pub use self::Violation as Breach;

/// Runs all checkers on a history, in the order of the guarantees.
pub fn check(history: &History) -> Vec<Verdict> {
    vec![
        convergence::check(history),
        joining::check(history),
        orphans::check(history),
        false_death::check(history),
        monotonicity::check(history),
        serial_witness::check(history),
        type_changes::check(history),
        expiry::check(history),
        concurrent_expiry::check(history),
        durability::check(history),
        liveness::check(history),
        leave::check(history),
        unreachable::check(history),
        atomic::check(history),
        topics::check(history),
        watchers::check(history),
        causality::check(history),
        leaks::check(history),
        limits::check(history),
        atomic::check_visibility(history),
        crash_detection::check(history),
    ]
}

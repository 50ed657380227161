//! Checkers: the guarantees that every history must satisfy, verified from the history alone.
//!
//! Each guarantee in `docs/concepts/consistency.md` has one or more modules here; the other modules derive
//! facts that several checkers need. A checker's module comment states the exact guarantee, what is
//! excluded and why. A checker verifies only what the history determines, and counts its checks in
//! `judged` so that a vacuous pass is visible. Each checker's tests show that it rejects falsified
//! histories, because a checker that accepts everything looks like one that works.

mod atomic;
mod leadership;
mod leaks;
mod limits;
mod liveness;
mod membership;
mod messages;
mod replication;
mod stable_periods;
#[cfg(test)]
mod tests;
mod time;
mod verdict;

use crate::verification::history::History;

pub(crate) use self::replication::catching_up::catch_up_limit_ms;
pub(crate) use self::replication::convergence::time_to_judge_ms;
pub(crate) use self::replication::staleness::MARKER_PREFIX;
pub use verdict::{Verdict, Violation};

/// Runs all checkers, in the order of the guarantees.
pub fn check(history: &History) -> Vec<Verdict> {
    vec![
        replication::convergence::check(history),
        replication::joining::check(history),
        membership::orphans::check(history),
        membership::false_death::check(history),
        replication::monotonicity::check(history),
        replication::serial_witness::check(history),
        replication::type_changes::check(history),
        time::expiry::check(history),
        time::concurrent_expiry::check(history),
        replication::durability::check(history),
        liveness::check(history),
        membership::leave::check(history),
        membership::unreachable::check(history),
        atomic::check(history),
        messages::topics::check(history),
        messages::watchers::check(history),
        replication::causality::check(history),
        leaks::check(history),
        limits::check(history),
        atomic::check_visibility(history),
        membership::crash_detection::check(history),
        replication::thin_join::check(history),
        messages::reloads::check(history),
        replication::catching_up::check(history),
    ]
}

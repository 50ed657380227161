//! Removal guard: tracks a command that removes this process's ephemeral entries until its outcome is known.
//!
//! The ownership cache must neither forget an entry that may still exist nor restore one that was removed. It therefore
//! forgets entries only when Redis confirms the removal, and does not restore them while the removal is in flight. If
//! there is no reply, for example because the future was dropped, an audit decides.

use std::collections::BTreeMap;

use super::backend::Backend;
use super::error::Fault;
use super::owned_cache::{Outcome, Place, Target};

/// A removal in flight. If it is dropped without a result, its outcome is unknown.
#[derive(Debug)]
pub(super) struct Removal<'a> {
    backend: &'a Backend,
    target: Target,
    begun: BTreeMap<Place, i64>,
    outcome: Outcome,
}

impl<'a> Removal<'a> {
    pub(super) fn begin(backend: &'a Backend, target: Target) -> Self {
        let begun = backend.belongings.lock().begin_removal(&target);
        Self { backend, target, begun, outcome: Outcome::Unknown }
    }

    /// Records that the removal was executed at or before `seq`.
    pub(super) fn done(mut self, moment: i64) {
        self.outcome = Outcome::Done { moment };
    }

    /// Records that Redis removed nothing.
    pub(super) fn refused(mut self) {
        self.outcome = Outcome::Refused;
    }

    pub(super) fn failed(self, fault: &Fault) {
        match fault {
            Fault::Unreachable { .. } | Fault::Refused { .. } | Fault::NameInUse(_) => self.refused(),
            Fault::Lost(_) | Fault::Silent { .. } | Fault::Strange(_) => {}
        }
    }
}

impl Drop for Removal<'_> {
    fn drop(&mut self) {
        self.backend.belongings.lock().end_removal(&self.target, &self.begun, self.outcome);
    }
}

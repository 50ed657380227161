//! Removal guard: tracks a command that removes this process's ephemeral entries until its outcome
//! is known.
//!
//! The ownership cache must neither forget an entry that may still exist nor restore one that was
//! removed. It therefore forgets entries only when Redis confirms the removal, and does not restore
//! them while the removal is in flight. If there is no reply, for example because the future was
//! dropped, an audit (a check of the cache against Redis) determines whether the entries still
//! exist.

use std::collections::BTreeMap;

use super::owned_cache::{OwnedKey, RemovalOutcome, RemovalTarget};
use crate::backend::Backend;
use crate::error::RedisFault;

/// A removal in flight. If it is dropped without a result, its outcome is unknown.
#[derive(Debug)]
pub(crate) struct RemovalGuard<'a> {
    backend: &'a Backend,
    target: RemovalTarget,
    affected: BTreeMap<OwnedKey, i64>,
    outcome: RemovalOutcome,
}

impl<'a> RemovalGuard<'a> {
    pub(crate) fn begin(backend: &'a Backend, target: RemovalTarget) -> Self {
        let affected = backend.owned_cache.lock().begin_removal(&target);
        Self {
            backend,
            target,
            affected,
            outcome: RemovalOutcome::Unknown,
        }
    }

    /// Records that the removal was executed at or before `seq`.
    pub(crate) fn mark_done(mut self, seq: i64) {
        self.outcome = RemovalOutcome::Done { seq };
    }

    /// Records that Redis removed nothing.
    pub(crate) fn mark_rejected(mut self) {
        self.outcome = RemovalOutcome::Rejected;
    }

    pub(crate) fn mark_failed(self, fault: &RedisFault) {
        match fault {
            RedisFault::Unreachable { .. }
            | RedisFault::Rejected { .. }
            | RedisFault::NameInUse(_) => self.mark_rejected(),
            RedisFault::Disconnected(_)
            | RedisFault::TimedOut { .. }
            | RedisFault::UnexpectedReply(_) => {}
        }
    }
}

impl Drop for RemovalGuard<'_> {
    fn drop(&mut self) {
        self.backend
            .owned_cache
            .lock()
            .end_removal(&self.target, &self.affected, self.outcome);
    }
}

//! Removal of the entries of ended sessions, in batches and in the order in which they ended.

use std::collections::VecDeque;

use super::owned_cache::session_suffix;
use crate::backend::Backend;
use crate::background_writes::PendingWrite;
use crate::connections::reply;
use crate::error::RedisFault;

/// How much one script removes, in the units of `drop_owners` in `ownership.lua`: two for a session
/// with one entry. That takes Redis at most about 10 ms.
pub(super) const REMOVAL_BUDGET: usize = 300;

/// The sessions whose entries may not have been removed yet.
#[derive(Debug, Default)]
pub(super) struct EndedSessions(VecDeque<EndedSession>);

#[derive(Debug)]
struct EndedSession {
    number: u32,
    /// `None` once Redis has refused a removal.
    removal: Option<PendingWrite>,
}

impl EndedSessions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a session, whose entries are then never restored.
    pub(super) fn push(&mut self, backend: &Backend, number: u32, removal: PendingWrite) {
        backend.owned_cache.lock().forget_session(number);
        self.0.push_back(EndedSession {
            number,
            removal: Some(removal),
        });
    }

    /// Runs one script, unless no session is left.
    pub(super) async fn release_batch(
        &mut self,
        backend: &Backend,
        origin: &str,
    ) -> Result<(), RedisFault> {
        if self.is_empty() {
            return Ok(());
        }
        let mut call = backend
            .meta_script(&backend.scripts.release)
            .arg(REMOVAL_BUDGET.to_string());
        for session in self.0.iter().take(REMOVAL_BUDGET) {
            call = call.arg(format!("{origin}{}", session_suffix(session.number)));
        }
        let finished = backend.run(&call).await.and_then(reply::count);
        let finished = finished.inspect_err(|fault| self.handle_fault(fault))?;
        for session in self.0.drain(..finished.min(self.0.len())) {
            backend.sessions.lock().release(session.number);
        }
        Ok(())
    }

    /// Lets later calls proceed if Redis refuses writes, because it may still serve reads.
    pub(super) fn handle_fault(&mut self, fault: &RedisFault) {
        if !fault.is_unanswered() {
            for session in &mut self.0 {
                session.removal = None;
            }
        }
    }
}
